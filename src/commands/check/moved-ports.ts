/** Finds the members that gossip on another port than the one that a gateway would fence. No I/O. */

import { groups } from '../../base/process/group-by.ts';
import type { MovedPort } from '../../control/telemetry/gateway-state.ts';
import { hasSidecar } from '../../modes/gateway/plan.ts';
import { movedPortOf } from '../../modes/gateway/ports/moved-port.ts';
import { movedPortText } from '../../report/findings/moved-port.ts';
import type { CheckedCluster, Reader } from './cluster.ts';
import { gossipEndpointsOf } from './endpoints.ts';
import { someOf } from './some-of.ts';

/** Returns one message for each pair of ports. `readers` are the pods of one ring. */
export function movedPortTexts(readers: readonly Reader[], cluster: CheckedCluster): readonly string[] {
  const all = readers.flatMap((reader) => {
    const moved = findMovedPort(reader, cluster);
    return moved === undefined ? [] : { name: reader.pod.name, moved };
  });
  return groups(all, ({ moved }) => `${moved.expected} ${moved.annotation}`).map((same) =>
    movedPortText(someOf(same.map(({ name }) => name)), same[0].moved),
  );
}

function findMovedPort(reader: Reader, { peers }: CheckedCluster): MovedPort | undefined {
  const { pod, port: expected } = reader;
  // A sidecar has its own port setting, which the check cannot see. Port 0 means that the pod declares no gossip port.
  if (hasSidecar(pod) || expected === 0) return undefined;
  const selves = [...reader.selves.values()];
  // After a restart, the member list may still contain an earlier entry with another port.
  const isAsExpected = gossipEndpointsOf(reader).some(({ address, port }) =>
    selves.some((self) => self.address === address && self.port === port),
  );
  const self = selves.find(({ address }) => pod.addresses.includes(address));
  if (isAsExpected || self === undefined) return undefined;
  const rings = peers
    .candidatesAt({ address: self.address, port: expected })
    .filter((peer) => peer.pod.uid === pod.uid);
  return rings.some(({ port }) => port === self.port) ? undefined : movedPortOf(expected, self.port, rings);
}
