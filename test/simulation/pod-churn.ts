/** The operations `short-lived`, `force-delete` and `relabel`. Each takes a pod and its twin out of the gateways' watches in an unusual way. */

import { REVOKED_WITHIN_MS } from './allowance-judge.ts';
import type { AppPod } from './model/pod.ts';
import type { World } from './model/world.ts';
import type { SimulatedRing } from './ring.ts';
import type { RoundState } from './round.ts';

/** A short-lived pod has the number of a member plus this, so that it clashes with no other pod. */
const SHORT_LIVED_OFFSET = 10;
/** Longer than an outage of the API server and the longest backoff of a watch. */
const DELETION_SEEN_WITHIN_MS = 90_000;
const POLL_MS = 100;

/** Starts an additional member, which is killed and deleted within a second. */
export async function shortLived(round: RoundState, ring: SimulatedRing, words: readonly string[]): Promise<void> {
  const [number, listing, newOwner = ''] = words;
  const index = Number(number) % ring.size;
  const { node } = ring.podsAt(index)[0] as AppPod;
  const pods = ring.createUncountedPods(index + SHORT_LIVED_OFFSET, node);
  await Promise.all(pods.map((pod) => pod.runBriefly(listing === 'listed')));
  if (newOwner === 'ours') await moveMember(ring, index, pods);
  else await startForeignPods(round, ring, pods, newOwner);
}

/** Deletes a member's Pod object, while its app runs on for some seconds. */
export async function forceDelete(round: RoundState, ring: SimulatedRing, words: readonly string[]): Promise<void> {
  const [number, replacement, newOwner = ''] = words;
  const index = Number(number) % ring.size;
  const pods = ring.podsAt(index);
  const runsOnMs = 1_000 + Math.random() * 7_000;
  const stopped = Promise.all(pods.map((pod) => pod.forceDelete(runsOnMs)));
  if (replacement === 'early') await ring.start([index]);
  await stopped;
  if (newOwner === 'ours') return moveMember(ring, index, pods);
  await startForeignPods(round, ring, pods, newOwner);
  if (replacement === 'late') await ring.start([index]);
}

/** Removes a pod's Kubernetes labels for a moment. */
export async function relabel(_round: RoundState, ring: SimulatedRing, words: readonly string[]): Promise<void> {
  const [number, seconds] = words;
  const [pod] = ring.podsAt(Number(number) % ring.size);
  await pod?.removeLabels(Number(seconds) * 1_000);
}

/** Replaces a member and its twin with new pods at the addresses of the deleted `pods`. */
async function moveMember(ring: SimulatedRing, index: number, pods: readonly AppPod[]): Promise<void> {
  const running = ring.podsAt(index).filter((pod) => pod.exists);
  await Promise.all(running.map((pod) => pod.crash()));
  await ring.start([index], new Map(pods.map(({ spec, sandbox }) => [spec.namespace, sandbox?.address])));
}

/**
 * Gives the addresses of the deleted `pods` to foreign members. Until a gateway has seen a deletion, the address is
 * rightly allowed, so this waits for that.
 */
async function startForeignPods(
  round: RoundState,
  ring: SimulatedRing,
  pods: readonly AppPod[],
  manner: string,
): Promise<void> {
  const { world } = round.cluster;
  await awaitDeletionSeen(world, pods[0] as AppPod);
  await world.sleepBetween(REVOKED_WITHIN_MS, 5_000);
  await Promise.all(pods.map((pod) => reuseAddress(round, ring, pod, manner)));
}

/** Starts a foreign member at the address of `pod`, until the round has been judged. */
export function reuseAddress(
  { cluster, undos }: RoundState,
  ring: SimulatedRing,
  pod: AppPod,
  manner: string,
  node = pod.node,
): Promise<void> {
  const foreign = ring.createForeignPod(pod.spec.namespace, node, manner);
  undos.push(() => foreign.crash());
  cluster.faults.forRound({ kind: 'address_reused', ring: pod.spec.namespace });
  return foreign.start(pod.sandbox?.address);
}

async function awaitDeletionSeen(world: World, { uid }: AppPod): Promise<void> {
  const untilMs = world.nowMs + DELETION_SEEN_WITHIN_MS;
  const isSeen = () => world.gateways.every(({ process, seenDeletions }) => process?.isDead || seenDeletions.has(uid));
  while (!isSeen() && world.nowMs < untilMs) await world.sleep(POLL_MS);
}
