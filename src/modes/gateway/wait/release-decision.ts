/**
 * Decides which waiting pods the gateway releases, so that their apps start without a fence. A pod that gets a fence
 * needs no release, because the fence's admin API ends the wait. No I/O.
 */

import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { ClusterSnapshot } from '../cache/pod-file.ts';
import { appIdOf } from '../members/known-apps.ts';
import { isSelected } from '../members/selection.ts';
import { isMemberByLabels, siblingAppOf } from './may-wait.ts';

/** The CNI result that shows who owns an address is written shortly after the network namespace gets that address. */
const SKIPPED_DELAY_MS = 1_000;
/** How long a pod must stay a non-member. A sibling becomes a member when the first member of its release appears. */
export const NON_MEMBER_DELAY_MS = 3_000;
/** The time that a gateway of another installation gets to fence a pod that may be its own. */
export const OTHER_INSTALLATION_DELAY_MS = 15_000;

/** The gateway's progress with a local pod that is or may be a member. */
export interface FenceProgress {
  readonly pod: Pod;
  /** The path of the pod's network namespace. Undefined until one is found. */
  readonly file: string | undefined;
  /** `none` means that the pod gets no fence, and `failing` that several attempts to fence it have failed. */
  readonly state: 'fenced' | 'opening' | 'failing' | 'none';
  /** Why the pod has no fence. The text is printed after the pod's name. */
  readonly why: string;
}

export interface ReleaseFacts {
  readonly node: string;
  /** The namespace of this installation. */
  readonly namespace: string;
  /** Whether the gateway has removed its fences for good, as it does before an uninstall. */
  readonly isRetired: boolean;
  readonly settings: Pick<GatewayFile, 'selector' | 'namespaces'>;
  readonly snapshot: Pick<ClusterSnapshot, 'pods' | 'otherGateways'>;
  readonly isClusterCurrent: boolean;
  readonly progress: readonly FenceProgress[];
  /** All pods of this node, in all namespaces. This watch may be ahead of `snapshot`, or behind it. */
  readonly nodePods: readonly Pod[];
}

export interface Release extends Omit<FenceProgress, 'state'> {
  /** The pod is released once this decision has been the same for this long. */
  readonly delayMs: number;
}

export function decideReleases(facts: ReleaseFacts): readonly Release[] {
  if (facts.isRetired) {
    const why = 'waits for a gateway that has retired';
    const waiting = facts.nodePods.filter((pod) => mayRelease(pod, facts) && waitsForUs(pod, facts));
    return waiting.map((pod) => ({ pod, file: undefined, why, delayMs: SKIPPED_DELAY_MS }));
  }
  const unfenced = facts.progress.filter(({ state }) => state === 'none' || state === 'failing');
  const ofPlanned = unfenced
    .filter(({ pod }) => mayRelease(pod, facts))
    .map(({ pod, file, why }) => ({ pod, file, why, delayMs: SKIPPED_DELAY_MS }));
  const ofOthers = nonMembers(facts).map((pod) => ({
    pod,
    file: undefined,
    why: 'is not a member of a ring',
    delayMs: NON_MEMBER_DELAY_MS,
  }));
  const hasOtherInstallation = facts.snapshot.otherGateways?.ofOtherInstallation !== undefined;
  return [...ofPlanned, ...ofOthers].map((release) =>
    hasOtherInstallation && !isSelected(release.pod, facts.settings)
      ? { ...release, delayMs: OTHER_INSTALLATION_DELAY_MS }
      : release,
  );
}

function mayRelease(pod: Pod, { isClusterCurrent }: ReleaseFacts): boolean {
  if (!pod.awaitsFence || pod.finished || pod.leaving || pod.hostNetwork) return false;
  // Without the API server, the gateway does not learn that the init container is running again after a reboot.
  return pod.fenceWait !== undefined || !isClusterCurrent;
}

/** A pod that waits for another installation is left to that one. If it is gone, the pod stops waiting by itself. */
function waitsForUs(pod: Pod, facts: ReleaseFacts): boolean {
  return pod.awaitedNamespace === undefined
    ? isInWatchedNamespace(pod, facts)
    : pod.awaitedNamespace === facts.namespace;
}

function isInWatchedNamespace(pod: Pod, { settings: { namespaces } }: ReleaseFacts): boolean {
  return namespaces.length === 0 || namespaces.includes(pod.namespace);
}

function nonMembers(facts: ReleaseFacts): readonly Pod[] {
  const { node, snapshot, progress, nodePods } = facts;
  const planned = new Set(progress.map(({ pod }) => pod.uid));
  const isCandidate = (pod: Pod): boolean =>
    pod.node === node && !planned.has(pod.uid) && mayRelease(pod, facts) && waitsForUs(pod, facts);
  const members = [...snapshot.pods];
  const listed = members.filter(isCandidate);
  const unlisted = nodePods.filter(isCandidate).filter(({ uid }) => members.every((pod) => pod.uid !== uid));
  return [...listed, ...unlisted.filter((pod) => !willBeListed(pod, facts))];
}

/** Whether the gateway's watches of the members have yet to deliver the pod. */
function willBeListed(pod: Pod, facts: ReleaseFacts): boolean {
  const { settings, snapshot } = facts;
  if (!isInWatchedNamespace(pod, facts)) return false;
  if (isMemberByLabels(pod, settings)) return true;
  const app = siblingAppOf(pod, settings);
  if (app === undefined) return false;
  return Iterator.from(snapshot.pods).some((other) => appIdOf(other) === app && isMemberByLabels(other, settings));
}
