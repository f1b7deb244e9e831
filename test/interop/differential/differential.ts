/** The differential test of one release: real members and the fence judge the same frames, in every setup. */
import type { Test } from 'tap';
import { buildOracle, type OracleRelease } from '../build.ts';
import { makeFrame } from './frames.ts';
import { setupsFor } from './setups.ts';
import { runTrials, type Trial } from './trials.ts';
import { hasEffect, newMembers, verdictOn } from './verdict.ts';

/** How many frames are in memory at a time. */
const BATCH_FRAMES = 1_000;
const SHOWN_FAULTS = 5;

/** What the frames of each setup must exercise, and the least share of them that must. Each is at most half of the usual share. */
const EXERCISED: readonly (readonly [name: string, leastShare: number, holds: (trial: Trial) => boolean])[] = [
  ['taught the app a member', 0.08, ({ fenced }) => newMembers(fenced).length > 0],
  ['reached its delegate', 0.08, ({ fenced }) => fenced.delivered.length > 0],
  ['were answered', 0.08, ({ frame, fenced }) => frame.kind !== 'answer' && fenced.sent.length > 0],
  [
    'were odd and taken',
    0.02,
    ({ frame, fenced }) => !frame.isOrdinary && frame.kind !== 'answer' && hasEffect(fenced),
  ],
  ['were rejected for their label', 0.1, ({ handled }) => handled.reason?.startsWith('label_') === true],
];

class Counts extends Map<string, number> {
  add(name: string, count = 1): void {
    this.set(name, (this.get(name) ?? 0) + count);
  }

  override toString(): string {
    return [...this].map(([name, count]) => `${count} ${name}`).join(', ');
  }
}

/** Compares the frames of `count` seeds from `firstSeed` on, which are shared out among the setups. */
export async function compareWith(t: Test, release: OracleRelease, firstSeed: number, count: number): Promise<void> {
  const program = await buildOracle(release);
  const isDskit = release === 'dskit';
  const setups = setupsFor(isDskit);
  const [exercised, differences] = [new Counts(), new Counts()];
  for (const [position, setup] of setups.entries()) {
    const [from = 0, to = 0] = [position, position + 1].map((n) => firstSeed + Math.floor((count * n) / setups.length));
    const [counts, faults] = [new Counts(), [] as string[]];
    for (let seed = from; seed < to; seed += BATCH_FRAMES) {
      const ring = { isDskit, isEncrypted: setup.isEncrypted };
      const frames = Array.from({ length: Math.min(BATCH_FRAMES, to - seed) }, (_, i) => makeFrame(seed + i, ring));
      for (const trial of runTrials(program, isDskit, setup, frames)) {
        const verdict = verdictOn(trial);
        if (verdict.kind === 'fault') faults.push(describe(verdict.name, trial));
        else if (verdict.kind === 'deliberate') differences.add(verdict.name);
        if (trial.unfenced.crashed) exercised.add('crashed a member without a fence');
        for (const [name, , holds] of EXERCISED) if (holds(trial)) counts.add(name);
      }
    }
    t.strictSame(faults.slice(0, SHOWN_FAULTS), [], `${setup.name}: ${faults.length} faults in ${to - from} frames`);
    const tooRare = EXERCISED.filter(([name, leastShare]) => (counts.get(name) ?? 0) < leastShare * (to - from));
    t.equal(tooRare.length, 0, `${setup.name}: ${counts}`);
    for (const [name, times] of counts) exercised.add(name, times);
  }
  t.comment(`NOTE: ${release}: of ${count} frames, ${exercised}`);
  t.comment(`NOTE: ${release}: deliberate differences: ${differences}`);
}

function describe(fault: string, { frame, unfenced, handled, fenced }: Trial): string {
  const what = JSON.stringify({ unfenced, fenced, reason: handled.reason, inspectionRead: handled.alive });
  return `${fault}: seed ${frame.seed}, ${frame.kind} ${frame.bytes.toString('hex')} ${what}`;
}
