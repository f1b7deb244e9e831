/** The handover of a ring of sidecars or hosts, where no leader collects the facts of all fences. */

import { isForeignMember } from '../../control/adoption/readiness/ownership.ts';
import type { BriefHandoverFacts, ProcessFacts } from '../../control/api/overview.ts';
import type { LabelHandover } from '../../control/api/summaries.ts';
import { withIdlePods } from '../../control/fence/evidence.ts';
import { type FenceState, wantedLabelOf } from '../../control/fence/state.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { compareText } from '../findings/words.ts';
import { decideHandover } from './decide.ts';
import { memberFactsOf } from './facts.ts';

/** Returns what one process knows about a ring. */
export function processFactsOf(fences: readonly FenceState[]): ProcessFacts {
  const localNames = new Set(fences.flatMap(({ inspection }) => inspection.gossip?.app() ?? []));
  const others = new Map<string, ProcessFacts['others'][number]>();
  for (const row of fences.flatMap(({ adoption }) => withIdlePods(adoption.evidence.situation()))) {
    const isExpected = (isAliveOrSuspect(row) || row.listed) && !isForeignMember(row);
    if (!isExpected || (row.name !== undefined && localNames.has(row.name))) continue;
    const name = isAliveOrSuspect(row) && row.name !== undefined ? escapeText(row.name) : undefined;
    others.set(`${name} ${row.address}`, { name, address: row.address });
  }
  return {
    members: fences.map((fence) => memberFactsOf(fence, fence.inspection.gossip?.app())),
    others: [...others.values()].sort((a, b) => compareText(a.address, b.address)),
    adoptsLabel: fences.every((fence) => wantedLabelOf(fence) !== undefined),
  };
}

/** `peers` has the facts of the other processes that responded, by address. */
export function handoverWithoutLeader(
  ring: { readonly id: string; readonly verdict: { readonly kind: string } },
  local: ProcessFacts,
  peers: ReadonlyMap<string, BriefHandoverFacts> = new Map(),
): LabelHandover {
  const all = [local, ...peers.values()];
  // An idle pod has no name in gossip, and the fences of all sidecars have the same name.
  const remote = [...peers].flatMap(([address, { members }]) =>
    members.map((member) => (member.isIdle ? { ...member, name: address } : member)),
  );
  const unreported = local.others.filter(({ name, address }) => {
    const reported = peers.get(address)?.members ?? [];
    return !reported.some((member) => name === undefined || member.name === name);
  });
  return decideHandover({
    ring: ring.id,
    verdict: ring.verdict.kind,
    members: [...local.members, ...remote],
    unreported: unreported.map(({ name, address }) => name ?? address),
    adoptsLabel: all.every(({ adoptsLabel }) => adoptsLabel) ? 'at_observe' : 'never',
    // Two rings that can reach each other never have the same addresses. Any one sidecar's result will do.
    seed: [...local.members.map(({ name }) => name), ...local.others.map(({ address }) => address)].join(),
    podLabels: [],
    othersWith: () => [],
  });
}
