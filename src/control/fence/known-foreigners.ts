/** Recognises a member or a dskit instance of another ring by its name and address together, because either may be ours too. */
import { instanceIds } from '../../core/gossip/gossip.ts';
import { isLiving } from '../../core/gossip/members.ts';
import { isOtherPod } from '../../core/gossip/merge/quarantine.ts';
import type { GossipView } from '../../core/gossip/view.ts';

/** `label` is undefined for a pod of another ring, which only the gateway can name. */
export type KnownForeigner = (name: string, address: string) => { readonly label: Uint8Array | undefined } | undefined;

/** Walks the tables once, and answers as of `nowMs`. */
export function knownForeigners(gossip: GossipView, nowMs: number): KnownForeigner {
  const { pods } = gossip.quarantineRules(nowMs);
  const members = gossip.members(nowMs);
  const ours = new Set(members.filter((one) => isLiving(one) && !one.foreignLabel).map(({ address }) => address));
  // Another cluster's gossip may name members of ours, which the fence does not know yet during the warm-up.
  const sighted = gossip.warmingUp(nowMs) ? [] : gossip.foreignTuples(nowMs).filter(({ own }) => !own);
  const labels = new Map<string, Uint8Array>();
  const proven = members.flatMap(({ name, address, foreignLabel: label }) => (label ? { name, address, label } : []));
  for (const { name, address, label } of [...sighted, ...proven]) {
    if (ours.has(address)) continue;
    for (const id of instanceIds(name)) labels.set(`${address} ${id}`, label);
  }
  return (name, address) => {
    const label = labels.get(`${address} ${name}`);
    return label !== undefined || (pods !== undefined && isOtherPod(pods, name, address)) ? { label } : undefined;
  };
}
