/**
 * `played-peers.ts RING`: plays the other members of a real member's ring, because hundreds of real ones would overload a small machine. RING is a
 * PlayedRing in JSON. The members answer like members behind fences at `accept`, and one after the other pings the real member. Prints "up" once it listens.
 */

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { connect, createServer, type Socket } from 'node:net';
import { addressBytes } from '../src/commands/demo/settings.ts';
import { encodeKvPair, type KvPair } from '../src/core/protocol/dskit-ring.ts';
import { encodeMessage, encodePushPull, type Message, NODE_STATE } from '../src/core/protocol/messages.ts';
import { decodePacket } from '../src/core/protocol/packet.ts';
import { finish } from '../src/core/protocol/work.ts';
import { ringDesc } from '../test/core/gossip/ring-desc-fixture.ts';
import { encodeKvRun } from '../test/core/protocol/wire-kit.ts';
import { DIGEST_BYTES, dskitFraming, LABEL, LABEL_HEADER } from './payloads.ts';

export interface PlayedRing {
  readonly app: 'serf' | 'dskit';
  readonly appAddress: string;
  readonly addresses: readonly string[];
}

const PORT = 7946;
const ADMIN_PORT = 9746;
const NO_BYTES = new Uint8Array(0);
/** The protocol versions that a member announces, and how often it pings. */
const APPS = {
  serf: { Vsn: Uint8Array.of(1, 5, 2, 2, 5, 4), pingMs: 1_000 },
  dskit: { Vsn: Uint8Array.of(1, 5, 2, 0, 0, 0), pingMs: 5_000 },
} as const;
/** A ring of 20 with a heartbeat every 5 s changes this often. Larger rings change no faster here, so that only their size differs. */
const HEARTBEAT_MS = 250;
const DSKIT_PACKET = 1;

const { app, appAddress, addresses } = JSON.parse(process.argv[2] ?? '') as PlayedRing;
const { Vsn, pingMs } = APPS[app];
const nameAt = (address = ''): string => `member-${address}`;
const ignore = (): void => {};

function hashRingOf(members: readonly string[]): KvPair {
  const timestamp = Math.floor(Date.now() / 1_000);
  const desc = ringDesc(
    members.map((address) => ({ id: nameAt(address), address: `${address}:9095`, zone: '', timestamp })),
  );
  return { key: 'ring', codec: 'ringDesc', value: desc, deleted: false, updateTimeMs: 0 };
}

const table = encodePushPull({
  join: false,
  nodes: addresses.map((address) => ({
    ...{ Name: nameAt(address), Addr: addressBytes(address), Port: PORT },
    ...{ Meta: NO_BYTES, Incarnation: 1, State: NODE_STATE.alive, Vsn },
  })),
  userState: app === 'dskit' ? encodeKvRun([hashRingOf(addresses)]) : NO_BYTES,
});

const isLabelled = (bytes: Buffer): boolean => bytes[0] === LABEL_HEADER[0];

function ackFor(bytes: Buffer): Uint8Array | undefined {
  const { messages } = decodePacket(isLabelled(bytes) ? bytes.subarray(LABEL_HEADER.length) : bytes);
  const ping = messages.find((message) => message.type === 'ping');
  return ping && encodeMessage({ type: 'ackResp', SeqNo: ping.SeqNo, Payload: NO_BYTES });
}

const sockets = new Map(addresses.map((address) => [address, createSocket('udp4').bind(PORT, address)]));
for (const socket of sockets.values()) {
  socket.on('message', (packet, from) => {
    const ack = ackFor(packet);
    if (ack !== undefined) socket.send(ack, from.port, from.address);
  });
}

function send(from: string, packet: Uint8Array): void {
  if (app === 'serf') sockets.get(from)?.send(packet, PORT, appAddress);
  else {
    const socket = connect({ host: appAddress, port: PORT, localAddress: from }).on('error', ignore).resume();
    socket.end(dskitFraming(`${from}:${PORT}`).connection(Buffer.from(packet)));
  }
}

function inTurn(everyMs: number, messageOf: (address: string, turn: number) => Message): void {
  let turn = 0;
  setInterval(() => {
    const address = addresses[++turn % addresses.length] as string;
    send(address, encodeMessage(messageOf(address, turn)));
  }, everyMs);
}

inTurn(pingMs, (address, SeqNo) => ({
  ...{ type: 'ping', SeqNo, Node: nameAt(appAddress) },
  ...{ SourceAddr: addressBytes(address), SourcePort: PORT, SourceNode: nameAt(address) },
}));
if (app === 'dskit')
  inTurn(HEARTBEAT_MS, (address) => ({ type: 'user', data: finish(encodeKvPair(hashRingOf([address]))) }));

function serve(socket: Socket): void {
  const { localAddress = '' } = socket;
  let bytes = Buffer.alloc(0);
  const isPacket = (): boolean => app === 'dskit' && bytes[0] === DSKIT_PACKET;
  socket.on('error', ignore).on('data', (chunk: Buffer) => {
    if (socket.writableEnded) return;
    bytes = Buffer.concat([bytes, chunk]);
    const request = bytes.subarray(app === 'dskit' ? 1 : 0);
    if (!isPacket() && request.length > 0) socket.end(ackFor(request) ?? table);
  });
  socket.on('end', () => {
    if (!isPacket()) return;
    const packet = bytes.subarray(2 + (bytes[1] ?? 0), -DIGEST_BYTES);
    // A member of a real ring gets as many broadcasts as it sends.
    send(localAddress, ackFor(packet) ?? packet);
  });
}

const fence = { cluster: LABEL, label: Buffer.from(LABEL).toString('hex'), stage: 'accept', starting: false };
createHttpServer(({ socket }, response) =>
  response.end(JSON.stringify({ fences: [{ ...fence, member: nameAt(socket.localAddress) }] })),
).listen(ADMIN_PORT, '0.0.0.0');
await once(createServer(serve).listen(PORT, '0.0.0.0'), 'listening');
process.stdout.write('up\n');
