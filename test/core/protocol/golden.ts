/** The golden vectors (test/interop/vectors), and what the wire layer reads in one, in the words in which Go's own decoding is written there. */

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { decodeAlertmanagerFrame } from '../../../src/core/protocol/alertmanager.ts';
import { encodeText } from '../../../src/core/protocol/codec/text.ts';
import { decodePartitionRing, PARTITION_RING_CODEC } from '../../../src/core/protocol/dskit-partitions.ts';
import {
  createKvReader,
  decodeKvPair,
  decodeRingDesc,
  type KvPair,
  RING_CODEC,
} from '../../../src/core/protocol/dskit-ring.ts';
import {
  createKeyring,
  type Keyring,
  openSealedPacket,
  openSealedStream,
} from '../../../src/core/protocol/encryption.ts';
import { peekPacketLabel } from '../../../src/core/protocol/label.ts';
import { decodeMessage, decodePushPull, decompressStream } from '../../../src/core/protocol/messages.ts';
import { decodePacket } from '../../../src/core/protocol/packet.ts';
import type { Parsed } from '../../../src/core/protocol/reason.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { decodeUserStream } from './wire-kit.ts';

export interface Expected {
  readonly type: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

export interface Vector {
  readonly name: string;
  readonly kind:
    | ('packet' | 'stream' | 'answer' | 'dskit-packet' | 'dskit-stream')
    | ('kv' | 'kv-run' | 'node-meta' | 'alertmanager');
  readonly hex: string;
  readonly labelHex: string;
  readonly layers?: readonly string[];
  readonly messages?: readonly Expected[];
  readonly advertised?: string;
  /** How it is encrypted; `labelHex` is the label in the associated data, `key` the position of the key that decrypts it. */
  readonly seal?: {
    readonly keysHex: readonly string[];
    readonly labelHex: string;
    readonly version: number;
    readonly key: number;
  };
  readonly pairs?: readonly object[];
  readonly meta?: object;
  readonly frames?: readonly object[];
  readonly restHex?: string;
  readonly verdict?: { readonly removeOk: boolean; readonly memberLabelHex: string; readonly accepted: boolean };
}

const directory = join(import.meta.dirname, '..', '..', 'fixtures', 'vectors');

/** A partition or an owner as the Go program describes it. */
interface GoEntry {
  readonly id: unknown;
  readonly state: string;
  readonly timestamp: number;
  readonly partition?: number;
}

/** A reviver for the Go program's JSON. It reduces partitions and their owners to the fields that our decoder returns. */
export function asDecoded(key: string, value: unknown): unknown {
  const entries = value as readonly GoEntry[];
  if (key === 'partitions') return entries.map(({ id, state, timestamp }) => ({ id, state, stateChangedS: timestamp }));
  if (key !== 'owners') return value;
  return entries.map(({ id, partition, state, timestamp }) => ({
    id,
    partition,
    isDeleted: state === 'deleted',
    updatedS: timestamp,
  }));
}

export const DOCUMENTS = readdirSync(directory)
  .filter((name) => name.endsWith('.json'))
  .map(
    (name) =>
      JSON.parse(readFileSync(join(directory, name), 'utf8'), asDecoded) as { origin: string; vectors: Vector[] },
  );

export const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex');
export const unhex = (text: string) => Uint8Array.from(Buffer.from(text, 'hex'));

/** The value, or an exception that says why there is none. */
export function value<T>(parsed: Parsed<T>): T {
  if (!parsed.ok) throw new Error(`${parsed.reason} at ${parsed.at}`);
  return parsed.value;
}

/** A decoded struct as the vectors write it: bytes as hex. */
function plain(struct: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(struct).map(([k, v]) => [k, v instanceof Uint8Array ? hex(v) : v]));
}

export function isPacket({ kind }: Vector): boolean {
  return kind === 'packet' || kind === 'dskit-packet';
}

/** The keys of an encrypted vector, but for those at the positions in `without`. */
export function keyringOf({ seal }: Vector, without: readonly number[] = []): Keyring {
  return createKeyring((seal?.keysHex ?? []).filter((_, i) => !without.includes(i)).map(unhex));
}

/** What `body` (after its label) is under its encryption. */
export function openSeal(vector: Vector, body: Uint8Array, keyring = keyringOf(vector), label?: Uint8Array) {
  const aad = label ?? unhex(vector.seal?.labelHex ?? '');
  return isPacket(vector) ? openSealedPacket(keyring, body, aad) : openSealedStream(keyring, body, aad);
}

