/** Formats the report as text: first the findings, then a summary of the capture, then the tables. */

import { type Block, paragraph, render } from '../../../base/terminal/layout.ts';
import { withReminder } from '../../../base/terminal/print.ts';
import { styleOf, type Terminal, widthOr80 } from '../../../base/terminal/style.ts';
import { table } from '../../../base/terminal/table.ts';
import { count, type Text, toned } from '../../../base/terminal/text.ts';
import { labelName } from '../findings.ts';
import type { CaptureFinding, EvidenceFrame, FlowRow, FrameLine, LabelText, Observation, Report } from '../report.ts';

const OBSERVATIONS_SHOWN = 5;
/** The maximum number of rows in a table or list. `--json` includes all rows. */
const ROWS_MAX = 200;

export function reportText(report: Report, out: Terminal): string {
  const text = laidOut([...verdictLines(report), '', ...captureLines(report), ...tableLines(report)], out);
  return withReminder(text, [headline(report), ' (details at the top of this report)'], out);
}

export function captureFindingText(finding: CaptureFinding, out: Terminal): string {
  return laidOut(findingLines(finding, '! '), out);
}

/** Wraps the text even if the output is a pipe, because reports are often saved and shared. */
function laidOut(blocks: readonly Block[], out: Terminal): string {
  const style = styleOf(out);
  return render(blocks, { ...style, columns: widthOr80(style.columns) });
}

function moreLines(count: number, shown = ROWS_MAX): Block[] {
  return count > shown ? [`  and ${count - shown} more: --json lists them all`] : [];
}

/** Formats a table with a title. The first `keys` columns identify each row. */
function section(title: string, keys: number, heads: readonly string[], rows: readonly (readonly Text[])[]): Block[] {
  if (rows.length === 0) return [];
  return [
    '',
    toned('strong', `${title} (${rows.length})`),
    table({ heads, keys: heads.slice(0, keys), rows, rowsMax: ROWS_MAX }),
    ...moreLines(rows.length),
  ];
}

function verdictLines(report: Report): Block[] {
  const { findings, observations, labels } = report;
  const unlabelled =
    'No cluster labels: nothing in this gossip identifies its ring. Fences can add one without splitting the ring (docs/operate/stages.md).';
  const hasMerged = findings.some(({ kind }) => kind === 'rings_merged' || kind === 'merged_tuple');
  return [
    headline(report),
    ...findings.slice(0, ROWS_MAX).flatMap((finding) => findingLines(finding, '  ! ')),
    ...moreLines(findings.length),
    ...observations.slice(0, OBSERVATIONS_SHOWN).flatMap((observation) => findingLines(observation, '  ? ')),
    ...moreLines(observations.length, OBSERVATIONS_SHOWN),
    ...(labels.length === 1 && labels[0]?.label === null ? [paragraph('  ', unlabelled)] : []),
    ...(hasMerged ? ['  docs/oncall/merged-rings.md explains how to separate the rings.'] : []),
  ];
}

/**
 * Returns the report's headline. If the capture has no findings but also no readable gossip, the headline says
 * "unknown" instead of "none".
 */
function headline({ findings, observations, flows, problems }: Report): Text {
  if (findings.length > 0) return toned('bad', `Findings (${findings.length})`);
  if (observations.length > 0) return toned('warn', `Findings: ${observations.length} to check`);
  if (problems.some(({ reason }) => reason === 'cut'))
    return toned('warn', 'Findings: unknown, because the packets are truncated (use tcpdump -s 0)');
  const hasMessages = flows.some(({ kinds }) => Object.keys(kinds).some((kind) => kind !== 'unreadable'));
  return hasMessages
    ? toned('good', 'Findings: none')
    : toned('warn', 'Findings: unknown, because no gossip message could be read');
}

function captureLines({ capture }: Report): Block[] {
  const { file, format, counts, firstAt, lastAt, notes } = capture;
  const parts = Object.entries({
    'UDP datagrams': counts.udp,
    'TCP segments': counts.tcp,
    'non-gossip ports': counts.otherPorts,
    'neither UDP nor TCP': counts.otherProtocols,
    'not IP': counts.notIp,
    'extracted from tunnels': counts.tunnelled,
  }).flatMap(([what, count]) => (count === 0 ? [] : `${what}: ${count}`));
  return [
    paragraph('', `${file}: ${format ?? 'no capture'}, ${count(counts.frames, 'frame')}, ${counts.bytes} bytes`, 2),
    ...(firstAt === null ? [] : [`  ${time(firstAt)} to ${time(lastAt)} UTC`]),
    ...(parts.length === 0 ? [] : [paragraph('  ', parts.join(', '))]),
    ...notes.map((note) => paragraph(toned('warn', '  note: '), note)),
  ];
}

