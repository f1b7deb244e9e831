/**
 * Decides whether connections between members may bypass the fence and use the kernel path. No I/O.
 *
 * The kernel path is closed in each of these cases:
 * - The stage is `observe`, or the ring is waiting to advance.
 * - The fence rewrites the cluster label, the label is changing, or another ring has the same label.
 * - A merge is suspected, or the fence has rejected traffic in the last minute.
 * - The alive members differ from those that DNS or the API server lists.
 * - The allowlist has only `admit.cidrs`.
 * - The app is down.
 * - Inspection or DSCP marks are turned off.
 */

import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { type WhenDown, wireLabelMode } from '../../../core/policy/stage.ts';
import { hasForeignFence, mayBeForeignMember } from './ownership.ts';
import { isWithinWindow, type Situation } from './situation.ts';
import { membersText } from './texts.ts';

export const CLOSED_AFTER_REJECTION_MS = 60_000;

/**
 * The maximum age of the member table. While connections bypass the fence on the kernel path, the fence reads the app's
 * member table at shorter intervals than this. An older table therefore means that the app has stopped responding
 * normally.
 */
export const TABLE_MAX_AGE_MS = 30_000;

export interface KernelPathFacts {
  readonly whenDown?: WhenDown | undefined;
  readonly dscpMarks: boolean;
  /** Whether the app uses dskit's transport, without TLS. */
  readonly isDskit: boolean;
  readonly isAppUp: boolean;
  readonly hasSecondLabel: boolean;
  /** Whether the fence is waiting to enter a higher stage, because of its target stage or `stage: auto`. */
  readonly isAdvancing: boolean;
  /**
   * Whether a merge alarm or warning is active, or quarantine still has to remove another cluster's instance from a
   * hash ring.
   */
  readonly hasMergeFindings: boolean;
  /** When the fence last rejected a frame, or removed a foreign member from gossip. 0 if it has done neither. */
  readonly rejectedMs: number;
}

/**
 * Returns the first reason why connections must still go through the fence instead of using the kernel path, or
 * undefined if there is none. The reason is already escaped, and is worded to follow "because".
 */
export function whyKernelPathIsClosed(situation: Situation, facts: KernelPathFacts): string | undefined {
  return settingsObstacle(situation, facts) ?? labelObstacle(situation, facts) ?? ringObstacle(situation, facts);
}

function settingsObstacle({ inspects }: Situation, facts: KernelPathFacts): string | undefined {
  if (!facts.dscpMarks || facts.whenDown === 'closed')
    return 'the fence sends no DSCP marks (transparent.dscpMarks is false, or transparent.whenDown is closed)';
  if (!inspects) return 'inspection is off';
  if (!facts.isAppUp) return 'the app is not running';
  if (!facts.isDskit) return 'the fence has not seen the app gossip over TCP without TLS, as Loki, Tempo and Mimir do';
  return facts.isAdvancing ? 'the fence must inspect all traffic to check that the next stage is safe' : undefined;
}

function labelObstacle({ stage, labelModes, isLabelShared }: Situation, facts: KernelPathFacts): string | undefined {
  const { sends, takes, wire, appLabel, takesAny } = labelModes;
  if (stage === 'observe') return 'the stage is observe';
  if (wireLabelMode(stage, wire) !== sends || appLabel !== undefined || (sends === 'none' && takes === 'own'))
    return 'the fence adds, strips or replaces the cluster label for the app';
  if (facts.hasSecondLabel) return "the ring's cluster label is changing";
  if (sends === 'own' && (takes !== 'own' || takesAny))
    return 'the app does not verify the cluster label, so the fence must verify it';
  return isLabelShared ? 'another ring may use the same cluster label' : undefined;
}

function ringObstacle(situation: Situation, facts: KernelPathFacts): string | undefined {
  const { nowMs, tableMs, evidence } = situation;
  if (!isWithinWindow(tableMs, situation) || nowMs - tableMs > TABLE_MAX_AGE_MS)
    return 'the fence has not read the member list recently';
  const aliveMembers = evidence.filter(isAliveOrSuspect);
  const hasForeignSigns = aliveMembers.some((row) => mayBeForeignMember(row) || hasForeignFence(row));
  if (facts.hasMergeFindings || hasForeignSigns) return 'foreign members may be in the ring';
  if (facts.rejectedMs > 0 && nowMs - facts.rejectedMs < CLOSED_AFTER_REJECTION_MS)
    return 'the fence rejected traffic or removed foreign members from gossip in the last minute';
  // While connections bypass the fence on the kernel path, the fence sees only a sample of gossip. It can then miss
  // members that join or leave. DNS or the pod list must therefore include every member.
  const unlisted = aliveMembers.filter(({ listed }) => !listed);
  if (unlisted.length > 0) return `neither DNS nor the pod list includes ${membersText(unlisted)}`;
  const taken = new Set(aliveMembers.map(({ address }) => address));
  const missing = evidence.filter(({ listed, address }) => listed && !taken.has(address));
  return missing.length > 0 ? `the ring is missing ${membersText(missing)}` : undefined;
}
