/** `npm run simulate`: plays scenes in the simulated cluster. README.md describes the options. */

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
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

/** Resolves with whether all passed. */
async function playHere(seeds: readonly string[]): Promise<boolean> {
  let hasPassed = true;
  for (const seed of seeds) {
    const scene =
      options.scene === undefined ? drawScene(seed, positiveInteger('operations')) : readScene(options.scene);
    const cpuBefore = process.cpuUsage();
    const { faults, played, simulatedMs, lines, digest } = await playScene(scene, seed);
    const { user, system } = process.cpuUsage(cpuBefore);
    const cost = `${Math.round(simulatedMs / 1_000)} s simulated in ${((user + system) / 1e6).toFixed(1)} CPU s`;
    const report = options.verbose ? lines.map(formatLine) : [];
    report.push(`${faults.length === 0 ? 'ok' : 'FAILED'} seed ${seed}: ${cost}, digest ${digest}`);
    if (faults.length > 0) {
      const replay = `replay: npm run simulate -- --seeds ${seed} --scene '${printScene(played)}'`;
      report.push(...[...faults, replay].map((line) => `  ${line}`));
      hasPassed = false;
    }
    process.stdout.write(`${report.join('\n')}\n`);
  }
  return hasPassed;
}

/** Shares the seeds among child processes. Resolves with whether all passed. */
async function playInChildren(seeds: readonly string[], jobs: number): Promise<boolean> {
  const exits = Array.from({ length: jobs }, (_, job) => {
    const share = seeds.filter((_seed, index) => index % jobs === job);
    // The last occurrence of an option counts.
    const args = [...process.execArgv, ...process.argv.slice(1), '--jobs=1', `--seeds=${share.join(',')}`];
    return once(spawn(process.execPath, args, { stdio: 'inherit' }), 'exit');
  });
  return (await Promise.all(exits)).every(([code]) => code === 0);
}

const seeds = chooseSeeds();
const jobs = Math.min(positiveInteger('jobs'), seeds.length);
const hasPassed = await (jobs === 1 ? playHere(seeds) : playInChildren(seeds, jobs));
process.exitCode = hasPassed ? 0 : 1;
