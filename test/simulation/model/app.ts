/** An app: the demo's memberlist member, with a cluster label and the join behaviour of Loki, Tempo or serf. */

import type { Socket } from 'node:net';
import { EmbeddedMember, type PeerFailure } from '../../../src/commands/demo/member.ts';
import { LAN_TIMING } from '../../../src/commands/demo/settings.ts';
import type { TableEvent } from '../../../src/commands/demo/table.ts';
import { encodeLabelHeader, peekPacketLabel } from '../../../src/core/protocol/label.ts';
import type { Endpoint } from '../../../src/proxy/contract.ts';
import type { SimulatedProcess } from './process.ts';
import { GOSSIP_PORT, type Sandbox } from './sandbox.ts';

const JOIN_TRIES = 10;
const JOIN_BACKOFF_MS = 2_000;

export interface AppSettings {
  /** Empty for none. Like memberlist, the app discards traffic with any other label. */
  readonly label: string;
  /** Returns the addresses that its headless Service lists now. */
  resolvePeers(): readonly string[];
  /** Set if it repeats its join, as with `rejoin_interval`. */
  readonly rejoinIntervalMs?: number | undefined;
  onMemberEvent(event: TableEvent): void;
  onPeerFailure?(failure: PeerFailure): void;
}

/** Call it in `process`. */
export function startApp(
  name: string,
  settings: AppSettings,
  process: SimulatedProcess,
  sandbox: Sandbox,
): EmbeddedMember {
  const header = settings.label === '' ? Buffer.alloc(0) : encodeLabelHeader(Buffer.from(settings.label));
  const sendPacket = (to: Endpoint, packet: Uint8Array) => sandbox.sendGossip(to, Buffer.concat([header, packet]));
  const dial = (to: Endpoint): Socket => {
    const socket = sandbox.dialGossip(process, to);
    if (header.length > 0) socket.write(header);
    return socket;
  };
  const member = new EmbeddedMember(
    { name, advertise: { address: sandbox.address, port: GOSSIP_PORT }, timing: LAN_TIMING },
    { sendPacket, answerPacket: sendPacket, dial, async stop() {} },
    settings.onMemberEvent,
    settings.onPeerFailure,
  );
  sandbox.bind(GOSSIP_PORT, {
    process,
    receive(packet, from) {
      const body = withoutLabel(packet, settings.label);
      if (body !== undefined) member.receivePacket(body, from);
    },
  });
  sandbox.listen(GOSSIP_PORT, {
    process,
    accept(socket) {
      socket.once('end', () => socket.bytesRead === 0 && socket.destroy());
      // The network never splits a write, so the first chunk has the whole label.
      socket.once('data', (chunk: Buffer) => {
        const body = withoutLabel(chunk, settings.label);
        if (body === undefined) return void socket.destroy();
        member.receiveStream(socket);
        if (body.length > 0) socket.emit('data', body);
      });
    },
  });
  void keepJoining(member, settings, process);
  return member;
}

/** Undefined if the bytes have another label. */
function withoutLabel(bytes: Uint8Array, label: string): Uint8Array | undefined {
  const header = peekPacketLabel(bytes);
  if (!header.ok || String.fromCharCode(...header.value.label) !== label) return undefined;
  return bytes.subarray(header.value.bodyAt);
}

async function keepJoining(member: EmbeddedMember, settings: AppSettings, process: SimulatedProcess): Promise<void> {
  const join = async (): Promise<boolean> => {
    const peers = settings.resolvePeers().filter((address) => address !== member.endpoint.address);
    const outcomes = await Promise.allSettled(peers.map((address) => member.join({ address, port: GOSSIP_PORT })));
    return outcomes.some(({ status }) => status === 'fulfilled');
  };
  for (let tries = 1; !(await join()) && tries < JOIN_TRIES; tries++) await process.sleep(JOIN_BACKOFF_MS);
  if (settings.rejoinIntervalMs !== undefined) setInterval(join, settings.rejoinIntervalMs);
}
