// Runs test files in node processes, and reads the TAP that they print.
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

const LOADER = new URL('typescript.mjs', import.meta.url).href;
const TOGETHER = fileURLToPath(new URL('run-together.mjs', import.meta.url));
const groups = new Set();

for (const [signal, code] of [
  ['SIGINT', 130],
  ['SIGTERM', 143],
]) {
  process.once(signal, () => {
    for (const pid of groups) endGroup(pid);
    process.exit(code);
  });
}

/**
 * Runs `batches`, `jobs` at a time, in their order. A batch is a list of files that share a process, whose environment `envOf` extends.
 * Prints a line for each file, and of one that fails everything but its passed assertions.
 * A comment that begins with `NOTE: ` is printed in any case, and one that begins with `PROGRESS: ` at once.
 * Of the files for which `isHeavy` holds, one runs at a time.
 * `timeoutMs` ends a batch that hangs; it is no limit on speed. Gives for each file the numbers of assertions, and what was skipped with its reason.
 */
export async function runTests(batches, { jobs, timeoutMs, envOf = () => ({}), isHeavy = () => false }) {
  const results = [];
  const heavy = batches.filter((files) => files.some(isHeavy));
  const waiting = batches.filter((files) => !files.some(isHeavy));
  const worker = async (_, number) => {
    const next = () => (number === 0 ? heavy.shift() : undefined) ?? waiting.shift();
    for (let files = next(); files !== undefined; files = next()) {
      const ran = await runBatch(files, timeoutMs, envOf(files[0]));
      ran.forEach(print);
      results.push(...ran);
      // A file that ends its process does not keep the following ones from running.
      if (ran.length < files.length) waiting.unshift(files.slice(ran.length));
    }
  };
  await Promise.all(Array.from({ length: jobs }, worker));
  return results;
}

function print({ file, passed, failed, output, seconds }) {
  for (const line of output) if (failed > 0 || /^\s*# NOTE: /.test(line)) console.log(line);
  console.log(`  ${failed > 0 ? 'FAILED' : 'ok'} ${file} ${seconds.toFixed(1)} s, ${passed} passed`);
}

async function runBatch(files, timeoutMs, env) {
  const child = spawn(process.execPath, ['--import', LOADER, ...(files.length > 1 ? [TOGETHER] : []), ...files], {
    // A process group of its own, so that everything a hanging test started can be ended with it.
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
    // tap's own timer must not end a test earlier than this runner does.
    // What the program prints must not depend on the terminal that the tests were started in.
    env: { ...process.env, FORCE_COLOR: undefined, TERM: 'xterm', TAP_TIMEOUT: String(timeoutMs / 1_000), ...env },
  });
  groups.add(child.pid);
  const results = [];
  const begin = () =>
    results.push({
      file: files[results.length],
      startMs: performance.now(),
      passed: 0,
      failed: 0,
      skipped: [],
      output: [],
    });
  begin();
  const read = (line) => (line === `# FILE: ${files[results.length]}` ? begin() : count(results.at(-1), line));
  for (const stream of [child.stdout, child.stderr]) createInterface({ input: stream }).on('line', read);
  const timer = setTimeout(() => {
    read(`the process was ended after ${timeoutMs / 1_000} s`);
    endGroup(child.pid);
  }, timeoutMs);
  const [code, signal] = await new Promise((resolve) => child.once('close', (...ended) => resolve(ended)));
  clearTimeout(timer);
  endGroup(child.pid);
  groups.delete(child.pid);
  // A failed assertion explains the exit code 1. Any other bad or early end is a crash, which fails a file as much as an assertion does.
  const isExplained = code === 0 || (code === 1 && results.some(({ failed }) => failed > 0));
  if (!isExplained || results.length < files.length) fail(results.at(-1), `ended with ${code ?? signal}`);
  for (const result of results) {
    if (result.passed + result.failed + result.skipped.length === 0) fail(result, 'asserted nothing');
  }
  const endMsOf = (i) => results[i + 1]?.startMs ?? performance.now();
  return results.map((result, i) => ({ ...result, seconds: (endMsOf(i) - result.startMs) / 1_000 }));
}

function count(result, line) {
  const [, not, name = ''] = /^\s*(not )?ok \d+(?: - (.*))?$/.exec(line) ?? [undefined, undefined, undefined];
  const skip = /^(.*?)\s*# SKIP ?(.*)$/i.exec(name);
  if (skip !== null) result.skipped.push(`${skip[1]}: ${skip[2]}`);
  // The last line of a subtest carries its time; its assertions were counted.
  else if (not !== undefined && !/# time=/.test(name)) result.failed++;
  else if (/^\s*ok \d/.test(line) && !/# time=/.test(name)) result.passed++;
  if (/^\s*# PROGRESS: /.test(line)) console.log(line.replace(/^\s*# PROGRESS:/, ' '));
  else if (!/^\s*ok \d/.test(line)) result.output.push(line);
}

function fail(result, why) {
  result.output.push(`${result.file} ${why}`);
  result.failed ||= 1;
}

function endGroup(pid) {
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // It has ended already.
  }
}
