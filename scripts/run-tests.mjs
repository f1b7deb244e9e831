// Runs test files, each in a node process of its own, and reads the TAP that they print.
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';

const LOADER = new URL('typescript.mjs', import.meta.url).href;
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
 * Runs `files`, `jobs` at a time, in their order. Prints a line for each, and of one that fails everything but its passed assertions.
 * A comment that begins with `NOTE: ` is printed in any case, and one that begins with `PROGRESS: ` at once.
 * Of the files for which `isHeavy` holds, one runs at a time.
 * `timeoutMs` ends a file that hangs; it is no limit on speed. Gives the numbers of assertions, and what was skipped with its reason.
 */
export async function runTests(files, { jobs, timeoutMs, env = {}, isHeavy = () => false }) {
  const totals = { passed: 0, failed: 0, skipped: [] };
  const heavy = files.filter(isHeavy);
  const waiting = files.filter((file) => !isHeavy(file));
  const worker = async (_, number) => {
    const next = () => (number === 0 ? heavy.shift() : undefined) ?? waiting.shift();
    for (let file = next(); file !== undefined; file = next()) {
      const { passed, failed, skipped, output, seconds } = await runFile(file, timeoutMs, env);
      totals.passed += passed;
      totals.failed += failed;
      totals.skipped.push(...skipped);
      for (const line of output) if (failed > 0 || /^\s*# NOTE: /.test(line)) console.log(line);
      console.log(`  ${failed > 0 ? 'FAILED' : 'ok'} ${file} ${seconds.toFixed(1)} s`);
    }
  };
  await Promise.all(Array.from({ length: jobs }, worker));
  return totals;
}

async function runFile(file, timeoutMs, env) {
  const startMs = performance.now();
  const child = spawn(process.execPath, ['--import', LOADER, file], {
    // A process group of its own, so that everything a hanging test started can be ended with it.
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
    // tap's own timer must not end a test earlier than this runner does.
    // What the program prints must not depend on the terminal that the tests were started in.
    env: { ...process.env, FORCE_COLOR: undefined, TERM: 'xterm', TAP_TIMEOUT: String(timeoutMs / 1_000), ...env },
  });
  groups.add(child.pid);
  const result = { passed: 0, failed: 0, skipped: [], output: [] };
  const read = (line) => {
    const [, not, name = ''] = /^\s*(not )?ok \d+(?: - (.*))?$/.exec(line) ?? [undefined, undefined, undefined];
    const skip = /^(.*?)\s*# SKIP ?(.*)$/i.exec(name);
    if (skip !== null) result.skipped.push(`${skip[1]}: ${skip[2]}`);
    // The last line of a subtest carries its time; its assertions were counted.
    else if (not !== undefined && !/# time=/.test(name)) result.failed++;
    else if (/^\s*ok \d/.test(line) && !/# time=/.test(name)) result.passed++;
    if (/^\s*# PROGRESS: /.test(line)) console.log(line.replace(/^\s*# PROGRESS:/, ' '));
    else if (!/^\s*ok \d/.test(line)) result.output.push(line);
  };
  for (const stream of [child.stdout, child.stderr]) createInterface({ input: stream }).on('line', read);
  const timer = setTimeout(() => {
    result.output.push(`${file} was ended after ${timeoutMs / 1_000} s`);
    endGroup(child.pid);
  }, timeoutMs);
  const [code, signal] = await new Promise((resolve) => child.once('close', (...ended) => resolve(ended)));
  clearTimeout(timer);
  endGroup(child.pid);
  groups.delete(child.pid);
  if (code !== 0) result.output.push(`${file} ended with ${code ?? signal}`);
  const isEmpty = result.passed === 0 && result.skipped.length === 0;
  if (isEmpty) result.output.push(`${file} asserted nothing`);
  // A crash fails a file as much as an assertion does.
  if (result.failed === 0 && (code !== 0 || isEmpty)) result.failed = 1;
  return { ...result, seconds: (performance.now() - startMs) / 1_000 };
}

function endGroup(pid) {
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // It has ended already.
  }
}
