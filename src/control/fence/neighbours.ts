/** Connects `Neighbours` (identity/neighbours.ts) to one fence. */
import { Neighbours } from '../identity/neighbours.ts';
import { pingAs } from '../probe/ping.ts';
import { pushPull } from '../probe/push-pull.ts';
import type { FenceAdoption } from './adoption.ts';
import { type ConnectionParts, unfencedConnection } from './app-connection.ts';
import type { FenceParts } from './parts.ts';

type Parts = ConnectionParts & Pick<FenceParts, 'proofs' | 'inspection' | 'app'>;

/** Returns undefined outside a gateway, or if inspection is off. */
export function composeNeighbours(parts: Parts, { own }: FenceAdoption): Neighbours | undefined {
  const { pods, podHasAddress: hasAddress, clock } = parts.env;
  const { gossip } = parts.inspection;
  const { now, admission } = parts.context;
  if (pods === undefined || hasAddress === undefined || gossip === undefined) return undefined;
  // If another ring has gossiped with the app, it did so while the app had no fence. That ring therefore accepts
  // traffic in the form that the app itself sends. So send the pings and push/pulls below in that form too.
  const bare = () => unfencedConnection(parts, parts.app.transport() ?? 'native');
  return new Neighbours({
    ring: parts.settings.current.cluster,
    port: own.port,
    pods,
    hasAddress,
    clock,
    members: () => gossip.members(now()),
    instances: () => gossip.instances(now()).instances,
    mayBeOurs: (address, sinceMs = Number.POSITIVE_INFINITY) =>
      admission().admits(address) || own.has(address) || parts.proofs.ownLabelMs(address) > sinceMs,
    respondsToName: async (member) => (await pingAs(bare(), member)).outcome === 'answered',
    tableAt: (address, port) => pushPull({ ...bare(), readsInstances: true }, { address, port }, []),
    onForeignMemberSeen({ name, address }) {
      gossip.lastMet = { name, address, atMs: now() };
    },
    hasSeenForeignMember: () => gossip.lastMet !== undefined,
  });
}
