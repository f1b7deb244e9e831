/** Judges requests for another stage, and words the refusals. Pure: what is known of the ring comes as a `Step` of readiness. */

import { isLiving } from '../../core/gossip/members.ts';
import {
  type LabelModes,
  needsTranslation,
  STAGE_INDEX,
  STAGES,
  type Stage,
  whyNotObserve,
} from '../../core/policy/stage.ts';
import type { FleetStep, ManualStep, StepOrder } from './manual-step.ts';
import { objectionText, type Step } from './readiness/readiness.ts';
import type { Situation } from './readiness/situation.ts';
import { isForeigner } from './readiness/standing.ts';
import { waitText } from './readiness/texts.ts';

/** What set a stage. The list is closed, because it is a metric label. */
const STAGE_ORIGINS = ['config', 'state_file', 'peers', 'default', 'api', 'auto', 'ring'] as const;
export type StageOrigin = (typeof STAGE_ORIGINS)[number];

export interface StageRequest {
  readonly stage: Stage;
  /** Take the step even if it is not known to be safe, or is more than one. */
  readonly force: boolean;
  /** `ring`: the elected gateway has judged the step for the whole ring, so the fence does not judge it again. */
  readonly origin: Extract<StageOrigin, 'config' | 'api' | 'auto' | 'ring'>;
  /** Who asked, for the log. */
  readonly by: string;
  /** The caller has just awaited `refresh`, so the other fences are not asked again. */
  readonly isRefreshed?: boolean;
  /** Set for a `--fleet` command. */
  readonly fleet?: StepOrder | undefined;
}

export type StageAnswer =
  /** The stage is in force in every thread. `step` says which members a forced change cuts off. */
  | { readonly ok: true; readonly from: Stage; readonly to: Stage; readonly step: Step | undefined }
  /** The request is refused. `why` is one line. `step` holds the objections, if they are the reason. `final` means that force does not help. */
  | {
      readonly ok: false;
      readonly from: Stage;
      readonly why: string;
      /** `starting`: the fence does not know its stage yet, and will take that of its peers. */
      readonly code?: 'starting';
      readonly step: Step | undefined;
      readonly final: boolean;
    };

export interface StageMachine {
  stage(): Stage;
  origin(): StageOrigin;
  sinceMs(): number;
  /** Whether the stage is not known yet, because the fences of the first peers are being asked. */
  starting(): boolean;
  auto(): boolean;
  /** The record of the last `ringfence stage` command. */
  manualStep(): ManualStep | undefined;
  /** Whether the fence is at the stage of a manual step down. Only a command advances it then. */
  isHeld(): boolean;
  /** Whether a command has advanced the fence to its present stage, and its goal has not changed since. */
  isRaised(): boolean;
  /** Applies the ring's last `--fleet` command, unless a later command was given at this fence. Does nothing during another change. */
  hear(step: FleetStep): Promise<void>;
  /** What auto waits for, in one escaped line. Undefined while auto is off, and at the highest stage. */
  waitsFor(): string | undefined;
  /** Asks the other members' fences again, if their answers matter to the request. Ends within a bounded time. */
  refresh(wanted: StageRequest): Promise<void>;
  /** How a request would be refused now; undefined: it would be granted. */
  refusal(wanted: StageRequest): (StageAnswer & { readonly ok: false }) | undefined;
  request(wanted: StageRequest): Promise<StageAnswer>;
  /** Changes since the start, by stage and origin. */
  changes(): readonly { readonly to: Stage; readonly origin: StageOrigin; readonly count: number }[];
}

/** The stages that a fence can be at. */
export interface StageBounds {
  readonly labelModes: LabelModes;
  /** The highest stage that its mode can carry out, and why it ends there. */
  readonly ceiling: { readonly stage: Stage; readonly why: string } | undefined;
}

interface Refusal {
  /** One escaped line. */
  readonly why: string;
  /** Whether force does not help. */
  readonly final: boolean;
}

/** Do not reword: earlier releases neither send nor read the code `starting`, and compare this exact text. */
export const STARTING_WHY =
  'the stage is not known yet: once the app gossips, the fences of the first peers are asked; force sets it now';

/** Objections that one line names; the others are only counted. */
const AGAINST_SAID_MAX = 3;

export function stageAbove(stage: Stage): Stage | undefined {
  return STAGES[STAGE_INDEX[stage] + 1];
}

export function stageBelow(stage: Stage): Stage | undefined {
  return STAGES[STAGE_INDEX[stage] - 1];
}

/** Why a fence can never be at `stage`; undefined when it can. */
export function impossible(stage: Stage, { labelModes, ceiling }: StageBounds): string | undefined {
  if (ceiling !== undefined && STAGE_INDEX[stage] > STAGE_INDEX[ceiling.stage])
    return `${stage} is not possible: ${ceiling.why}`;
  return stage === 'observe' ? whyNotObserve(labelModes) : undefined;
}

