/** Combines the verdicts of a ring's fences on whether the next stage is safe. */

import type { Stage } from '../../core/policy/stage.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { uniqueMembers } from '../adoption/readiness/marks.ts';
import {
  longestWait,
  type Objection,
  type Readiness,
  type Step,
  unmarkedNote,
} from '../adoption/readiness/readiness.ts';
import type { FenceReading } from './fence-reading.ts';

export interface RingStep {
  readonly to: Stage;
  /** The worst verdict of any fence. */
  readonly readiness: Readiness;
  /**
   * `fences` is the number of fences that have not taken the step yet. `safe` is how many of them can take it safely.
   */
  readonly fences: number;
  readonly safe: number;
  /** The objections without duplicates. Those that would cut a member off come first. */
  readonly against: readonly RingObjection[];
  /**
   * The total number of objections. It can exceed the length of `against`, because each fence keeps only its first
   * objections.
   */
  readonly againstTotal: number;
  /** The longest expected wait. Set only if every fence just needs more time. */
  readonly waitMs?: number | undefined;
  /**
   * Fences set a DSCP mark on their gossip. If those marks do not arrive from some members, this note explains the
   * resulting risk of the step. It does not block the step.
   */
  readonly marksNote: string | undefined;
  /** The other remarks on the step. */
  readonly notes: readonly string[];
  /**
   * Whether all fences that have not taken the step yet advance automatically. `waitsFor` is what the first of those
   * fences is waiting for.
   */
  readonly auto: boolean;
  readonly waitsFor: string | undefined;
}

export interface RingObjection {
  readonly objection: Objection;
  /** The names of the fences that raise the objection. */
  readonly fences: readonly string[];
}

type FenceStep = Step & { readonly fence: string };

/** Returns the next step of the fences that are at the ring's lowest stage. Undefined if they cannot advance. */
export function nextStepOf(behind: readonly FenceReading[]): RingStep | undefined {
  const steps = behind.flatMap(({ step, config }) => (step === undefined ? [] : { ...step, fence: config.name }));
  const [first] = steps;
  if (first === undefined) return undefined;
  const against = mergeObjections(steps);
  const verdicts = new Set(steps.map(({ readiness }) => readiness));
  return {
    to: first.to,
    readiness: verdicts.has('unsafe') ? 'unsafe' : verdicts.has('unknown') ? 'unknown' : 'safe',
    fences: steps.length,
    safe: steps.filter(({ readiness }) => readiness === 'safe').length,
    against,
    againstTotal: Math.max(against.length, ...steps.map(({ againstTotal }) => againstTotal)),
    waitMs: longestWait(steps.filter(({ readiness }) => readiness !== 'safe')),
    marksNote: unmarkedNote(uniqueMembers(steps.flatMap(({ unmarked = [] }) => unmarked)))[0],
    // If a step has a note about DSCP marks, that note comes first. It is dropped here because `marksNote` covers it.
    notes: first.notes.slice(first.unmarked?.length ? 1 : 0),
    auto: behind.every(({ auto }) => auto),
    waitsFor: behind.find(({ waitsFor }) => waitsFor !== undefined)?.waitsFor,
  };
}

/**
 * Returns a key for deduplicating objections. Most fences object to the same member for the same reason, and only the
 * numbers in their texts differ.
 */
export function objectionKey({ code, name, address, port }: Objection): string {
  return [code, address, port, name && escapeText(name)].join(' ');
}

function mergeObjections(steps: readonly FenceStep[]): readonly RingObjection[] {
  const objections = new Map<string, { objection: Objection; readonly fences: string[] }>();
  for (const { fence, against } of steps) {
    for (const objection of against) {
      const key = objectionKey(objection);
      const known = objections.get(key) ?? { objection, fences: [] };
      if (objection.cuts && !known.objection.cuts) known.objection = objection;
      if (!known.fences.includes(fence)) known.fences.push(fence);
      objections.set(key, known);
    }
  }
  return [...objections.values()].sort(
    (a, b) => Number(b.objection.cuts) - Number(a.objection.cuts) || b.fences.length - a.fences.length,
  );
}
