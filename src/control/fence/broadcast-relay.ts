/**
 * Passes the broadcasts that a member piggybacks on its response to the fence's UDP ping on to the app.
 *
 * memberlist sends each broadcast only a few times: four in a ring of up to nine members. A response counts as one of
 * those, whoever sent the ping. If the fences discarded the responses, a burst of their pings could use up a Serf query
 * or a refutation before any member had received it.
 */

import { isIPv6 } from 'node:net';
import { STAMP_FRESH_MS } from '../../core/gossip/peers.ts';
import { isLabelProofAt } from '../../core/policy/admission.ts';
import { peekPacketLabel } from '../../core/protocol/label.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { Endpoint, FenceContext } from '../../proxy/contract.ts';
import { CachedPeer, labelStateAt } from '../../proxy/judge.ts';
import type { LabelProofs } from '../../proxy/label-proofs.ts';
import type { Network } from '../../proxy/network.ts';
import { createPacketGate, passedPacket } from '../../proxy/packets.ts';
import type { ProbeTarget } from '../probe/prober.ts';
import { appAddressesFor } from './own-addresses.ts';

/**
 * If the fence has already stripped a response's label, the response counts as labelled if its sender used the cluster
 * label within this time. The peer table lags by up to STAMP_FRESH_MS, and the main thread may be busy.
 */
export const LABEL_AGE_MAX_MS = 5 * STAMP_FRESH_MS;

interface BroadcastRelayOptions {
  readonly mode: FenceConfig['mode'];
  readonly context: FenceContext;
  readonly network: Network;
  readonly proofs: Pick<LabelProofs, 'ownLabelMs'>;
  /** The address that the app advertises, if it is a local one. */
  localAppAddress(): string | undefined;
}

/** Returns a function that sends `member`'s response to the app, if the fence allows it. The function never throws. */
export function createBroadcastRelay({
  mode,
  context,
  network,
  proofs,
  localAppAddress,
}: BroadcastRelayOptions): (member: ProbeTarget, response: Uint8Array) => void {
  const gate = createPacketGate(context, 'inbound', 'native', { isGossip: false });

  // In a pod, the nftables rules have already sent every datagram from the gossip port through the fence.
  const isFiltered = ({ port }: Endpoint): boolean =>
    mode.kind === 'transparent' && mode.host === undefined && port === mode.port;

  const hasLabelProof = (member: Endpoint, response: Uint8Array): boolean => {
    if (isFiltered(member)) return context.now() - proofs.ownLabelMs(member.address) <= LABEL_AGE_MAX_MS;
    const peeked = peekPacketLabel(response);
    const hasOwnLabel = peeked.ok && labelStateAt(context, 'inbound', peeked.value.label) === 'own';
    return hasOwnLabel && isLabelProofAt(context.snapshot().settings, context.admission(), member.address);
  };

  const filter = (member: ProbeTarget, response: Uint8Array): Uint8Array | undefined => {
    // A foreign member may respond to a ping without a name. Below `enforce`, the fence could allow that response, and
    // its own ping would then have merged the rings.
    if (member.name === undefined && !hasLabelProof(member, response)) return undefined;
    if (isFiltered(member)) return response;
    const peer = new CachedPeer(member.address, member.port);
    const isAllowed = gate.pass(response, 0, response.length, peer, context.now());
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
