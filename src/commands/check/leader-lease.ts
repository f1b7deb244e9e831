/**
 * Finds out from the leader's Lease whether the GossipRings are current. The Lease expires within seconds, whereas
 * a GossipRing's `confirmedAt` is renewed only every few minutes.
 */
import { type Clock, sleep } from '../../base/process/clock.ts';
import { LEADER_LEASE_MS, PROBLEM_ANNOTATION, RENEW_MS } from '../../inputs/kubernetes/election.ts';
import { fieldsOf, textOf, textsOf } from '../../inputs/kubernetes/fields.ts';
import type { InstallationName } from '../../inputs/kubernetes/off-switch.ts';
import { utcText } from '../../report/findings/words.ts';

/** A change of leader can leave the Lease unchanged for longer than its duration. Gateways allow the same time. */
const EXPIRED_AFTER_MS = 2 * LEADER_LEASE_MS;

/** A working leader renews the Lease within this time. */
export const REREAD_AFTER_MS = RENEW_MS + 2_000;

/** `why` is a clause, without a full stop. */
export type LeaseState =
  | { readonly kind: 'current'; readonly uid: string }
  | { readonly kind: 'expired' | 'unreadable'; readonly why: string };

/** The Lease as the API server returns it, or the reason why it was not returned. */
export type LeaseResponse = { readonly lease: unknown } | 'missing' | 'forbidden' | { readonly error: string };

export async function readLeaseState(
  { namespace, release }: InstallationName,
  get: () => Promise<LeaseResponse>,
  clock: Clock,
): Promise<LeaseState> {
  const name = `the Lease ${namespace}/${release}`;
  const first = await get();
  if (!hasLease(first)) return stateWithout(first, name);
  const renewed = renewTimeOf(first.lease);
  const renewedMs = Date.parse(renewed);
  if (Math.abs(clock.wallNow() - renewedMs) <= EXPIRED_AFTER_MS) return stateOfRenewed(first.lease);
  // This machine's clock may differ from the leader's, so only a second read proves that the Lease has expired.
  await sleep(clock, REREAD_AFTER_MS);
  const second = await get();
  if (!hasLease(second)) return stateWithout(second, name);
  if (renewTimeOf(second.lease) !== renewed) return stateOfRenewed(second.lease);
  const since = Number.isNaN(renewedMs) ? 'yet' : `since ${utcText(renewedMs)}`;
  return { kind: 'expired', why: `no gateway has renewed ${name} ${since}` };
}

function hasLease(response: LeaseResponse): response is { readonly lease: unknown } {
  return typeof response === 'object' && 'lease' in response;
}

function renewTimeOf(lease: unknown): string {
  return textOf(fieldsOf(fieldsOf(lease)['spec'])['renewTime']);
}

function stateWithout(response: Exclude<LeaseResponse, { readonly lease: unknown }>, name: string): LeaseState {
  if (response === 'missing') return { kind: 'expired', why: `${name} does not exist` };
  if (response === 'forbidden') return { kind: 'unreadable', why: `you lack the RBAC permission to get ${name}` };
  return { kind: 'unreadable', why: `${name} could not be read: ${response.error}` };
}

function stateOfRenewed(lease: unknown): LeaseState {
  const { uid, annotations } = fieldsOf(fieldsOf(lease)['metadata']);
  const problem = textsOf(annotations)[PROBLEM_ANNOTATION];
  if (problem === undefined) return { kind: 'current', uid: textOf(uid) };
  return { kind: 'expired', why: `the leader reports: ${problem}` };
}
