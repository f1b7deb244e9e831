/**
 * Sets up the search for other rings' members (identity/neighbours.ts) for one fence. The search uses that fence's
 * network access and its view of the ring.
 */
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
  // Another ring can only have gossiped with the app while the app had no fence. So that ring is known to accept the
  // app's unmodified traffic, and the probes imitate that traffic.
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