function tableLines({ capture, labels, flows, members, keys, instances, problems }: Report): Block[] {
  // The date is printed above the tables.
  const day = capture.firstAt?.slice(0, 10);
  const when = (at: string | null): string => (at !== null && at.slice(0, 10) === day ? at.slice(11, 19) : time(at));
  return [
    ...section(
      'Labels',
      1,
      ['label', 'frames', 'bytes', 'members', 'first', 'last', 'senders'],
      labels.map((row) => [
        label(row.label),
        String(row.frames),
        String(row.bytes),
        String(row.members),
        when(row.firstAt),
        when(row.lastAt),
        `${row.senders.slice(0, 3).join(' ')}${row.senders.length > 3 ? ` and ${row.senders.length - 3} more` : ''}`,
      ]),
    ),
    ...section(
      'Members',
      4,
      ['name', 'address', 'port', 'state', 'incarnation', 'versions', 'zone', 'label', 'alive with', 'last seen'],
      members.map((row) => [
        ...[
          row.name,
          row.address,
          String(row.port),
          toned(row.state === 'alive' ? undefined : 'warn', row.state),
          String(row.incarnation),
          row.versions ?? '-',
        ],
        ...[row.zone ?? '-', label(row.label), row.labels.map(label).join(', '), when(row.lastAt)],
      ]),
    ),
    ...section(
      'Keys',
      1,
      ['key', 'codec', 'label', 'bytes', 'last seen'],
      keys.map((row) => [row.key, row.codec, label(row.label), String(row.bytes), when(row.lastAt)]),
    ),
    ...section(
      'Hash ring instances',
      3,
      ['key', 'id', 'address', 'zone', 'state', 'label', 'heartbeat'],
      instances.map((row) => [
        row.key,
        row.id,
        row.address,
        row.zone,
        row.state,
        label(row.label),
        when(row.heartbeatAt),
      ]),
    ),
    ...section(
      'Malformed, harmful or unreadable frames',
      4,
      ['reason', 'from', 'to', 'count', 'first frame', 'what it means'],
      problems.map(({ reason, source, destination, count, first, sentence }) => [
        toned('warn', reason),
        source,
        destination,
        String(count),
        String(first.frame),
        sentence,
      ]),
    ),
    ...section(
      'Flows',
      2,
      ['from', 'to', 'by', 'label', 'frames', 'bytes', 'encrypted', 'messages'],
      flows.map((row) => [
        row.source,
        row.destination,
        `${row.protocol} ${row.transport}`,
        label(row.label),
        String(row.frames),
        String(row.bytes),
        row.encrypted,
        kindsText(row.kinds),
      ]),
    ),
  ];
}

/** Formats a finding as `mark` and its sentence, followed by its evidence. */
function findingLines({ sentence, evidence }: CaptureFinding | Observation, mark: string): Block[] {
  const indent = ' '.repeat(mark.length + 2);
  return [
    paragraph(toned(mark.includes('!') ? 'bad' : 'warn', mark), toned('strong', sentence)),
    ...evidence.map((one) => paragraph(indent, evidenceText(one), indent.length + 2)),
  ];
}

export function frameText({ frame, at, protocol, source, destination, transport, label: text, text: said }: FrameLine) {
  return `#${frame} ${timeOfDay(at)} ${protocol} ${transport} ${source} > ${destination} [${label(text)}] ${said}`;
}

/** The one-line summary of `--follow`. */
export function summaryText({ capture, labels, members, findings, problems }: Report): string {
  const { counts } = capture;
  const names = labels.map((row) => label(row.label)).join(', ') || 'none';
  return `${counts.frames} frames, ${counts.udp + counts.tcp} of them gossip; labels: ${names}; ${members.length} members, ${findings.length} findings, ${problems.length} problems`;
}

const label = (text: LabelText): string => text ?? '(none)';
const time = (at: string | null): string => at?.replace('T', ' ').replace('Z', '') ?? '-';
const timeOfDay = (at: string | null): string => at?.slice(11, 23) ?? '-';

function kindsText(kinds: FlowRow['kinds']): string {
  return Object.entries(kinds)
    .toSorted(([, a], [, b]) => b - a)
    .map(([kind, count]) => `${kind} ${count}`)
    .join(', ');
}

function evidenceText({ frame, at, from, label: text, what }: EvidenceFrame): string {
  return `frame ${frame}${at === null ? '' : `, ${timeOfDay(at)}`}: ${what} from ${from ?? 'hex text'} with ${labelName(text)}`;
}
