/** Connects the search for other rings' members (identity/neighbours.ts) to one fence's network and gossip view. */
import { Neighbours } from '../identity/neighbours.ts';
import { pingAs } from '../probe/ping.ts';
import { pushPull } from '../probe/push-pull.ts';
import type { FenceAdoption } from './adoption.ts';
import { unfencedConnection } from './app-connection.ts';
import type { FenceParts } from './parts.ts';

/** Returns undefined outside of a gateway, and while inspection is off. */
export function composeNeighbours(fence: FenceParts, { own }: FenceAdoption): Neighbours | undefined {
  const { pods, podHasAddress: hasAddress, clock } = fence.env;
  const { gossip } = fence.inspection;
  const { now, admission } = fence.context;
  const { port } = own;
  if (pods === undefined || hasAddress === undefined || gossip === undefined) return undefined;
  // Another ring can only have met the app while the app had no fence. So its members are probed with what the app
  // would send without a fence, which they are known to accept.
  const bare = () => unfencedConnection(fence, fence.app.transport() ?? 'native');
  return new Neighbours({
    ring: fence.config.cluster,
    port,
    pods,
    hasAddress,
    clock,
    members: () => gossip.members(now()),
    instances: () => gossip.instances(now()).instances,
    mayBeOurs: (address, sinceMs = Number.POSITIVE_INFINITY) =>
      admission().admits(address) || own.has(address) || fence.proofs.ownLabelMs(address) > sinceMs,
    respondsToName: async (member) => (await pingAs(bare(), member)).outcome === 'answered',
    tableAt: (address) => pushPull({ ...bare(), readsInstances: true }, { address, port }, []),
    onForeignMemberSeen({ name, address }) {
      gossip.lastMet = { name, address, atMs: now() };
    },
    hasSeenForeignMember: () => gossip.lastMet !== undefined,
  });
}
