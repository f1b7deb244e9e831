/** Derives the allowlist's inputs that come from the member table. */
import { createIdentity, type IdentityRules } from '../policy/admission.ts';
import { tupleKey } from './gossip.ts';
import type { Members } from './members.ts';
import type { MergeWatch } from './merge/alarms.ts';
import type { ForeignTable } from './merge/foreign-table.ts';

/** Two sorted lists of addresses, which the fence derives from gossip and passes to the allowlist. */
export interface AddressRules {
  /** Addresses that have at least one alive member, and where every alive member's name violates `admit.names`. */
  readonly misnamed: readonly string[];
  /**
   * Addresses with several members: either two alive members of ours, or one of ours and a foreign member that sends
   * from another port.
   */
  readonly shared: readonly string[];
}

export const NO_ADDRESS_RULES: AddressRules = { misnamed: [], shared: [] };

/** Computing the rules iterates over all members, so they are cached for this long even if a member changes. */
const CHANGED_AGE_MS = 1_000;

/**
 * How long the address rules are cached if no member changes. The cache must expire even then. A member can become
 * foreign because another ring's cluster label arrives from its address, and that does not change its entry in the
 * member table.
 */
const AGE_MS = 10_000;

/** The returned function gives the same object until the rules change. */
export function trackAddressRules(
  members: Members,
  foreign: ForeignTable,
  merge: MergeWatch,
  identity: () => IdentityRules,
): (nowMs: number) => AddressRules {
  let rules = NO_ADDRESS_RULES;
  let madeMs = Number.NEGATIVE_INFINITY;
  let madeAt = '';
  return (nowMs) => {
    if (nowMs - madeMs < CHANGED_AGE_MS) return rules;
    const at = `${members.changes} ${merge.changes}`;
    if (at === madeAt && nowMs - madeMs < AGE_MS) return rules;
    madeAt = at;
    madeMs = nowMs;
    const isForeign = (key: string): boolean => merge.foreignLabel(key, nowMs) !== undefined;
    const { outsideName } = createIdentity({ cidrs: [], names: identity().names });
    const made = { misnamed: misnamed(members, outsideName), shared: shared(members, foreign, isForeign) };
    if (JSON.stringify(made) !== JSON.stringify(rules)) rules = made;
    return rules;
  };
}

function misnamed(members: Members, outsideName: (name: string) => boolean): string[] {
  const named = new Map<string, boolean>();
  for (const { name, address } of members.aliveOrSuspect()) {
    named.set(address, named.get(address) === true || !outsideName(name));
  }
  return [...named].flatMap(([address, right]) => (right ? [] : [address])).sort();
}

/**
 * Returns the addresses that several members share. Two names at the same address and port count as one member, because
 * either the member was renamed or another member of ours took over the address.
 */
function shared(members: Members, foreign: ForeignTable, isForeign: (key: string) => boolean): string[] {
  const own = new Map<string, Set<number>>();
  const foreignPorts = new Map<string, Set<number>>();
  for (const [key, sighting] of foreign.entries()) {
    if (sighting.spokeMs > 0 && isForeign(key)) add(foreignPorts, sighting);
  }
  for (const member of members.aliveOrSuspect()) {
    if (foreign.size === 0 || !isForeign(tupleKey(member))) add(own, member);
  }
  const isShared = ([address, ports]: [string, ReadonlySet<number>]): boolean => {
    const others = foreignPorts.get(address);
    return ports.size > 1 || (others !== undefined && ![...ports].some((port) => others.has(port)));
  };
  return [...own]
    .filter(isShared)
    .map(([address]) => address)
    .sort();
}

function add(ports: Map<string, Set<number>>, { address, port }: { readonly address: string; readonly port: number }) {
  ports.getOrInsert(address, new Set()).add(port);
}
