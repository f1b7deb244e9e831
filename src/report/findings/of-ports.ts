/** The findings about unfenced gossip ports in a ring's pods. */

import { groups } from '../../base/process/group-by.ts';
import type { UnfencedPort } from '../../control/telemetry/gateway-state.ts';
import { type Finding, found } from './finding.ts';
import type { RingReading } from './reading.ts';
import { nameList } from './words.ts';

const PORTS_MAX = 5;

export function unfencedPortFindings(ports: readonly UnfencedPort[]): Finding[] {
  return groups(ports, ({ port, advice }) => `${port} ${advice}`)
    .slice(0, PORTS_MAX)
    .map((same) => {
      const [{ port, isWan, advice }] = same;
      const text = `Gossip port ${port} of ${nameList(same.map(({ pod }) => pod))} has no fence. ${advice}`;
      return found(isWan ? 'wan_port_unfenced' : 'second_port_unfenced', text, `${port} ${advice}`);
    });
}

/** Reports the local pods whose app gossips on another port than their fence's. */
export function movedPortFinding({ cluster: ring, lowest, otherPorts }: RingReading): Finding | undefined {
  const all = otherPorts().flatMap(({ pod, moved }) => (moved === undefined ? [] : { pod, moved }));
  const [same] = groups(all, ({ moved }) => `${moved.expected} ${moved.annotation}`);
  if (same === undefined) return undefined;
  const pods = same.map(({ pod }) => pod).sort();
  return found('gossip_port_differs', { ring, pods, ...same[0].moved, isFiltering: lowest.stage !== 'observe' });
}

export function idleFinding({ cluster: ring, lowest, otherPorts }: RingReading): Finding {
  const undeclared = [...new Set(otherPorts().flatMap((one) => one.undeclared))].slice(0, PORTS_MAX);
  return found('idle', { ring, port: lowest.port, othersGossip: lowest.knowsGossipingFence, undeclared });
}
