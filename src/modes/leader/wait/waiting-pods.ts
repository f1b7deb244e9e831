/** Finds a ring's pods that are waiting for their fences, or are stuck on the init container. Pure. */

import { escapeText } from '../../../core/protocol/codec/text.ts';
import { nodeNameOf, type Pod } from '../../../inputs/kubernetes/pod.ts';
import { qualifiedName } from '../../gateway/members/survey.ts';
import type { GatewayCondition, WaitingPod } from '../status/status.ts';

/** A pod is reported once it has waited this long. A gateway needs about ten seconds after a node reboots. */
export const WAITING_REPORTED_AFTER_MS = 20_000;
/** The length of a namespace, a slash and a pod's name. */
const POD_NAME_MAX_BYTES = 63 + 1 + 253;

/** When the leader first saw each pod waiting, keyed by pod UID. A node's own timestamps may be wrong. */
export type WaitStarts = ReadonlyMap<string, number>;

export interface WaitFacts {
  readonly nowMs: number;
  /** The ring's members and their siblings. */
  readonly pods: readonly Pod[];
  readonly gateways: readonly Pod[];
  /** The nodes whose gateways responded to the leader's latest poll. */
  readonly responsiveNodes: ReadonlySet<string>;
  readonly starts: WaitStarts | undefined;
  /** The pods in the last status, which a previous leader may have written. */
  readonly reported: readonly WaitingPod[] | undefined;
}

export function findWaitingPods(facts: WaitFacts): { readonly pods: WaitingPod[]; readonly starts: WaitStarts } {
  const { nowMs, reported = [] } = facts;
  const starts = new Map<string, number>();
  const pods: WaitingPod[] = [];
  for (const pod of facts.pods) {
    const { uid, node, fenceWait } = pod;
    if (node === undefined || pod.leaving || fenceWait === undefined || fenceWait.state === 'pending') continue;
    const name = escapedPodName(pod);
    const wasReported = facts.starts === undefined && reported.some((one) => one.pod === name);
    const startMs = facts.starts?.get(uid) ?? (wasReported ? nowMs - WAITING_REPORTED_AFTER_MS : nowMs);
    starts.set(uid, startMs);
    if (nowMs - startMs < WAITING_REPORTED_AFTER_MS) continue;
    pods.push({
      pod: name,
      node: escapeText(node, 253),
      gateway: gatewayConditionOf(node, facts),
      ...(fenceWait.state === 'stuck' && { stuck: escapeText(fenceWait.reason) }),
    });
  }
  return { pods: pods.sort((a, b) => (a.pod < b.pod ? -1 : 1)), starts };
}

export function escapedPodName(pod: Pod): string {
  return escapeText(qualifiedName(pod), POD_NAME_MAX_BYTES);
}

function gatewayConditionOf(node: string, { gateways, responsiveNodes }: WaitFacts): GatewayCondition {
  if (responsiveNodes.has(node)) return 'Running';
  const here = gateways.filter((pod) => !pod.finished && nodeNameOf(pod) === node);
  if (here.length === 0) return 'Missing';
  if (here.every((pod) => pod.node === undefined)) return 'Unschedulable';
  return here.some(({ ready }) => ready) ? 'Unresponsive' : 'NotReady';
}