/** The possible stage nearest to `stage`. */
export function nearestPossible(stage: Stage, bounds: StageBounds): Stage {
  const { ceiling } = bounds;
  const top = ceiling !== undefined && STAGE_INDEX[stage] > STAGE_INDEX[ceiling.stage] ? ceiling.stage : stage;
  return top === 'observe' && needsTranslation(bounds.labelModes) ? 'accept' : top;
}

/**
 * Why a request is refused; undefined: it is granted. There are four reasons: the fence can never be at that stage, which force does not change; the stage
 * is more than one step away; a step up is not known to be safe; a step down is known to be unsafe.
 */
export function refusalOf(
  from: Stage,
  { stage: to, force, origin }: Pick<StageRequest, 'stage' | 'force' | 'origin'>,
  step: Step,
  bounds: StageBounds,
): Refusal | undefined {
  const never = impossible(to, bounds);
  if (never !== undefined) return { why: never, final: true };
  if (force || origin === 'ring') return undefined;
  const steps = STAGE_INDEX[to] - STAGE_INDEX[from];
  if (Math.abs(steps) > 1) {
    // A configuration cannot force a step, and auto only advances.
    const otherWay = origin !== 'config' ? ', or force it' : steps > 0 ? ', or set stage: auto' : '';
    const why = `${to} is ${Math.abs(steps)} stages from ${from}, and fences must stay within one stage of each other: change one stage at a time${otherWay}${asLine('; ', step)}`;
    return { why, final: false };
  }
  const refused = steps > 0 ? step.readiness !== 'safe' : steps < 0 && step.readiness === 'unsafe';
  return refused ? { why: `${to} is ${verdictText(step)}${asLine(': ', step)}`, final: false } : undefined;
}

/** "not safe", or "not known to be safe yet (wait about 9 min)". */
export function verdictText({ readiness, waitMs }: Step): string {
  return waitMs === undefined ? NOT_SAFE[readiness] : `${NOT_SAFE[readiness]} yet (${waitText(waitMs)})`;
}

/**
 * Why a fence must not be the first of a merged ring to enter `to` by itself, and what a person can do. `command` takes the step with the whole ring.
 * Foreigners accuse the members that they no longer reach, and a fence that stayed behind would let that into the ring. Once another fence is at `to`, to
 * wait would only prolong that.
 */
export function whyNotAlone(
  to: Stage,
  { evidence }: Pick<Situation, 'evidence'>,
  { quarantine, command }: { readonly quarantine: boolean; readonly command: string },
): string | undefined {
  const foreigners = foreignAddressesIn(evidence);
  const ours = evidence.filter((row) => isLiving(row) && !isForeigner(row));
  const isAnyThere = ours.some(
    ({ fence }) => fence?.outcome === 'fence' && !fence.starting && STAGE_INDEX[fence.stage] >= STAGE_INDEX[to],
  );
  if (isAnyThere || foreigners.length === 0) return undefined;
  if (wouldPartReleases(to, foreigners, quarantine))
    return `the ring gossips with another release, perhaps on purpose. To keep them as one ring, give both the same cluster setting (on pods, the annotation ringfence.dev/cluster). To separate them, set quarantine: true in both, run ${command}, and do the same for the other ring`;
  return ours.length > 0 ? `the ring has merged, so its fences must advance together: run ${command}` : undefined;
}

/** The addresses of the living members that a step cuts off without any objection, because they are another ring's. */
export function foreignAddressesIn(evidence: Situation['evidence']): readonly string[] {
  return evidence.filter((row) => isLiving(row) && isForeigner(row)).map(({ address }) => address);
}

/** People may have joined two releases on purpose, as in a migration between charts. So neither `auto` nor the elected gateway parts them until a person has decided. */
export function wouldPartReleases(to: Stage | undefined, foreigners: readonly string[], isDecided: boolean): boolean {
  return to === 'accept' && foreigners.length > 0 && !isDecided;
}

const NOT_SAFE = { safe: 'safe', unsafe: 'not safe', unknown: 'not known to be safe' } as const;

function asLine(joint: string, step: Step): string {
  const line = describeStep(step);
  return line === '' ? '' : `${joint}${line}`;
}

/** The objections to a step in one escaped line; empty when there are none. */
export function describeStep({ against, againstTotal }: Step): string {
  if (againstTotal === 0) return '';
  const shown = against.slice(0, AGAINST_SAID_MAX).map(objectionText);
  const more = againstTotal - shown.length;
  return [...shown, ...(more > 0 ? [`and ${more} more`] : [])].join('; ');
}
