/** Decides which nodes and members the emergency command has changed. No I/O. */

import { groups } from '../../../base/process/group-by.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { memberNameOf } from '../../cli/client/adoption.ts';
import { stagesMeeting } from '../../cli/stage/fleet-results.ts';
import type { GatewayFence, GatewayReport } from './scripts.ts';

/** A gateway's last report, or the reason why it gave none. */
export type GatewayOutcome = GatewayReport | { readonly why: string };

export interface MissedMember {
  readonly name: string | undefined;
  /** Undefined for members that could not be listed. */
  readonly address: string | undefined;
  /** The command's description of the member and the failure. */
  readonly text: string;
}

/** What `ringfence stage --fleet` has done. */
export interface FleetReport {
  readonly stdout: string;
  readonly missed: readonly MissedMember[];
  /** Whether every fence that its gateway knows of has confirmed. */
  readonly isComplete: boolean;
}

export interface FailedNode {
  readonly node: string;
  readonly why: string;
}

export function fencesIn(outcome: GatewayOutcome | undefined): readonly GatewayFence[] {
  return outcome === undefined || 'why' in outcome ? [] : outcome.fences;
}

export function isLowered({ error, stage }: GatewayFence): boolean {
  return error === undefined && stagesMeeting('observe').includes(stage);
}

/**
 * Returns the nodes that may still be filtering. During a rolling update, a node has two gateways. If one has
 * confirmed, the other may be silent, but only if it is starting or stopping.
 */
export function failedNodes(outcomes: ReadonlyMap<Pod, GatewayOutcome>): readonly FailedNode[] {
  const gateways = [...outcomes].map(([pod, outcome]) => ({
    pod,
    why: whyUnconfirmed(pod, outcome),
    isRequired: (pod.ready && !pod.leaving) || fencesIn(outcome).length > 0,
  }));
  return groups(gateways, ({ pod }) => nodeOf(pod))
    .flatMap((ofNode) => {
      const unconfirmed = ofNode.filter(({ why }) => why !== undefined);
      const failed = unconfirmed.length === ofNode.length ? ofNode : unconfirmed.filter(({ isRequired }) => isRequired);
      if (failed.length === 0) return [];
      const why = failed.map(({ pod, why }) => `gateway ${pod.name}: ${why}`).join('; ');
      return { node: nodeOf(ofNode[0].pod), why };
    })
    .sort((a, b) => a.node.localeCompare(b.node));
}

/** Whether the ring's complete list of pods shows that the nodes that have not confirmed run none of its fences. */
export function areOtherNodesUninvolved(fleet: FleetReport, outcomes: ReadonlyMap<Pod, GatewayOutcome>): boolean {
  const withFences = new Set(
    [...outcomes].flatMap(([pod, outcome]) => (fencesIn(outcome).length > 0 ? nodeOf(pod) : [])),
  );
  return fleet.isComplete && failedNodes(outcomes).every(({ node }) => !withFences.has(node));
}

/** Returns those of `missed` that no gateway has lowered since. They have a sidecar, no fence, or a failed gateway. */
export function stillMissed(
  missed: readonly MissedMember[],
  outcomes: Iterable<GatewayOutcome>,
): readonly MissedMember[] {
  const lowered = [...outcomes].flatMap(fencesIn).filter(isLowered);
  const addresses = new Set(lowered.flatMap(({ addresses }) => addresses ?? []));
  const names = new Set(lowered.flatMap(({ member = null }) => memberNameOf({ member }) ?? []));
  return missed.filter(({ name = '', address = '' }) => !addresses.has(address) && !names.has(name));
}

function nodeOf({ node, unschedulable, name }: Pod): string {
  return node ?? unschedulable?.node ?? `the node of ${name}`;
}

function whyUnconfirmed({ ready }: Pod, outcome: GatewayOutcome): string | undefined {
  if ('why' in outcome) return outcome.why;
  // A gateway that is still starting may yet restore fences at their stored stage.
  if (outcome.fences.length === 0) return ready ? undefined : 'it is not ready, and may not have started its fences';
  const refused = outcome.fences.find((fence) => !isLowered(fence));
  if (refused === undefined) return undefined;
  return `${refused.fence}: ${refused.error ?? `it reports stage ${refused.stage}`}`;
}
