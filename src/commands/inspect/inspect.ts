/** `ringfence inspect FILE|-`: reads a packet capture, and reports which peers exchange gossip with a ring. */

import { CliError, commandError, EXIT, oneLine, usageError } from '../../base/process/exit.ts';
import { limitHeapGrowth } from '../../base/process/heap.ts';
import { takeSignals } from '../../base/process/signals.ts';
import type { Keyring } from '../../core/protocol/encryption.ts';
import { openGossipKeys } from '../../inputs/config/secrets/keys.ts';
import { FileError } from '../../inputs/config/secrets/watched-files.ts';
import { Analysis, type PortFilter } from './analysis.ts';
import { buildReport } from './build-report.ts';
import { CAPTURE_SENTENCES, placeText } from './capture/format.ts';
import { type CaptureReader, createCaptureReader, TEXT_SEARCH_BYTES } from './capture/reader.ts';
import { labelText } from './gossip.ts';
import { readInput } from './input.ts';
import type { CaptureFinding, FrameLine, LabelText, Report } from './report.ts';
import { Progress } from './terminal/progress.ts';
import { captureFindingText, frameText, reportText, summaryText } from './terminal/text.ts';

export interface InspectFlags {
  readonly json?: boolean;
  readonly follow?: boolean;
  readonly frames?: boolean;
  readonly label?: string;
  readonly keyFile?: readonly string[];
  readonly port?: readonly string[];
}

const SUMMARY_INTERVAL_MS = 30_000;

/** Resolves with the exit code; rejects with a CliError when a flag is wrong or the capture cannot be read. */
export async function inspect(file: string, flags: InspectFlags): Promise<number> {
  const ports = parsePorts(flags.port ?? []);
  const keyring = await readKeys(flags.keyFile ?? []);
  const label = flags.label === undefined ? undefined : labelText(Buffer.from(flags.label));
  const output = new Output(flags, label);
  const onFrame = flags.frames === true ? (line: FrameLine) => output.frame(line) : undefined;
  const analysis = new Analysis({ ports, keyring, onFinding: (finding) => output.finding(finding), onFrame });
  const reader = createCaptureReader((frame) => analysis.frame(frame));
  const notes: string[] = [];
  const report = () => buildReport({ file, reader, analysis, label, notes });

  // Evicted connections die in the old generation, which V8 would let grow to four times its live size.
  limitHeapGrowth();
  const stop = new AbortController();
  void takeSignals()
    .next()
    .then(() => stop.abort());
  const summarise = () => {
    output.summary(report());
    void output.flush();
  };
  const timer = flags.follow === true ? setInterval(summarise, SUMMARY_INTERVAL_MS) : undefined;
  const unreadable = await readCapture(
    file,
    flags,
    stop.signal,
    async (chunk) => reader.push(chunk) && output.flush(),
  ).finally(() => clearInterval(timer));
  if (stop.signal.aborted && flags.follow !== true) notes.push('reading was interrupted, so this report is incomplete');
  stop.abort();
  reader.end();
  analysis.dissector.end();

  const error = unreadable ?? refusalOf(file, reader);
  if (error === undefined || analysis.dissector.counts().frames > 0) output.report(report());
  await output.flush();
  if (error !== undefined) throw error;
  return EXIT.ok;
}

/**
 * Passes chunks to `take` until `take` returns false. On a read error, it resolves with the error instead of rejecting,
 * so that the command can still report on the data read so far.
 */
async function readCapture(
  file: string,
  { follow = false, frames = false }: InspectFlags,
  signal: AbortSignal,
  take: (chunk: Uint8Array) => Promise<boolean>,
): Promise<CliError | undefined> {
  // These flags print lines while reading, which would garble the progress line.
  const progress = follow || frames ? undefined : new Progress(process.stderr, () => performance.now());
  const onRead = (bytes: number, totalBytes: number) => progress?.advance(bytes, totalBytes);
  try {
    for await (const chunk of readInput(file, { follow, signal, onRead })) {
      if (!(await take(chunk))) break;
    }
    return undefined;
  } catch (error) {
    if (error instanceof CliError) return error;
    throw error;
  } finally {
    progress?.clear();
  }
}

