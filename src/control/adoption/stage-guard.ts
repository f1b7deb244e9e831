/**
 * Decides whether to allow a requested stage change, and formats the refusals. The facts about the ring arrive as a
 * `Step` from readiness.ts. No I/O.
 */

import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import {
  type LabelModes,
  needsTranslation,
  STAGE_INDEX,
  STAGES,
  type Stage,
  whyNotObserve,
} from '../../core/policy/stage.ts';
import type { FleetStep, ManualStep, StepOrder } from './manual-step.ts';
import { hasReached } from './readiness/evidence.ts';
import { isForeignMember } from './readiness/ownership.ts';
import { objectionText, type Step } from './readiness/readiness.ts';
import type { Situation } from './readiness/situation.ts';
import { waitText } from './readiness/texts.ts';

/** The sources that can set a stage. The list is fixed, because its entries are the values of a metric label. */
const STAGE_ORIGINS = ['config', 'state_file', 'peers', 'default', 'api', 'auto', 'ring'] as const;
export type StageOrigin = (typeof STAGE_ORIGINS)[number];

export interface StageRequest {
  readonly stage: Stage;
  /** Whether to change the stage even if the change skips a stage or is not known to be safe. */
  readonly force: boolean;
  /**
   * Where the request comes from. `ring` means the gateway that is the leader. The leader has already checked the stage
   * change for the whole ring, so the fence does not check it again.
   */
  readonly origin: Extract<StageOrigin, 'config' | 'api' | 'auto' | 'ring'>;
  /** The requester, for the log. */
  readonly by: string;
  /** Whether the caller has just awaited `refresh`, so that the other fences need not be queried again. */
  readonly isRefreshed?: boolean;
  /**
   * Set only for a request from `ringfence stage --fleet`, which changes the stage of every fence in the ring. The
   * value gives that command's position in the sequence of the ring's stage commands.
   */
  readonly fleet?: StepOrder | undefined;
}

export type StageAnswer =
  /**
   * The change succeeded, and all of the fence's threads now use the new stage. If the change was forced, `step` shows
   * which members it cuts off.
   */
  | { readonly ok: true; readonly from: Stage; readonly to: Stage; readonly step: Step | undefined }
  /**
   * The request was refused. `why` gives the reason in one line. If the change is unsafe or not known to be safe,
   * `step` lists the obstacles. `final` means that forcing does not help.
   */
  | {
      readonly ok: false;
      readonly from: Stage;
      readonly why: string;
      /** Set if the fence does not know its stage yet. The fence will adopt the stage of its peers' fences. */
      readonly code?: 'starting';
      readonly step: Step | undefined;
      readonly final: boolean;
    };

export interface StageMachine {
  stage(): Stage;
  origin(): StageOrigin;
  sinceMs(): number;
  /** Whether the fence is still asking the fences of the app's first peers for the stage. */
  starting(): boolean;
  /** Whether the stage is only a guess, which other fences must not take for the ring's stage (peer-stages.ts). */
  isProvisional(): boolean;
  auto(): boolean;
  manualStep(): ManualStep | undefined;
  /**
   * Whether a user's command lowered the fence to its current stage. The fence then stays there until another command
   * advances it.
   */
  isManuallyLowered(): boolean;
  /**
   * Whether a user's command advanced the fence to its current stage. This becomes false when the configured target
   * stage changes.
   */
  isManuallyRaised(): boolean;
  /**
   * Applies the ring's last `ringfence stage --fleet` command, unless this fence has received a later stage command.
   * Does nothing while another stage change is in progress.
   */
  applyFleetStep(step: FleetStep): Promise<void>;
  /** What `auto` is waiting for, as one escaped line. Undefined if it is off or the fence is at the highest stage. */
  waitsFor(): string | undefined;
  /** Queries the other members' fences again, with a timeout, if the request needs their responses. */
  refresh(wanted: StageRequest): Promise<void>;
  /** Returns the refusal that the request would get now, or undefined if it would be allowed. */
  refusal(wanted: StageRequest): (StageAnswer & { readonly ok: false }) | undefined;
  request(wanted: StageRequest): Promise<StageAnswer>;
  /** Returns the number of stage changes since startup, by stage and origin. */
  changes(): readonly { readonly to: Stage; readonly origin: StageOrigin; readonly count: number }[];
}

export interface StageBounds {
  readonly labelModes: LabelModes;
  /** The highest stage that the fence's mode supports, and the reason for that limit. */
  readonly ceiling: { readonly stage: Stage; readonly why: string } | undefined;
}

interface StageRefusal {
  /** The reason for the refusal, on one line and with special characters escaped. */
  readonly why: string;
  /** Whether the request would be refused even if forced. */
  readonly final: boolean;
}

export const STARTING_WHY =
  'the stage is not known yet: once the app gossips, the fences of the first peers are asked; force sets it now';

/** The maximum number of obstacles to a stage change that one line lists. The rest are only counted. */
const OBJECTIONS_SHOWN_MAX = 3;

export function stageAbove(stage: Stage): Stage | undefined {
  return STAGES[STAGE_INDEX[stage] + 1];
}

