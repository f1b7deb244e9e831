/** Builds the report (report.ts) from an analysis, with notes on what is missing from it. */
import type { Analysis } from './analysis.ts';
import { CAPTURE_SENTENCES, placeText } from './capture/format.ts';
import type { CaptureReader } from './capture/reader.ts';
import { type FlowRow, type LabelText, REPORT_VERSION, type Report, timeText } from './report.ts';

interface ReportOptions {
  /** The path of the capture file, as the user specified it. */
  readonly file: string;
  readonly reader: CaptureReader;
  readonly analysis: Analysis;
  /** Restricts the report to this label; undefined for all labels. */
  readonly label: LabelText | undefined;
  /** Additional notes from the caller about missing data. */
  readonly notes?: readonly string[];
}

/** Builds the report from the frames read so far. */
export function buildReport({ file, reader, analysis, label, notes = [] }: ReportOptions): Report {
  const { dissector, rings, traffic, findings } = analysis;
  const isWanted = (row: { readonly label: LabelText }) => label === undefined || row.label === label;
  return {
    version: REPORT_VERSION,
    capture: {
      file,
      format: reader.format() ?? null,
      firstAt: timeText(analysis.firstMs),
      lastAt: timeText(analysis.lastMs),
      counts: { ...dissector.counts() },
      notes: [...notes, ...notesOf(reader, analysis)],
    },
    labels: traffic.labels((of) => rings.members(of).length).filter(isWanted),
    flows: traffic.flows().filter(isWanted),
    members: rings.members(label),
    keys: rings.keys(label),
    instances: rings.instances(label),
    findings: findings.list().filter(({ evidence }) => evidence.some(isWanted)),
    observations: findings.observations().filter(({ evidence }) => evidence.some(isWanted)),
    problems: traffic.problems().filter(({ first }) => isWanted(first)),
  };
}

const PORTS_SHOWN = 5;

/** Notes on what the capture lacks, what encryption hides, and what was skipped to limit memory. */
function notesOf(reader: CaptureReader, { ports, dissector, traffic, rings, findings, ...analysis }: Analysis) {
  const counts = dissector.counts();
  const failure = reader.failure();
  const cutBytes = reader.cutBytes();
  const lost = dissector.lostDatagrams();
  const flows = traffic.flows();
  const framesOf = (rows: typeof flows) => rows.reduce((sum, { frames }) => sum + frames, 0);
  const sealed = framesOf(flows.filter(({ encrypted }) => encrypted === 'sealed'));
  const tls = framesOf(flows.filter(({ transport }) => transport === 'tls'));
  const otherPorts = dissector.otherPorts(PORTS_SHOWN).map(({ port, frames }) => `${port} (${frames})`);
  const elsewhere = otherPorts.length === 0 ? '' : `; most frames are on port ${otherPorts.join(', ')}`;
  const evicted = dissector.evictedConnections();
  const evictedEntries = rings.evictions();
  const notes = [
    failure !== undefined && `reading stopped at ${placeText(failure)}: ${CAPTURE_SENTENCES[failure.reason]}`,
    ...reader
      .skipped()
      .map(
        ({ first, count }) =>
          `skipped ${placeText(first)}${count > 1 ? ` and ${count - 1} more like it` : ''}, ${CAPTURE_SENTENCES[first.reason]}`,
      ),
    cutBytes > 0 && `the last record is truncated after ${cutBytes} bytes`,
    counts.cut > 0 && `the snapshot length truncated ${counts.cut} frames: capture with tcpdump -s 0`,
    counts.linkUnknown > 0 &&
      `${counts.linkUnknown} frames have unsupported link types (${dissector.unknownLinks().join(', ')})`,
    counts.malformed > 0 && `${counts.malformed} frames have malformed or truncated IP, UDP or TCP headers`,
    lost > 0 && `${lost} datagrams have missing fragments`,
    analysis.gaps > 0 && `${analysis.gaps} TCP exchanges have gaps in the capture, and were read only up to the gap`,
    analysis.midway > 0 && `${analysis.midway} TCP connections began before the capture, and were skipped`,

    sealed > 0 && sealedNote(sealed, analysis.keyring !== undefined, flows),
    counts.encryptedTunnel > 0 &&
      `${counts.encryptedTunnel} frames are WireGuard or IPsec, which may hide gossip: capture in a pod, or on the tunnel's interface`,
    tls > 0 && `${tls} connections are TLS, so their content cannot be read`,
    flows.length === 0 &&
      counts.frames > 0 &&
      `no gossip on ${ports.text}${elsewhere}. Use --port to select the gossip port`,

    evicted > 0 && `${evicted} TCP connections were abandoned to limit memory use`,
    analysis.budget.refused > 0 &&
      `${analysis.budget.refused} packets or encrypted streams were too large to reassemble`,
    traffic.leftOut.flows > 0 && `${traffic.leftOut.flows} frames are missing from the flow table, which is full`,
    traffic.leftOut.labels > 0 && `${traffic.leftOut.labels} frames are missing from the label table, which is full`,
    traffic.leftOut.problems > 0 && `${traffic.leftOut.problems} problems are not listed`,
    rings.leftOut > 0 &&
      `${rings.leftOut} messages have labels that did not fit the label table; their members are not listed`,
    evictedEntries > 0 &&
      `${evictedEntries} members, KV keys or hash ring instances are not listed, because the report's tables are full`,
    findings.leftOut > 0 && `${findings.leftOut} senders, members or findings were left out to limit memory use`,
  ];
  return notes.filter((note) => note !== false);
}

function sealedNote(frames: number, hasKeys: boolean, flows: readonly FlowRow[]): string {
  const start = `${frames} frames are encrypted and`;
  if (!hasKeys) return `${start} no key decrypts them: pass the gossip keys with --key-file`;
  return flows.some(({ encrypted }) => encrypted === 'opened')
    ? `${start} none of the given keys decrypts them, although the keys work for other frames: add the keys of the flows marked "sealed"`
    : `${start} the given keys decrypt nothing: check that the ring used these keys at the time of the capture`;
}
