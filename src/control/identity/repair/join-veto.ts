/**
 * Decides whether the two halves of a split ring may be joined. In a join, each half learns all members of the other
 * half. A single foreign member in either half would therefore merge two rings. Both the automatic join retry and
 * `ringfence rejoin` use `vetoOf`. `ringfence rejoin` also requires proof that the halves belong together
 * (rejoin-decision.ts). No I/O.
 */

import { hostOf, instanceIds, type Tuple, tupleOf } from '../../../core/gossip/gossip.ts';
import { hexOf } from '../../../core/protocol/codec/text.ts';
import { NODE_STATE } from '../../../core/protocol/messages.ts';
import type { Ownership, OwnershipOf } from '../../adoption/readiness/ownership.ts';
import type { PushPullAnswer } from '../../probe/push-pull.ts';

export type MemberTableAnswer = Extract<PushPullAnswer, { outcome: 'table' }>;

/** One half of a split ring, as one member described it in response to a push/pull. */
export interface RingHalf {
  /** The members that are alive or suspect. A join does not import members that are dead or have left. */
  readonly members: readonly Tuple[];
  /** The hash ring instances that have not left. Undefined if some could not be read. */
  readonly instances: readonly HalfInstance[] | undefined;
}

export interface HalfInstance {
  readonly key: string;
  readonly id: string;
  /** The instance's IP address. Undefined if the instance registered a host name instead. */
  readonly ip: string | undefined;
}

export function halfOf({ rows, instances }: Pick<MemberTableAnswer, 'rows' | 'instances'>): RingHalf {
  return {
    members: rows
      .filter(({ State }) => State === NODE_STATE.alive || State === NODE_STATE.suspect)
      .map((row) => tupleOf(row.Name, row)),
    instances: instances
      ?.filter(({ state }) => state !== 'LEFT')
      .map(({ key, id, address }) => ({ key, id, ip: hostOf(address) })),
  };
}

export interface JoinFacts {
  readonly ownershipOf: OwnershipOf;
  /** Whether DNS or the list of pods currently includes the address. */
  isListed(address: string): boolean;
  /**
   * Whether the address is on the allowlist or belongs to our own app. A true result does not prove which process uses
   * the address now.
   */
  isAdmitted(address: string): boolean;
}

/** The member or hash ring instance that blocks a join. The strings in this object are not escaped. */
export interface Veto {
  /**
   * Why the member or instance blocks the join. `foreign` means that it is proven to belong to another ring. `misnamed`
   * means that its name does not match admit.names. `not_admitted` means that it is alive at an address that is not on
   * the allowlist.
   */
  readonly code: 'foreign' | 'misnamed' | 'not_admitted';
  readonly name: string;
  readonly address: string | undefined;
  /** For a hash ring instance, the key under which its hash ring is stored in the KV store. Undefined for a member. */
  readonly key?: string;
}

export function vetoOf(ownership: Ownership): 'foreign' | 'misnamed' | undefined {
  if (ownership.is === 'foreign') return 'foreign';
  return ownership.isMisnamed ? 'misnamed' : undefined;
}

/**
 * Returns the member or hash ring instance that blocks an automatic join retry, if any. `here` is the app's half of the
 * split ring, and `there` is the peer's half. `otherLabel` (from `OpenJoin`) is another cluster label under which our
 * own members may appear.
 *
 * A blocked retry keeps one of our members out of the ring, and no user is present to override the decision. So these
 * members and instances do not block it:
 * - Those that may be stale entries of our own ring.
 * - Those that both halves already have.
 * - Foreign ones in the app's half, if that half is the larger one. The ring already has them.
 */
export function vetoOfLateJoin(
  here: RingHalf,
  there: RingHalf,
  facts: JoinFacts,
  otherLabel?: string,
): Veto | undefined {
  const codeOf = (name: string, address: string | undefined, hasOwnName = false) => {
    const ownership = facts.ownershipOf(name, address);
    if (ownership.is !== 'foreign' || ownership.by !== 'label' || ownership.isMisnamed) return vetoOf(ownership);
    // Our own pods can also appear under another cluster label, in two cases. A rolling update may be changing our
    // label. Or our pods may have gossiped with another ring before they had fences, and that ring still mentions them.
    const mayBeOurs = hasOwnName || facts.isListed(address as string) || hexOf(ownership.label) === otherLabel;
    return mayBeOurs ? undefined : vetoOf(ownership);
  };
  const oursIn = ({ members }: RingHalf) => members.filter(({ name, address }) => codeOf(name, address) === undefined);
  const ours = [here, there].flatMap(oursIn);
  const ids = new Set(ours.flatMap(({ name }) => instanceIds(name)));
  const addresses = new Set<string | undefined>(ours.map(({ address }) => address));
  // admit.names describes member names, and instance IDs may look different. If the instances of our own members do not
  // match admit.names, do not use that setting to classify other instances.
  const namesFitInstances = ![here, there].some(({ instances }) =>
    instances?.some(({ id, ip }) => (ids.has(id) || addresses.has(ip)) && codeOf(id, ip) === 'misnamed'),
  );
  const vetoesIn = ({ members, instances = [] }: RingHalf): Veto[] => [
    ...members.flatMap(({ name, address }) => {
      const code = codeOf(name, address);
      return code === undefined ? [] : { code, name, address };
    }),
    ...instances.flatMap(({ id, ip, key }) => {
      const code = codeOf(id, ip, ids.has(id));
      return code === undefined || (code === 'misnamed' && !namesFitInstances)
        ? []
        : { code, name: id, address: ip, key };
    }),
  ];
  const ofApp = vetoesIn(here);
  const ofPeer = vetoesIn(there);
  const isAppInRing = oursIn(here).length > oursIn(there).length;
  // If the app is alone and joins the rest of the ring, ignore the foreign instances that the ring already has. An
  // instance stays in a hash ring until someone removes it, so these instances would block the join indefinitely.
  const isAppJoining = here.members.length === 1 && oursIn(there).length > 1;
  const brought = isAppJoining ? ofPeer.filter(({ key }) => key === undefined) : ofPeer;
  return firstNew(brought, ofApp) ?? (isAppInRing ? undefined : firstNew(ofApp, ofPeer));
}

function firstNew(brought: readonly Veto[], had: readonly Veto[]): Veto | undefined {
  const known = new Set(had.map((veto) => JSON.stringify(veto)));
  return brought.find((veto) => !known.has(JSON.stringify(veto)));
}
