/** A pod's network in memory, with mock members and mock admin APIs. It opens no real socket. */

import type { Socket as DatagramSocket } from 'node:dgram';
import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { ANSWER_SIGNATURE_HEADER, signAnswer } from '../../../src/control/probe/answer-signature.ts';
import type { AnsweredFence } from '../../../src/control/probe/fleet.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { encodeLabelHeader, peekPacketLabel } from '../../../src/core/protocol/label.ts';
import {
  decodeMessage,
  encodeMessage,
  encodePushPull,
  type PushPullNode,
} from '../../../src/core/protocol/messages.ts';
import { createStreamReader } from '../../../src/core/protocol/stream-message.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import type { Endpoint } from '../../../src/proxy/contract.ts';
import type { Network } from '../../../src/proxy/network.ts';
import { row } from '../../core/gossip/frames.ts';

export const APP_ADDRESS = '10.0.0.100';
export const ADMIN_PORT = 9746;
export const GOSSIP_PORT = 7946;
export const WRITE_TOKEN = 'the-token-of-the-ring';

const NO_BYTES = new Uint8Array(0);
const STREAM_LIMITS = { nodes: 100, userBytes: 0, expandedBytes: 0 };

/** An address in the form that a fence's peer table takes. */
export const bytesOf = (address: string): Uint8Array => parseAddress(address) as Uint8Array;

export const hex = (text: string): string => Buffer.from(text).toString('hex');

/** A memberlist member, as seen from outside its pod. Like memberlist, it ignores other labels and other names. */
export class MockMember {
  readonly name: string;
  readonly address: string;
  /** The cluster labels that it accepts. The empty string stands for gossip without a label. */
  labels: readonly string[];
  /** Its member table, starting with itself. */
  readonly rows: PushPullNode[];
  /** What it has received, such as `ping b-1` or `push/pull b-1,b-2`, including what it has ignored. */
  readonly received: string[] = [];

  constructor(name: string, address: string, labels: readonly string[]) {
    this.name = name;
    this.address = address;
    this.labels = labels;
    this.rows = [row(name, 'alive', address)];
  }

  names(): string[] {
    return this.rows.map(({ Name }) => Name).sort();
  }

  /** Adds the others to its member table. */
  meet(...others: readonly MockMember[]): void {
    this.#merge(others.map(({ name, address }) => row(name, 'alive', address)));
  }

  /** Returns the response without a label header, or undefined if the member ignores the frame. */
  respond(frame: Uint8Array): Uint8Array | undefined {
    const { label, body } = splitLabel(frame);
    const isAccepted = this.labels.includes(label);
    const message = decodeMessage(body);
    if (message.ok && message.value.type === 'ping') {
      const { Node, SeqNo } = message.value;
      this.received.push(`ping ${Node}`.trim());
      const isForMe = Node === '' || Node === this.name;
      return isAccepted && isForMe ? encodeMessage({ type: 'ackResp', SeqNo, Payload: NO_BYTES }) : undefined;
    }
    const rows = rowsOf(body);
    this.received.push(`push/pull ${rows.map(({ Name }) => Name)}`.trim());
    if (!isAccepted) return undefined;
    const table = encodePushPull({ join: false, nodes: this.rows, userState: NO_BYTES });
    this.#merge(rows);
    return table;
  }

  #merge(rows: readonly PushPullNode[]): void {
    for (const one of rows) {
      const known = this.rows.findIndex(({ Name }) => Name === one.Name);
      if (known < 0) this.rows.push(one);
      else if (known > 0) this.rows[known] = one;
    }
  }
}

export class MockNetwork implements Network {
  readonly namespace = undefined;
  readonly members = new Map<string, MockMember>();
  /** What the admin API at each address reports. Other addresses refuse connections to the admin port. */
  readonly fences = new Map<string, readonly AnsweredFence[]>();
  /** Returns the signature of an admin API's response. By default, every mock fence has the token WRITE_TOKEN. */
  sign = (nonce: string, body: string): string => signAnswer([WRITE_TOKEN], nonce, body);
  /** Connections to these addresses, or to these `ADDRESS:PORT` pairs, are neither accepted nor refused. */
  readonly silent = new Set<string>();
  /** Whether the server keeps the connection open without responding to this request. */
  stalls: (request: Uint8Array) => boolean = () => false;
  /** The destination of each connection and datagram, as `ADDRESS:PORT`. */
  readonly contacted: string[] = [];
  readonly openDatagramSockets = new Set<EventEmitter>();
  /** Called when a member responds to a datagram with a cluster label. */
  onLabelledDatagram: (address: string) => void = () => {};

