/** `npm run simulate`: plays scenes in the simulated cluster. README.md describes the options. */

import { fork } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
import { countByLimit } from '../days/harms.ts';
import { drawScene } from './draw.ts';
import type { LogLine } from './model/world.ts';
import { playScene } from './play.ts';
import { printScene, readScene } from './scene.ts';

const { values: options } = parseArgs({
  options: {
    seeds: { type: 'string' },
    count: { type: 'string', default: '4' },
    operations: { type: 'string', default: '25' },
    scene: { type: 'string' },
    jobs: { type: 'string', default: `${availableParallelism()}` },
    verbose: { type: 'boolean', default: false },
  },
});

function positiveInteger(name: 'count' | 'operations' | 'jobs'): number {
  const value = Number(options[name]);
  if (!Number.isInteger(value) || value < 1) throw new Error(`--${name} must be a positive integer`);
  return value;
}

function chooseSeeds(): readonly string[] {
  if (options.seeds !== undefined) return options.seeds.split(',');
  if (options.scene !== undefined) return ['1'];
  return Array.from({ length: positiveInteger('count') }, () => randomBytes(4).toString('hex'));
}

function formatLine({ atMs, source, text }: LogLine): string {
  const start = `${(atMs / 1_000).toFixed(3).padStart(9)} ${source}:`;
  if (!text.startsWith('{')) return `${start} ${text.trimEnd()}`;
  const { level: _level, time: _time, msg, ...fields } = JSON.parse(text);
  return `${start} ${msg} ${JSON.stringify(fields)}`;
}

interface SeedResult {
  readonly hasPassed: boolean;
  readonly excused: readonly string[];
}

async function playHere(seeds: readonly string[]): Promise<readonly SeedResult[]> {
  const results: SeedResult[] = [];
  for (const seed of seeds) {
    const scene =
      options.scene === undefined ? drawScene(seed, positiveInteger('operations')) : readScene(options.scene);
    const cpuBefore = process.cpuUsage();
    const { faults, excused, played, simulatedMs, lines, digest } = await playScene(scene, seed);
    const { user, system } = process.cpuUsage(cpuBefore);
    const cost = `${Math.round(simulatedMs / 1_000)} s simulated in ${((user + system) / 1e6).toFixed(1)} CPU s`;
    const hasPassed = faults.length === 0;
    const report = options.verbose ? lines.map(formatLine) : [];
    report.push(`${hasPassed ? 'ok' : 'FAILED'} seed ${seed}: ${cost}, digest ${digest}`);
    const replay = `replay: npm run simulate -- --seeds ${seed} --scene '${printScene(played)}'`;
    if (!hasPassed) report.push(...[...faults, replay].map((line) => `  ${line}`));
    process.stdout.write(`${[...report, ...countByLimit(excused)].join('\n')}\n`);
    results.push({ hasPassed, excused });
  }
  return results;
}

/** Shares the seeds among child processes. One that crashes has no results. */
async function playInChildren(seeds: readonly string[], jobs: number): Promise<readonly SeedResult[]> {
  const results: SeedResult[] = [];
  const exits = Array.from({ length: jobs }, (_, job) => {
    const share = seeds.filter((_seed, index) => index % jobs === job);
    // The last occurrence of an option counts.
    const child = fork(process.argv[1] as string, [...process.argv.slice(2), '--jobs=1', `--seeds=${share.join(',')}`]);
    child.on('message', (some: SeedResult[]) => results.push(...some));
    return once(child, 'close');
  });
  await Promise.all(exits);
  return results;
}

const seeds = chooseSeeds();
const jobs = Math.min(positiveInteger('jobs'), seeds.length);
const results = await (jobs === 1 ? playHere(seeds) : playInChildren(seeds, jobs));
const passed = results.filter(({ hasPassed }) => hasPassed).length;
if (process.send !== undefined) process.send(results);
else if (seeds.length > 1) {
  const totals = countByLimit(results.flatMap(({ excused }) => excused));
  process.stdout.write(`${[`${passed} of ${seeds.length} seeds passed`, ...totals].join('\n')}\n`);
}
process.exitCode = passed === seeds.length ? 0 : 1;