export function stageBelow(stage: Stage): Stage | undefined {
  return STAGES[STAGE_INDEX[stage] - 1];
}

export function areFarApart(stages: readonly Stage[]): boolean {
  const indices = stages.map((stage) => STAGE_INDEX[stage]);
  return Math.max(...indices) - Math.min(...indices) > 1;
}

/** Returns why the fence can never run at `stage`, or undefined if it can. */
export function whyImpossible(stage: Stage, { labelModes, ceiling }: StageBounds): string | undefined {
  if (ceiling !== undefined && STAGE_INDEX[stage] > STAGE_INDEX[ceiling.stage])
    return `${stage} is not possible: ${ceiling.why}`;
  return stage === 'observe' ? whyNotObserve(labelModes) : undefined;
}

export function nearestPossible(stage: Stage, bounds: StageBounds): Stage {
  const { ceiling } = bounds;
  const top = ceiling !== undefined && STAGE_INDEX[stage] > STAGE_INDEX[ceiling.stage] ? ceiling.stage : stage;
  return top === 'observe' && needsTranslation(bounds.labelModes) ? 'accept' : top;
}

/**
 * Returns why a request is refused, or undefined if it is allowed. There are four reasons:
 * - The fence can never run at that stage. Forcing does not change this.
 * - The stage is more than one step from the current one.
 * - A step up is not known to be safe.
 * - A step down is known to be unsafe.
 */
export function refusalOf(
  from: Stage,
  { stage: to, force, origin }: Pick<StageRequest, 'stage' | 'force' | 'origin'>,
  step: Step,
  bounds: StageBounds,
): StageRefusal | undefined {
  const never = whyImpossible(to, bounds);
  if (never !== undefined) return { why: never, final: true };
  if (force || origin === 'ring') return undefined;
  const steps = STAGE_INDEX[to] - STAGE_INDEX[from];
  if (Math.abs(steps) > 1) {
    // The hint depends on where the request comes from. The configuration file cannot force a stage change, so in that
    // case suggest `stage: auto` instead. Suggest it only for a change to a higher stage, because `auto` only advances.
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
 * Returns why `auto` must not advance the fence to `to` even though the change is safe, and what the user can do
 * instead. Returns undefined if `auto` may advance. `command` is the command that changes the stage of the whole ring
 * at once.
 *
 * In a merged ring, no fence may advance ahead of the others. Once a fence blocks the foreign members, they report its
 * app as failed. The fences that are still at a lower stage then let those reports into our ring. But if another fence
 * is already at `to`, the false reports have already begun, and waiting would only prolong them.
 */
export function whyManualStepNeeded(
  to: Stage,
  { evidence }: Pick<Situation, 'evidence'>,
  { quarantine, command }: { readonly quarantine: boolean; readonly command: string },
): string | undefined {
  const foreignAddresses = foreignAddressesIn(evidence);
  const ours = evidence.filter((row) => isAliveOrSuspect(row) && !isForeignMember(row));
  const isAnyThere = ours.some(({ fence }) => hasReached(fence, to));
  if (isAnyThere || foreignAddresses.length === 0) return undefined;
  if (wouldSeparateReleases(to, foreignAddresses, quarantine))
    return `the ring gossips with another Helm release, perhaps on purpose. To keep one ring, give both releases the same cluster setting (on pods, the annotation ringfence.dev/cluster). To separate them, set quarantine: true in both releases, run ${command}, and then advance the other release's ring in the same way`;
  return ours.length > 0 ? `the ring has merged, so its fences must advance together: run ${command}` : undefined;
}

/**
 * Returns the addresses of the foreign members that are alive or suspect. A stage change may block these members and
 * still count as safe.
 */
export function foreignAddressesIn(evidence: Situation['evidence']): readonly string[] {
  return evidence.filter((row) => isAliveOrSuspect(row) && isForeignMember(row)).map(({ address }) => address);
}

/**
 * Whether a change to stage `to` would stop two Helm releases from gossiping with each other, although no user has
 * asked for that. Someone may have put both releases into one ring on purpose, for example to migrate between charts.
 * So neither `auto` nor the leader separates them automatically.
 */
export function wouldSeparateReleases(
  to: Stage | undefined,
  foreignAddresses: readonly string[],
  isDecided: boolean,
): boolean {
  return to === 'accept' && foreignAddresses.length > 0 && !isDecided;
}

const NOT_SAFE = { safe: 'safe', unsafe: 'not safe', unknown: 'not known to be safe' } as const;

function asLine(joint: string, step: Step): string {
  const line = describeStep(step);
  return line === '' ? '' : `${joint}${line}`;
}

/** Lists the obstacles to a stage change on one line, with special characters escaped. Empty if there are none. */
export function describeStep({ against, againstTotal }: Step): string {
  if (againstTotal === 0) return '';
  const shown = against.slice(0, OBJECTIONS_SHOWN_MAX).map(objectionText);
  const more = againstTotal - shown.length;
  return [...shown, ...(more > 0 ? [`and ${more} more`] : [])].join('; ');
}
