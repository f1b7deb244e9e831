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
  /** Whether it is safe to advance to `to`. This is the worst result that any fence reports. */
  readonly readiness: Readiness;
  /** How many fences have not reached `to` yet, and how many of them can advance safely. */
  readonly fences: number;
  readonly safe: number;
  /** The reasons not to advance, without duplicates. A reason comes first if it says that a member would be cut off. */
  readonly against: readonly RingObjection[];
  /**
   * The total number of reasons not to advance. It can exceed the length of `against`, because each fence reports at
   * most OBJECTIONS_MAX of its reasons.
   */
  readonly againstTotal: number;
  /** The longest wait that any fence expects. Set only if every fence just needs more time. */
  readonly waitMs?: number | undefined;
  /** Why missing DSCP marks make advancing risky. The note does not block the stage change. */
  readonly marksNote: string | undefined;
  /** All notes about the stage change except `marksNote`. */
  readonly notes: readonly string[];
  /**
   * `auto` is true if every fence that is still below the stage `to` is set to advance automatically. `waitsFor` is
   * what the first of those fences is waiting for.
   */
  readonly auto: boolean;
  readonly waitsFor: string | undefined;
}

export interface RingObjection {
  readonly objection: Objection;
  /** The names of the fences that report this reason not to advance. */
  readonly fences: readonly string[];
}

type FenceStep = Step & { readonly fence: string };

/**
 * Describes the ring's next stage change. `behind` holds the fences that are at the ring's lowest stage. Returns
 * undefined if those fences cannot advance.
 */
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
 * Returns a key for deduplicating the reasons not to advance. Most fences report the same problem with the same member,
 * and only the numbers in their texts differ.
 */
export function objectionKey({ code, name, address, port }: Objection): string {
  return [code, address, port, name && escapeText(name)].join(' ');
}

function mergeObjections(steps: readonly FenceStep[]): readonly RingObjection[] {
  const objections = new Map<string, { objection: Objection; readonly fences: string[] }>();
  for (const { fence, against } of steps) {
    for (const objection of against) {
      const known = objections.getOrInsert(objectionKey(objection), { objection, fences: [] });
      if (objection.cuts && !known.objection.cuts) known.objection = objection;
      if (!known.fences.includes(fence)) known.fences.push(fence);
    }
  }
  return [...objections.values()].sort(
    (a, b) => Number(b.objection.cuts) - Number(a.objection.cuts) || b.fences.length - a.fences.length,
  );
}
