/**
 * An allowance puts an address on the allowlist for a while, although no source (DNS or the pod list) lists it. Its
 * holder is the pod for which it was granted. `hasEnded` is the only place that decides when an allowance ends.
 */

import { DNS_AGE_MS } from './admission.ts';

/** Identifies a pod. The API server can be asked about the pod only if the namespace and name are known. */
export interface PodRef {
  readonly uid: string;
  readonly namespace?: string | undefined;
  readonly name?: string | undefined;
}

/** The syntax of Kubernetes UIDs, namespaces and pod names. */
const POD_REF_PART = /^[a-z0-9][\w.-]{0,252}$/i;

/** Validates a reference from a file or another fence, because its parts are used in requests to the API server. */
export function readPodRef(value: unknown): PodRef | undefined {
  const { uid, namespace, name } = (value ?? {}) as Readonly<Record<string, unknown>>;
  const isValid = (part: unknown): part is string => typeof part === 'string' && POD_REF_PART.test(part);
  if (!isValid(uid)) return undefined;
  return isValid(namespace) && isValid(name) ? { uid, namespace, name } : { uid };
}

/** What the API server last showed about a pod. */
export interface PodRecord extends PodRef {
  /** The names of the pod's rings. Empty if they are unknown. */
  readonly rings: readonly string[];
  readonly addresses: readonly string[];
  /** When the pod was first shown with these addresses. */
  readonly placedMs: number;
  readonly hostNetwork: boolean;
  /**
   * - `missing`: the pod has left the watch, and the API server has not yet said whether it still exists.
   * - `unwatched`: the pod exists, but is not in the watch.
   * - `gone`: the pod was deleted, or has finished.
   */
  readonly state: 'watched' | 'missing' | 'unwatched' | 'gone';
}

export interface KnownPods {
  get(uid: string): PodRecord | undefined;
  /** Returns the pods in the watch that have the address. */
  at(address: string): readonly PodRecord[];
}

/** The value of `Claim.asOfMs` for evidence of unknown age. Any address that the API server shows overrides it. */
export const AGE_UNKNOWN = 0;

/** Evidence that a member of the ring has an address. */
export interface Claim {
  readonly address: string;
  /** Undefined if the evidence names no pod, as with sidecars and hosts. */
  readonly holder: PodRef | undefined;
  /**
   * When the evidence was known to be true. The API server learns of a new address some seconds late, so a claim
   * overrides the addresses that the API server had shown before this time.
   */
  readonly asOfMs: number;
}

export interface Allowance extends Claim {
  /**
   * - `probe`: a member or a fence at the address was probed, or the leader lists a fence there.
   * - `unnamed`: the state file has the address, but no member name to ping.
   * - `grace`: a source listed the address within `admit.grace`.
   */
  readonly basis: 'probe' | 'unnamed' | 'grace';
  readonly sinceMs: number;
  readonly untilMs: number;
}

export interface AllowanceFacts {
  readonly nowMs: number;
  readonly ring: string;
  /** Undefined if the fence does not run in a gateway. */
  readonly pods: KnownPods | undefined;
  /** False while the pods come from a cache, because the API server is unreachable. */
  readonly arePodsCurrent: boolean;
  /** The time by which every source had responded at least once. Undefined until then. */
  readonly answeredMs: number | undefined;
  /** Whether the pod list has the address. */
  isListedPod(address: string): boolean;
}

export function hasEnded(allowance: Allowance, facts: AllowanceFacts): boolean {
  // Once the pod list has the address, it alone allows the address, and removes it together with the pod.
  return hasExpired(allowance, facts) || facts.isListedPod(allowance.address) || isRefuted(allowance, facts);
}

function hasExpired({ basis, sinceMs, untilMs }: Allowance, { nowMs, answeredMs }: AllowanceFacts): boolean {
  if (nowMs >= untilMs) return true;
  if (basis === 'grace' || answeredMs === undefined) return false;
  // Nothing has verified an unnamed address, so any response of the sources overrides it.
  if (basis === 'unnamed') return true;
  // DNS responses may come from a cache. After DNS_AGE_MS, they would list the member.
  return nowMs - Math.max(sinceMs, answeredMs) >= DNS_AGE_MS;
}

/**
 * Whether the claim may be used for a new allowance. A pod that has left the watch was most likely deleted, so it gets
 * no new allowance until the API server has shown that it exists.
 */
export function isCredible(claim: Claim, facts: AllowanceFacts): boolean {
  const isMissing = claim.holder !== undefined && facts.pods?.get(claim.holder.uid)?.state === 'missing';
  return !isMissing && !isRefuted(claim, facts);
}

/**
 * Whether the API server shows that the claim is no longer true. A pod that is merely missing from the watch refutes
 * nothing, because losing a member is worse than allowing an address for another minute.
 */
function isRefuted(claim: Claim, { ring, pods, arePodsCurrent }: AllowanceFacts): boolean {
  if (pods === undefined) return false;
  const { address, holder, asOfMs } = claim;
  const isNewer = ({ placedMs }: PodRecord): boolean => placedMs > asOfMs;
  const record = holder && pods.get(holder.uid);
  if (record?.state === 'gone') return true;
  if (!arePodsCurrent) return false;
  const isElsewhere = record !== undefined && record.addresses.length > 0 && !record.addresses.includes(address);
  if (isElsewhere && isNewer(record)) return true;
  // Pods with hostNetwork share their address. A pod of the same ring is about to be listed, so the address stays
  // allowed until then.
  const hasTakenOver = (pod: PodRecord): boolean =>
    pod.uid !== holder?.uid && !pod.hostNetwork && pod.rings.length > 0 && !pod.rings.includes(ring);
  return pods.at(address).some((pod) => hasTakenOver(pod) && isNewer(pod));
}
