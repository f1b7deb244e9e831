/**
 * Decides whether two halves of a ring may be joined. A join spreads everything that either half knows to the other, so
 * a single foreign member in either would cause a merge. Both the automatic join retry and `ringfence rejoin` use
 * `vetoOf`. The command also requires positive proof (rejoin-decision.ts). No I/O.
 */

import { hostOf, instanceIds, type Tuple, tupleOf } from '../../core/gossip/gossip.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { NODE_STATE } from '../../core/protocol/messages.ts';
import type { Ownership, OwnershipOf } from '../adoption/readiness/ownership.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';

export type Table = Extract<PushPullAnswer, { outcome: 'table' }>;

/** One half of a ring, according to a member's response to a push/pull. */
export interface RingHalf {
  /** The members that are alive or suspect. A join does not import members that are dead or have left. */
  readonly members: readonly Tuple[];
  /** The hash ring instances that have not left. Undefined if some could not be read. */
  readonly instances: readonly HalfInstance[] | undefined;
}

export interface HalfInstance {
  readonly key: string;
  readonly id: string;
  /** Undefined if the instance has a host name. */
  readonly ip: string | undefined;
}

export function halfOf({ rows, instances }: Pick<Table, 'rows' | 'instances'>): RingHalf {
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
  /** Whether a source lists the address now. */
  isListed(address: string): boolean;
  /** Whether the address is on the allowlist or is our own app's. That does not prove who has the address now. */
  isAdmitted(address: string): boolean;
}

/** The member or instance that blocks a join. Its strings are not escaped. */
export interface Veto {
  /**
   * `foreign`: it is proven to belong to another ring. `misnamed`: it does not match admit.names. `not_admitted`: it is
   * alive at an address that is not on the allowlist.
   */
  readonly code: 'foreign' | 'misnamed' | 'not_admitted';
  readonly name: string;
  readonly address: string | undefined;
  /** The KV key of an instance's hash ring. Undefined for a member. */
  readonly key?: string;
}

export function vetoOf(standing: Ownership): 'foreign' | 'misnamed' | undefined {
  if (standing.is === 'foreign') return 'foreign';
  return standing.isMisnamed ? 'misnamed' : undefined;
}

/**
 * Returns the member or instance that blocks an automatic join retry, if any. `here` is the app's half of the ring,
 * `there` is the peer's, and `otherLabel` is `OpenJoin.otherLabel`. A veto keeps one of our members out of the ring,
 * and no user is present to override it, so this function is lenient. It ignores an entry that may be a stale one of
 * our own, and an entry that both halves already have. It also ignores foreign entries in the app's half if that half
 * is the larger one, because the ring then has them already.
 */
export function vetoOfLateJoin(
  here: RingHalf,
  there: RingHalf,
  facts: JoinFacts,
  otherLabel?: string,
): Veto | undefined {
  const codeOf = (name: string, address: string | undefined, hasOwnName = false) => {
    const standing = facts.ownershipOf(name, address);
    if (standing.is !== 'foreign' || standing.by !== 'label' || standing.isMisnamed) return vetoOf(standing);
    // Our own pods can also appear under another label, in two cases. One is a rolling update that changes the label.
    // The other is the gossip of a ring that our pods met before they had fences.
    const mayBeOurs = hasOwnName || facts.isListed(address as string) || hexOf(standing.label) === otherLabel;
    return mayBeOurs ? undefined : vetoOf(standing);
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
  // If an app that is alone joins the rest of the ring, foreign instances in that ring are ignored. An instance stays
  // in a hash ring until someone forgets it, so they would block the app from joining indefinitely.
  const isAppJoining = here.members.length === 1 && oursIn(there).length > 1;
  const brought = isAppJoining ? ofPeer.filter(({ key }) => key === undefined) : ofPeer;
  return firstNew(brought, ofApp) ?? (isAppInRing ? undefined : firstNew(ofApp, ofPeer));
}

function firstNew(brought: readonly Veto[], had: readonly Veto[]): Veto | undefined {
  const known = new Set(had.map((veto) => JSON.stringify(veto)));
  return brought.find((veto) => !known.has(JSON.stringify(veto)));
}
