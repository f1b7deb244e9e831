/**
 * Passes the broadcasts that a member piggybacks on its response to the fence's UDP ping on to the app.
 *
 * memberlist sends each broadcast only a few times: four in a ring of up to nine members. A response counts as one of
 * those, whoever sent the ping. If the fences discarded the responses, a burst of their pings could use up a Serf query
 * or a refutation before any member had received it.
 */

import { isIPv6 } from 'node:net';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { Endpoint, FenceContext } from '../../proxy/contract.ts';
import { CachedPeer } from '../../proxy/judge.ts';
import type { Network } from '../../proxy/network.ts';
import { createPacketGate, passedPacket } from '../../proxy/packets.ts';
import { appAddressesFor } from './own-addresses.ts';

interface BroadcastRelayOptions {
  readonly mode: FenceConfig['mode'];
  readonly context: FenceContext;
  readonly network: Network;
  /** The address that the app advertises, if it is a local one. */
  localAppAddress(): string | undefined;
}

/** Returns a function that sends `member`'s response to the app, if the fence allows it. The function never throws. */
export function createBroadcastRelay({
  mode,
  context,
  network,
  localAppAddress,
}: BroadcastRelayOptions): (member: Endpoint, response: Uint8Array) => void {
  const gate = createPacketGate(context, 'inbound', 'native', { isGossip: false });

  const filter = ({ address, port }: Endpoint, response: Uint8Array): Uint8Array | undefined => {
    // In a pod, the nftables rules have already sent every datagram from the gossip port through the fence.
    if (mode.kind === 'transparent' && mode.host === undefined && port === mode.port) return response;
    const isAllowed = gate.pass(response, 0, response.length, new CachedPeer(address, port), context.now());
    return isAllowed ? passedPacket(gate) : undefined;
  };

  const appEndpoints = (member: Endpoint): readonly Endpoint[] => {
    if (mode.kind === 'listen') return [mode.app];
    const advertised = localAppAddress();
    const addresses = advertised === undefined ? appAddressesFor(member.address, network) : [advertised];
    return addresses.map((address) => ({ address, port: mode.port }));
  };

  const send = (packet: Uint8Array, { address, port }: Endpoint): void => {
    const socket = network.datagrams(isIPv6(address) ? 6 : 4);
    socket.on('error', () => {});
    socket.send(packet, port, address, () => socket.close());
  };

  return (member, response) => {
    const packet = filter(member, response);
    if (packet === undefined) return;
    try {
      for (const app of appEndpoints(member)) send(packet, app);
    } catch {
      // The app's network namespace has disappeared, or no socket is available. This is like any other lost datagram.
    }
  };
}
