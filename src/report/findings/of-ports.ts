/** The findings about unfenced gossip ports in a ring's pods. */
import { groups } from '../../base/process/group-by.ts';
import type { GatewayState } from '../../control/telemetry/gateway-state.ts';
import { type Finding, found } from './finding.ts';
import { nameList } from './words.ts';

/** The most ports that are reported for one ring. */
const PORTS_MAX = 5;

export function unfencedPortFindings(ring: string, gateway: GatewayState | undefined): Finding[] {
  const ofRing = gateway?.unfencedPorts().filter((one) => one.ring === ring) ?? [];
  return groups(ofRing, ({ port, advice }) => `${port} ${advice}`)
    .slice(0, PORTS_MAX)
    .map((same) => {
      const [{ port, isWan, advice }] = same;
      const text = `Gossip port ${port} of ${nameList(same.map(({ pod }) => pod))} has no fence. ${advice}`;
      return found(isWan ? 'wan_port_unfenced' : 'second_port_unfenced', text, `${port} ${advice}`);
    });
}