  addMember(name: string, address: string, labels: readonly string[]): MockMember {
    const member = new MockMember(name, address, labels);
    this.members.set(address, member);
    return member;
  }

  /** The product calls this only to read the network interfaces. */
  inside<T>(): T {
    return { eth0: [{ address: APP_ADDRESS, family: 'IPv4', internal: false }] } as T;
  }

  connect(to: Endpoint): Socket {
    const destination = `${to.address}:${to.port}`;
    this.contacted.push(destination);
    const respond = this.#listenerAt(to);
    const socket = new OneRequestSocket(respond, this.stalls);
    if (!this.silent.has(to.address) && !this.silent.has(destination)) {
      const refusal = Object.assign(new Error('connection refused'), { code: 'ECONNREFUSED' });
      process.nextTick(() => (respond === undefined ? socket.destroy(refusal) : socket.emit('connect')));
    }
    return socket as unknown as Socket;
  }

  datagrams(): DatagramSocket {
    const socket = new EventEmitter();
    const send = (datagram: Uint8Array, port: number, address: string): void => {
      this.contacted.push(`${address}:${port}`);
      const response = this.silent.has(address) ? undefined : this.#listenerAt({ address, port })?.(datagram);
      if (response === undefined) return;
      const { label } = splitLabel(datagram);
      if (label !== '') this.onLabelledDatagram(address);
      const header = label === '' ? NO_BYTES : encodeLabelHeader(Buffer.from(label));
      process.nextTick(() => socket.emit('message', Buffer.concat([header, response]), { address, port }));
    };
    this.openDatagramSockets.add(socket);
    const close = () => void this.openDatagramSockets.delete(socket);
    return Object.assign(socket, { send, close }) as unknown as DatagramSocket;
  }

  #listenerAt({ address, port }: Endpoint): Respond | undefined {
    const member = this.members.get(address);
    if (port === GOSSIP_PORT && member !== undefined) return (frame) => member.respond(frame);
    const fences = this.fences.get(address);
    if (port !== ADMIN_PORT || fences === undefined) return undefined;
    const body = JSON.stringify({ fences });
    return (request) => {
      const [, nonce = ''] = /nonce=(\S+)/.exec(Buffer.from(request).toString()) ?? [];
      const headers = `content-length: ${Buffer.byteLength(body)}\r\n${ANSWER_SIGNATURE_HEADER}: ${this.sign(nonce, body)}`;
      return Buffer.from(`HTTP/1.1 200 OK\r\n${headers}\r\n\r\n${body}`);
    };
  }
}

type Respond = (request: Uint8Array) => Uint8Array | undefined;

/** The client's end of a connection whose server responds to the first write, and then closes. */
class OneRequestSocket extends Duplex {
  #respond: Respond | undefined;
  readonly #stalls: MockNetwork['stalls'];

  constructor(respond: Respond | undefined, stalls: MockNetwork['stalls']) {
    super();
    this.#stalls = stalls;
    this.#respond = respond;
  }

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    if (this.#respond !== undefined && !this.#stalls(chunk)) {
      const response = this.#respond(chunk);
      this.#respond = undefined;
      if (response !== undefined) this.push(response);
      this.push(null);
    }
    done();
  }

  destroySoon(): void {
    this.destroy();
  }
}

function splitLabel(frame: Uint8Array): { label: string; body: Uint8Array } {
  const peeked = peekPacketLabel(frame);
  if (!peeked.ok) throw new Error(`a malformed label header: ${peeked.reason}`);
  return { label: Buffer.from(peeked.value.label).toString(), body: frame.subarray(peeked.value.bodyAt) };
}

function rowsOf(pushPull: Uint8Array): PushPullNode[] {
  const rows: PushPullNode[] = [];
  finish(createStreamReader({ node: (one) => void rows.push(structuredClone(one)) }, STREAM_LIMITS).push(pushPull));
  return rows;
}