/** The messages of a frame, after its label and encryption. */
export function readMessages(vector: Vector, body: Uint8Array): Expected[] {
  return isPacket(vector) ? readPacket(body) : [readStreamMessage(body)];
}

function readPacket(body: Uint8Array): Expected[] {
  const walk = decodePacket(body);
  const [failure] = walk.failures;
  if (failure !== undefined) throw new Error(`${failure.reason} at ${failure.at}`);
  if (walk.truncatedParts > 0) throw new Error(`${walk.truncatedParts} parts are missing`);
  return walk.messages.map((message) => {
    if (message.type === 'user') return { type: 'user', fields: { Body: hex(message.data) } };
    const { type, ...fields } = message;
    return { type, fields: plain(fields) };
  });
}

function readStreamMessage(body: Uint8Array): Expected {
  const { message } = value(decompressStream(body));
  if (message[0] === 6) {
    const { join: Join, nodes, userState } = value(decodePushPull(message));
    const fields = {
      Join,
      Nodes: nodes.length,
      States: nodes.map(plain),
      UserState: hex(userState),
      UserStateLen: userState.length,
    };
    return { type: 'pushPull', fields };
  }
  if (message[0] === 8) {
    const data = value(decodeUserStream(message));
    return { type: 'user', fields: { Body: hex(data), UserMsgLen: data.length } };
  }
  const { type, ...fields } = value(decodeMessage(message));
  return { type, fields: plain(fields) };
}

/** The key-value pairs of a dskit vector: its own, or those inside its messages. */
export function readPairs(vector: Vector): object[] {
  if (vector.kind === 'kv') return [pairFacts(value(decodeKvPair(unhex(vector.hex))))];
  if (vector.kind === 'kv-run') return readRun(unhex(vector.hex));
  return (vector.messages ?? []).flatMap(({ type, fields }) => {
    if (type === 'user') return [pairFacts(value(decodeKvPair(unhex(fields['Body'] as string))))];
    return type === 'pushPull' ? readRun(unhex(fields['UserState'] as string)) : [];
  });
}

const PIECE_BYTES = 7;

function readRun(state: Uint8Array): object[] {
  const pairs: object[] = [];
  const reader = createKvReader((pair) => pairs.push(pairFacts(pair)));
  for (let at = 0; at < state.length; at += PIECE_BYTES) reader.push(state.subarray(at, at + PIECE_BYTES));
  const { failure } = reader.end();
  if (failure !== undefined) throw new Error(`${failure.reason} at ${failure.at}`);
  return pairs;
}

function pairFacts({ value: bytes, ...pair }: KvPair): object {
  if (pair.codec === RING_CODEC) {
    // A map has no order on the wire: here it is sorted, and absent when empty.
    const instances = value(finish(decodeRingDesc(pair.codec, bytes))).sort((a, b) => (a.id < b.id ? -1 : 1));
    return instances.length === 0 ? pair : { ...pair, instances };
  }
  if (pair.codec === PARTITION_RING_CODEC) {
    const desc = value(finish(decodePartitionRing(bytes)));
    const partitions = desc.partitions.toSorted((a, b) => a.id - b.id);
    const owners = desc.owners.toSorted((a, b) => Buffer.compare(encodeText(a.id), encodeText(b.id)));
    return { ...pair, ...(partitions.length > 0 && { partitions }), ...(owners.length > 0 && { owners }) };
  }
  return bytes.length === 0 ? pair : { ...pair, valueHex: hex(bytes) };
}

/** The frames of one Alertmanager connection, and what follows the frame that makes it a stream. */
export function readConnection(bytes: Uint8Array): { readonly frames: object[]; readonly restHex?: string } {
  const frames: object[] = [];
  let rest = bytes;
  while (rest.length > 0) {
    const frame = decodeAlertmanagerFrame(rest);
    if (!frame.ok || !frame.done) throw new Error(JSON.stringify(frame));
    const { kind, from, msg } = frame;
    rest = rest.subarray(frame.end);
    const peeked = peekPacketLabel(msg);
    if (!peeked.ok) throw new Error(peeked.reason);
    const { label, bodyAt } = peeked.value;
    const messages = msg.length > bodyAt ? { messages: readPacket(msg.subarray(bodyAt)) } : {};
    frames.push({ kind, from, msgHex: hex(msg), labelHex: hex(label), ...messages });
    if (kind === 'stream') return { frames, restHex: hex(rest) };
  }
  return { frames };
}
