/**
 * Asks whether one of the ring's fences runs at an address, and for which pod. The API server lists a new pod's address
 * only some seconds after the pod starts. In the meantime, the pod's fence can confirm the address.
 */

import { AGE_UNKNOWN, type Claim, type PodRef } from '../../core/policy/allowances.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { type AdminAnswer, type AnsweredFence, fencesOfRing } from '../probe/fleet.ts';

export interface FenceClaimOptions {
  config(): FenceConfig;
  /** Whether the address is rejected even if it sends the ring's cluster label. */
  lacksListing(address: string): boolean;
  /** Returns the fences that the leader lists at the address. */
  roster(address: string): AdminAnswer | undefined;
  /** Queries the admin port at the address. Never rejects. */
  query(address: string): Promise<AdminAnswer | undefined>;
  /** Whether the claim is credible, given what the API server shows. */
  accepts(claim: Claim): Promise<boolean>;
  /** Whether the gateway lists the pod with this UID in the ring. */
  isOwnPod(uid: string): boolean;
  /** Called when the fence of such a pod has responded at the address. */
  onPodFound(uid: string, address: string): void;
  now(): number;
}

/** Returns the claim of the ring's fence at `address`, which the caller must still check. Never rejects. */
export async function findFenceClaim(address: string, options: FenceClaimOptions): Promise<Claim | undefined> {
  const isUnlisted = options.lacksListing(address);
  const fromRoster = isUnlisted ? await findRosterClaim(address, options) : undefined;
  if (fromRoster !== undefined) return fromRoster;
  const asOfMs = options.now();
  const answer = await options.query(address);
  const config = options.config();
  // A gateway that has started without the API server does not know its installation, so a known pod counts too.
  const isOwnPod = ({ podUid }: AnsweredFence): boolean => podUid !== undefined && options.isOwnPod(podUid);
  const fence = fencesOfRing(answer, config).find(
    (one) => !isUnlisted || one.installation === config.installation || isOwnPod(one),
  );
  if (fence === undefined) return undefined;
  if (isOwnPod(fence)) options.onPodFound(fence.podUid as string, address);
  // A ring may span Kubernetes clusters. Our API server would report the pod of another cluster as deleted, so use the
  // pod's name only if the fence belongs to this installation.
  const isLocal = fence.installation !== undefined && fence.installation === config.installation;
  const pod = podOf(fence);
  return { address, holder: pod && (isLocal ? pod : { uid: pod.uid }), asOfMs };
}

/** The roster keeps a fence for some seconds after its pod has lost the address, so its entries have no known age. */
async function findRosterClaim(address: string, options: FenceClaimOptions): Promise<Claim | undefined> {
  const [fence] = fencesOfRing(options.roster(address), options.config());
  const holder = fence && podOf(fence);
  if (holder === undefined) return undefined;
  const claim = { address, holder, asOfMs: AGE_UNKNOWN };
  return (await options.accepts(claim)) ? claim : undefined;
}

function podOf({ podUid, podNamespace, podName }: AnsweredFence): PodRef | undefined {
  return podUid === undefined ? undefined : { uid: podUid, namespace: podNamespace, name: podName };
}