function refusalOf(file: string, reader: CaptureReader): CliError | undefined {
  const failure = reader.failure();
  if (failure === undefined) return undefined;
  const where = failure.at === 0 && failure.line === undefined ? '' : ` at ${placeText(failure)}`;
  const lines = [oneLine(`ringfence: ${file}${where}: ${CAPTURE_SENTENCES[failure.reason]}`)];
  if (reader.isSearchAbandoned())
    lines.push(
      `Only the first ${TEXT_SEARCH_BYTES / 1024 / 1024} MiB were read. If packets follow, remove the text before them.`,
    );
  return new CliError(EXIT.failure, lines);
}

const DEFAULT_PORT = 7946;
const PORTS_MAX = 64;

/** Parses the values of `--port`: `any`, or comma-separated port numbers. */
export function parsePorts(values: readonly string[]): PortFilter {
  const words = values.flatMap((value) => value.split(','));
  if (words.includes('any')) return { any: true, matches: () => true, text: 'any port' };
  const ports = new Set(words.length === 0 ? [DEFAULT_PORT] : []);
  for (const word of words) {
    const port = /^\d{1,5}$/.test(word) ? Number(word) : 0;
    if (port < 1 || port > 65_535) throw usageError(`--port: not a port number: ${word}`);
    ports.add(port);
  }
  if (ports.size > PORTS_MAX) throw usageError(`--port: at most ${PORTS_MAX} ports`);
  return { any: false, matches: (port) => ports.has(port), text: `port ${[...ports].join(', ')}` };
}

async function readKeys(files: readonly string[]): Promise<Keyring | undefined> {
  try {
    return (await openGossipKeys(files, () => {})).keyring();
  } catch (error) {
    if (error instanceof FileError) throw commandError(`${error.message}`);
    throw error;
  }
}

/**
 * The maximum number of frames that `--json --frames` includes in its JSON document. With `--follow`, frames are
 * streamed and there is no limit.
 */
const FRAMES_IN_DOCUMENT_MAX = 10_000;

/** Writes to standard output in the requested format: text, one JSON document, or one line of JSON per event. */
class Output {
  readonly #flags: InspectFlags;
  /** The label to filter by, or undefined for all labels. */
  readonly #label: LabelText | undefined;
  readonly #frames: FrameLine[] = [];
  #framesLeftOut = 0;
  #lines: string[] = [];
  /** Set once the reader of standard output has closed it. */
  #isClosed = false;

  constructor(flags: InspectFlags, label: LabelText | undefined) {
    this.#flags = flags;
    this.#label = label;
  }

  finding(finding: CaptureFinding): void {
    const { json, follow } = this.#flags;
    if (follow !== true) return;
    if (json === true) this.#lines.push(JSON.stringify({ type: 'finding', ...finding }));
    else this.#lines.push(captureFindingText(finding, process.stdout));
  }

  frame(line: FrameLine): void {
    const { json, follow } = this.#flags;
    if (this.#label !== undefined && line.label !== this.#label) return;
    if (json !== true) this.#lines.push(frameText(line));
    else if (follow === true) this.#lines.push(JSON.stringify({ type: 'frame', ...line }));
    else if (this.#frames.length < FRAMES_IN_DOCUMENT_MAX) this.#frames.push(line);
    else this.#framesLeftOut++;
  }

  /** Adds a summary of `report` to the output. With `--follow`, this is called every SUMMARY_INTERVAL_MS. */
  summary(report: Report): void {
    const { capture, labels, members, findings, problems } = report;
    const summary = {
      type: 'summary',
      at: capture.lastAt,
      counts: capture.counts,
      labels: labels.map(({ label }) => label),
      members: members.length,
      findings: findings.length,
      problems: problems.length,
    };
    this.#lines.push(this.#flags.json === true ? JSON.stringify(summary) : summaryText(report));
  }

  report(report: Report): void {
    const { json, follow, frames } = this.#flags;
    const listed = frames === true ? { frames: this.#frames, framesLeftOut: this.#framesLeftOut } : {};
    if (json !== true) this.#lines.push(reportText(report, process.stdout));
    else if (follow === true) this.#lines.push(JSON.stringify({ type: 'report', ...report }));
    else this.#lines.push(JSON.stringify({ ...report, ...listed }, null, 2));
  }

  /** Resolves once the lines are written, or with false if standard output is closed. */
  async flush(): Promise<boolean> {
    if (this.#lines.length === 0 || this.#isClosed) return !this.#isClosed;
    const text = this.#lines.map((line) => `${line}\n`).join('');
    this.#lines = [];
    await new Promise<void>((resolve) => {
      process.stdout.write(text, (error) => {
        if (error) this.#isClosed = true;
        resolve();
      });
    });
    return !this.#isClosed;
  }
}
