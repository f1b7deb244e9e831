/**
 * May two halves of a ring meet? A join spreads everything that either half knows to the other, so one foreigner in either would make it a merge. Both the
 * late join and `ringfence rejoin` obey `vetoOf`. The command demands proof besides (rejoin-decision.ts). Pure.
 */

import { hostOf, instanceIds, type Tuple, tupleOf } from '../../core/gossip/gossip.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { NODE_STATE } from '../../core/protocol/messages.ts';
import type { Standing, StandingOf } from '../adoption/readiness/standing.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';

export type Table = Extract<PushPullAnswer, { outcome: 'table' }>;

/** What a member's answer to a push/pull says of its half. */
export interface Half {
  /** Those that are alive or suspect. Dead and left ones are not taken over in a join. */
  readonly members: readonly Tuple[];
  /** The instances in dskit's rings that have not left. Undefined if some could not be read. */
  readonly instances: readonly HalfInstance[] | undefined;
}

export interface HalfInstance {
  readonly key: string;
  readonly id: string;
  /** Undefined where the instance has a host name. */
  readonly ip: string | undefined;
}

export function halfOf({ rows, instances }: Pick<Table, 'rows' | 'instances'>): Half {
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
  readonly standingOf: StandingOf;
  /** Whether a source lists the address now. */
  isListed(address: string): boolean;
  /** Whether a member of this ring may have the address. That does not prove who has it. */
  isAdmitted(address: string): boolean;
}

/** The member or instance that stands against a join. Its texts are not escaped. */
export interface Veto {
  /** `foreign`: it is proven to be another ring's. `misnamed`: it breaks admit.names. `not_admitted`: it is alive at an address that no rule names. */
  readonly code: 'foreign' | 'misnamed' | 'not_admitted';
  readonly name: string;
  readonly address: string | undefined;
  /** The KV key of an instance's ring; undefined for a member. */
  readonly key?: string;
}

export function vetoOf(standing: Standing): 'foreign' | 'misnamed' | undefined {
  if (standing.is === 'foreign') return 'foreign';
  return standing.isMisnamed ? 'misnamed' : undefined;
}

/**
 * The veto against a late join. Nobody is there to overrule it, and it keeps a member of ours out. So it passes over whatever may be a stale entry of our own,
 * and over what the ring has already. `here` is the app's half. `otherLabel` is as in OpenJoin.
 */
export function vetoOfLateJoin(here: Half, there: Half, facts: JoinFacts, otherLabel?: string): Veto | undefined {
  const codeOf = (name: string, address: string | undefined, hasOwnName = false) => {
    const standing = facts.standingOf(name, address);
    if (standing.is !== 'foreign' || standing.by !== 'label' || standing.isMisnamed) return vetoOf(standing);
    // Our own pods are named under another label too: during an update that changes it, and by a ring that they met before they had fences.
    const mayBeOurs = hasOwnName || facts.isListed(address as string) || hexOf(standing.label) === otherLabel;
    return mayBeOurs ? undefined : vetoOf(standing);
  };
  const oursIn = ({ members }: Half) => members.filter(({ name, address }) => codeOf(name, address) === undefined);
  const ours = [here, there].flatMap(oursIn);
  const ids = new Set(ours.flatMap(({ name }) => instanceIds(name)));
  const addresses = new Set<string | undefined>(ours.map(({ address }) => address));
  // admit.names is written for members. Where their own instances do not match it, it says nothing of the others.
  const namesFitInstances = ![here, there].some(({ instances }) =>
    instances?.some(({ id, ip }) => (ids.has(id) || addresses.has(ip)) && codeOf(id, ip) === 'misnamed'),
  );
  const vetoesIn = ({ members, instances = [] }: Half): Veto[] => [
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
  const [ofApp, ofPeer] = [vetoesIn(here), vetoesIn(there)];
  const isAppInRing = oursIn(here).length > oursIn(there).length;
  // An instance stays until somebody forgets it, so the ring's would keep a lone app out for good.
  const isAppJoining = here.members.length === 1 && oursIn(there).length > 1;
  const brought = isAppJoining ? ofPeer.filter(({ key }) => key === undefined) : ofPeer;
  return firstNew(brought, ofApp) ?? (isAppInRing ? undefined : firstNew(ofApp, ofPeer));
}

function firstNew(brought: readonly Veto[], had: readonly Veto[]): Veto | undefined {
  const known = new Set(had.map((veto) => JSON.stringify(veto)));
  return brought.find((veto) => !known.has(JSON.stringify(veto)));
}
