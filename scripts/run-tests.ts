// Runs test files in node processes, and reads the TAP that they print.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { watchForSilentLoop } from './silent-loop.ts';

const LOADER = new URL('typescript.mjs', import.meta.url).href;
const TOGETHER = fileURLToPath(new URL('run-together.mjs', import.meta.url));
const groups = new Set<number>();

for (const [signal, code] of [
  ['SIGINT', 130],
  ['SIGTERM', 143],
] as const) {
  process.once(signal, () => {
    for (const pid of groups) endGroup(pid);
    process.exit(code);
  });
}

export interface FileResult {
  readonly file: string;
  /** Counted in assertions, like `failed`. */
  passed: number;
  failed: number;
  /** The name of each skipped test, with the reason. */
  readonly skipped: string[];
  /** Everything that the file printed, except for its passed assertions. */
  readonly output: string[];
  readonly startMs: number;
  endMs: number;
}

export interface RunOptions {
  /** How many batches run at a time. */
  readonly jobs: number;
  /** Stops a batch that hangs. It is not a limit on speed. */
  readonly timeoutMs: number;
  /** Stops a batch that uses this much CPU time without printing anything. By default there is no limit. */
  readonly silentCpuMs?: number;
  /** Additional environment variables for the batch that starts with this file. */
  readonly envOf?: (file: string) => NodeJS.ProcessEnv;
  /** Only one heavy file runs at a time. */
  readonly isHeavy?: (file: string) => boolean;
}

/**
 * Runs `batches` in their order. A batch is a list of files that share a process.
 * Prints one line for each file, and the output of those that fail. A TAP comment that starts with `NOTE: ` is always
 * printed, and one that starts with `PROGRESS: ` is printed immediately.
 */
export async function runTests(batches: readonly string[][], options: RunOptions): Promise<FileResult[]> {
  const { jobs, isHeavy = () => false } = options;
  const results: FileResult[] = [];
  const heavy = batches.filter((files) => files.some(isHeavy));
  const waiting = batches.filter((files) => !files.some(isHeavy));
  const worker = async (_: unknown, number: number) => {
    const next = () => (number === 0 ? heavy.shift() : undefined) ?? waiting.shift();
    for (let files = next(); files !== undefined; files = next()) {
      const ran = await runBatch(files, options);
      ran.forEach(print);
      results.push(...ran);
      // A file that ends its process does not keep the following ones from running.
      if (ran.length < files.length) waiting.unshift(files.slice(ran.length));
    }
  };
  await Promise.all(Array.from({ length: jobs }, worker));
  return results;
}

function print({ file, passed, failed, output, startMs, endMs }: FileResult): void {
  const seconds = (endMs - startMs) / 1_000;
  for (const line of output) if (failed > 0 || /^\s*# NOTE: /.test(line)) console.log(line);
  console.log(`  ${failed > 0 ? 'FAILED' : 'ok'} ${file} ${seconds.toFixed(1)} s, ${passed} passed`);
}

async function runBatch(files: readonly string[], options: RunOptions): Promise<FileResult[]> {
  const { timeoutMs, silentCpuMs = Number.POSITIVE_INFINITY } = options;
  const env = options.envOf?.(files[0] ?? '');
  const child = spawn(process.execPath, ['--import', LOADER, ...(files.length > 1 ? [TOGETHER] : []), ...files], {
    // A process group of its own, so that everything a hanging test started can be ended with it.
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
    // tap's own timer must not end a test earlier than this runner does.
    // What the program prints must not depend on the terminal that the tests were started in.
    env: { ...process.env, FORCE_COLOR: undefined, TERM: 'xterm', TAP_TIMEOUT: String(timeoutMs / 1_000), ...env },
  });
  const { pid } = child;
  if (pid === undefined) throw new Error(`cannot start ${process.execPath}`);
  groups.add(pid);
  let current = emptyResult(files[0] ?? '');
  const results = [current];
  let lastStarted = 0;
  let whyStopped: string | undefined;
  const beginNextFile = () => {
    current.endMs = performance.now();
    current = emptyResult(files[results.length] ?? '');
    results.push(current);
  };
  const stop = (why: string) => {
    whyStopped ??= why;
    endGroup(pid);
  };
  const loopWatch = watchForSilentLoop(pid, silentCpuMs, () =>
    stop(`seems to loop for ever: it used ${silentCpuMs / 1_000} s of CPU time without printing anything`),
  );
  const read = (line: string) => {
    loopWatch.noteOutput();
    if (line === `# STARTED: ${files[lastStarted + 1]}`) lastStarted++;
    else if (line === `# FILE: ${files[results.length]}`) beginNextFile();
    else if (!line.startsWith('# STARTED: ')) count(current, line);
  };
  for (const stream of [child.stdout, child.stderr]) createInterface({ input: stream }).on('line', read);
  const timer = setTimeout(() => stop(`was stopped after ${timeoutMs / 1_000} s`), timeoutMs);
  const [code, signal] = await once(child, 'close');
  while (results.length <= lastStarted) beginNextFile();
  current.endMs = performance.now();
  clearTimeout(timer);
  loopWatch.stop();
  endGroup(pid);
  groups.delete(pid);
  // A failed assertion explains the exit code 1. Any other bad or early end is a crash, which fails a file as much as an assertion does.
  const isExplained = code === 0 || (code === 1 && results.some(({ failed }) => failed > 0));
  if (!isExplained || results.length < files.length) fail(current, whyStopped ?? `ended with ${code ?? signal}`);
  for (const result of results) {
    if (result.passed + result.failed + result.skipped.length === 0) fail(result, 'asserted nothing');
  }
  return results;
}

function emptyResult(file: string): FileResult {
  const now = performance.now();
  return { file, passed: 0, failed: 0, skipped: [], output: [], startMs: now, endMs: now };
}

function count(result: FileResult, line: string): void {
  const [, not, name = ''] = /^\s*(not )?ok \d+(?: - (.*))?$/.exec(line) ?? [undefined, undefined, undefined];
  const skip = /^(.*?)\s*# SKIP ?(.*)$/i.exec(name);
  if (skip !== null) result.skipped.push(`${skip[1]}: ${skip[2]}`);
  // The last line of a subtest carries its time; its assertions were counted.
  else if (not !== undefined && !/# time=/.test(name)) result.failed++;
  else if (/^\s*ok \d/.test(line) && !/# time=/.test(name)) result.passed++;
  if (/^\s*# PROGRESS: /.test(line)) console.log(line.replace(/^\s*# PROGRESS:/, ' '));
  else if (!/^\s*ok \d/.test(line)) result.output.push(line);
}

function fail(result: FileResult, why: string): void {
  result.output.push(`${result.file} ${why}`);
  result.failed ||= 1;
}

function endGroup(pid: number): void {
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // It has ended already.
  }
}
