/**
 * `npm run fuzz [-- TARGET…] [--seconds N]` searches each target, or the named ones, for a minute or N seconds. `--replay PATH` runs a target
 * on a file, or on the files of a folder. The corpus and the findings are kept in build/fuzz.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, renameSync, statSync } from 'node:fs';
import { join, relative } from 'node:path';
import { parseArgs } from 'node:util';
import { loadTarget, targetNames } from './target.ts';

const BUILD = join(import.meta.dirname, '..', '..', 'build', 'fuzz');

/** A search that overruns its time by this much hangs. */
const HANG_MS = 120_000;
const HEAP_MAX_MB = 1_024;
const SHOWN_MAX_CHARS = 4_096;

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

function refuse(why: string): never {
  process.stderr.write(`fuzz: ${why}\n`);
  process.exit(64);
}

/** Searches in a process of its own, which may hang or run out of memory. Returns whether nothing was found. */
function search(name: string, seconds: number): boolean {
  const folder = join(BUILD, name);
  const script = join(import.meta.dirname, 'search.ts');
  const { status, error } = spawnSync(
    process.execPath,
    [...process.execArgv, `--max-old-space-size=${HEAP_MAX_MB}`, script, name, folder, String(seconds)],
    { stdio: 'inherit', timeout: 1_000 * seconds + HANG_MS, killSignal: 'SIGKILL' },
  );
  if (status === 0) return true;
  const [lastInput, finding] = [join(folder, 'last-input'), join(folder, `finding-${Date.now()}`)];
  say(`${name}: ${error === undefined ? 'FAILED' : 'HANGS'}`);
  if (existsSync(lastInput)) {
    renameSync(lastInput, finding);
    say(`To see its last input again: npm run fuzz -- ${name} --replay ${relative('.', finding)}`);
  }
  return false;
}

/** Returns whether all inputs pass. */
async function replay(name: string, path: string): Promise<boolean> {
  const target = await loadTarget(name);
  const files = statSync(path).isDirectory() ? readdirSync(path).map((file) => join(path, file)) : [path];
  const before = process.cpuUsage();
  let failures = 0;
  for (const file of files) {
    const input = readFileSync(file);
    try {
      await target.run(input);
    } catch (error) {
      failures++;
      say(`${file}: ${target.describe(input).slice(0, SHOWN_MAX_CHARS)}\n${(error as Error).stack}`);
    }
  }
  say(
    `${failures} of ${files.length} inputs failed, in ${Math.round(process.cpuUsage(before).user / 1_000)} ms of CPU`,
  );
  return failures === 0;
}

function readArguments() {
  const options = { seconds: { type: 'string', default: '60' }, replay: { type: 'string' } } as const;
  try {
    return parseArgs({ options, allowPositionals: true });
  } catch (error) {
    return refuse((error as Error).message);
  }
}

const { values, positionals } = readArguments();
const names = positionals.length > 0 ? positionals : targetNames();
const unknown = names.find((name) => !targetNames().includes(name));
if (unknown !== undefined) refuse(`there is no target ${unknown}; there are: ${targetNames().join(', ')}`);
if (!/^[1-9]\d*$/.test(values.seconds)) refuse('--seconds takes a whole number above 0');
if (values.replay !== undefined && names.length > 1) refuse('--replay needs the name of one target');
if (values.replay !== undefined && !existsSync(values.replay)) refuse(`there is no file ${values.replay}`);

for (const name of names) {
  const isClean =
    values.replay === undefined ? search(name, Number(values.seconds)) : await replay(name, values.replay);
  if (!isClean) process.exitCode = 1;
}
