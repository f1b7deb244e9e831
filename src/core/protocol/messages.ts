/**
 * memberlist's messages as objects: those of packets, those that only streams carry, and the fence's own ping. Mirrors the structs and
 * handlers of memberlist net.go. What follows a message is ignored, as there.
 */

import { decompressMessage } from './codec/compression.ts';
import { decodeStruct, encodeStruct, type Fields, type Schema } from './codec/msgpack.ts';
import { DECOMPRESSED_MAX_BYTES, PUSH_PULL_NODES_MAX, USER_STATE_MAX_BYTES } from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import { failed, type Parsed } from './reason.ts';

const SOURCE = { SourceAddr: 'bytes', SourcePort: 'u16', SourceNode: 'text' } as const;
const SOURCE_NAMES: ReadonlySet<string> = new Set(Object.keys(SOURCE));
const ACCUSATION = { fields: { Incarnation: 'u32', Node: 'text', From: 'text' } } as const satisfies Schema;

/** Fields of every message whose body is one msgpack struct, in Go's order. Only append. */
export const MESSAGE_SCHEMAS = {
  ping: { fields: { SeqNo: 'u32', Node: 'text', ...SOURCE }, omitEmpty: SOURCE_NAMES },
  indirectPing: {
    fields: { SeqNo: 'u32', Target: 'bytes', Port: 'u16', Node: 'text', Nack: 'bool', ...SOURCE },
    omitEmpty: SOURCE_NAMES,
  },
  ackResp: { fields: { SeqNo: 'u32', Payload: 'bytes' } },
  nackResp: { fields: { SeqNo: 'u32' } },
  suspect: ACCUSATION,
  alive: {
    fields: { Incarnation: 'u32', Node: 'text', Addr: 'bytes', Port: 'u16', Meta: 'bytes', Vsn: 'bytes' },
  },
  dead: ACCUSATION,
  err: { fields: { Error: 'text' } },
} as const satisfies Record<string, Schema>;

type Schemas = typeof MESSAGE_SCHEMAS;
type BodyType = keyof Schemas;

/** A message and its fields, under memberlist's names. Byte fields are views of the input's memory. */
export type Message =
  | { [T in BodyType]: { readonly type: T } & Readonly<Fields<Schemas[T]>> }[BodyType]
  | { readonly type: 'user'; readonly data: Uint8Array };

export type MessageOf<T extends Message['type']> = Extract<Message, { type: T }>;

const BODY_TYPES = Object.keys(MESSAGE_SCHEMAS) as BodyType[];
const SCHEMA_OF_BYTE: readonly (Schema | undefined)[] = Array.from({ length: 256 }, (_, byte) => {
  const type = BODY_TYPES.find((name) => MESSAGE_TYPE[name] === byte);
  return type === undefined ? undefined : { ...MESSAGE_SCHEMAS[type], type };
});

/**
 * Reads one message, `type(1) msgpack`, or `8 bytes` for an application's. Never throws. `type_unexpected` for a push/pull (decodePushPull) and
 * for the layers around messages (packet.ts).
 */
export function decodeMessage(bytes: Uint8Array): Parsed<Message> {
  const first = bytes[0];
  if (first === undefined) return failed('empty', 0);
  if (first === MESSAGE_TYPE.user) return { ok: true, value: { type: 'user', data: bytes.subarray(1) } };
  const schema = SCHEMA_OF_BYTE[first];
  if (schema === undefined) {
    const isKnown = Object.values<number>(MESSAGE_TYPE).includes(first);
    return failed(isKnown ? 'type_unexpected' : 'type_unknown', 0);
  }
  const body = decodeStruct<Schema>(bytes, 1, schema);
  // The schema adds the message's type to the fields.
  return body.ok ? { ok: true, value: body.value.fields as unknown as Message } : body;
}

/** A message as bytes, a new buffer. Throws a RangeError for a number outside its Go type: messages are our own. */
export function encodeMessage(message: Message): Uint8Array {
  const head = Uint8Array.of(MESSAGE_TYPE[message.type]);
  if (message.type === 'user') return Buffer.concat([head, message.data]);
  return Buffer.concat([head, encodeStruct<Schema>({ ...message } as Fields<Schema>, MESSAGE_SCHEMAS[message.type])]);
}

/** memberlist net.go `pushPullHeader`. */
export const PUSH_PULL_HEADER = {
  fields: { Nodes: 'int', UserStateLen: 'int', Join: 'bool' },
} as const satisfies Schema;
/** memberlist net.go `pushNodeState`. */
export const PUSH_PULL_NODE = {
  fields: {
    Name: 'text',
    Addr: 'bytes',
    Port: 'u16',
    Meta: 'bytes',
    Incarnation: 'u32',
    State: 'int',
    Vsn: 'bytes',
  },
} as const satisfies Schema;
/** memberlist net.go `compress`. */
export const COMPRESS = { fields: { Algo: 'u8', Buf: 'bytes' } } as const satisfies Schema;
/** memberlist net.go `userMsgHeader`. */
export const USER_HEADER = { fields: { UserMsgLen: 'int' } } as const satisfies Schema;

/** memberlist state.go `NodeStateType`: what a push/pull says of a member. Only append. */
export const NODE_STATE = { alive: 0, suspect: 1, dead: 2, left: 3 } as const;

/** One member in a push/pull. Byte fields are views of the input's memory. `State` may be any integer. */
export type PushPullNode = Readonly<Fields<typeof PUSH_PULL_NODE>>;

/** The state that two members exchange over a stream. */
export interface PushPull {
  readonly join: boolean;
  readonly nodes: readonly PushPullNode[];
  /** The application's own state; a view of the input's memory. */
  readonly userState: Uint8Array;
}

/**
 * The message of a native stream (after its label, not encrypted), its type byte first, without the compress layer that memberlist net.go
 * `readStream` takes around it. A new buffer if it was compressed, otherwise `bytes` itself.
 */
export function decompressStream(
  bytes: Uint8Array,
  maxBytes = DECOMPRESSED_MAX_BYTES,
): Parsed<{ readonly message: Uint8Array; readonly compressed: boolean }> {
  if (bytes.length === 0) return failed('truncated', 1);
  if (bytes[0] !== MESSAGE_TYPE.compress) return { ok: true, value: { message: bytes, compressed: false } };
  const inner = decompressMessage(bytes, maxBytes);
  return inner.ok ? { ok: true, value: { message: inner.value, compressed: true } } : inner;
}

/**
 * Reads a whole push/pull, `6 msgpack{Nodes, UserStateLen, Join}`, then Nodes states, then UserStateLen bytes, as memberlist net.go
 * `readRemoteState` does; stream-message.ts reads one as it arrives. Never throws. `maxNodes` and `maxUserBytes` can only lower the limits of the
 * protocol. The count of nodes reserves nothing: memberlist reserves about 117 MB for the largest.
 */
export function decodePushPull(
  message: Uint8Array,
  maxNodes = PUSH_PULL_NODES_MAX,
  maxUserBytes = USER_STATE_MAX_BYTES,
): Parsed<PushPull> {
  if (message.length === 0) return failed('truncated', 1);
  if (message[0] !== MESSAGE_TYPE.pushPull) return failed('type_unexpected', 0);
  const header = decodeStruct(message, 1, PUSH_PULL_HEADER);
  if (!header.ok) return header;
  const { Nodes, UserStateLen, Join } = header.value.fields;
  if (Nodes < 0 || Nodes > Math.min(maxNodes, PUSH_PULL_NODES_MAX)) return failed('nodes_limit', 1);
  if (UserStateLen < 0 || UserStateLen > Math.min(maxUserBytes, USER_STATE_MAX_BYTES)) {
    return failed('user_bytes_limit', 1);
  }
  const nodes: PushPullNode[] = [];
  let at = header.value.end;
  for (let i = 0; i < Nodes; i++) {
    const node = decodeStruct(message, at, PUSH_PULL_NODE);
    if (!node.ok) return node;
    nodes.push(node.value.fields);
    at = node.value.end;
  }
  const end = at + UserStateLen;
  if (message.length < end) return failed('truncated', end);
  return { ok: true, value: { join: Join, nodes, userState: message.subarray(at, end) } };
}

/** A push/pull as bytes, uncompressed, which every memberlist accepts; a new buffer. Throws a RangeError as encodeStruct does. */
export function encodePushPull({ join, nodes, userState }: PushPull): Uint8Array {
  const header = encodeStruct({ Nodes: nodes.length, UserStateLen: userState.length, Join: join }, PUSH_PULL_HEADER);
  return Buffer.concat([
    Uint8Array.of(MESSAGE_TYPE.pushPull),
    header,
    ...nodes.map((node) => encodeStruct({ ...node }, PUSH_PULL_NODE)),
    userState,
  ]);
}

/** Bytes of an error text: an escaped label of 255 bytes at four characters each, and a sentence around it. */
export const ERROR_TEXT_MAX_BYTES = 1_280;

/**
 * The error message with which memberlist answers a stream that it refuses (net.go `errResp`, without a label header); the dialler logs it as
 * "remote error: …". `text` is cut to ERROR_TEXT_MAX_BYTES of UTF-8, between two characters. A new buffer.
 */
export function encodeErrorFrame(text: string): Uint8Array {
  const bytes = Buffer.from(text, 'utf8');
  let end = Math.min(bytes.length, ERROR_TEXT_MAX_BYTES);
  // 10xxxxxx continues a character: the cut must come before a byte that starts one.
  while (((bytes[end] ?? 0) & 0xc0) === 0x80) end--;
  return encodeMessage({ type: 'err', Error: bytes.toString('utf8', 0, end) });
}

/** The msgpack entry `Ringfence: nil`, and its offset in a fence's ping: behind the type byte and the head of the map. */
const FENCE_MARK = Buffer.from('\xa9Ringfence\xc0', 'latin1');
const FENCE_MARK_AT = 2;

export interface FencePing {
  /** 0..2^32-1; the answer carries it. */
  readonly seqNo: number;
  /** The name of the member, which ignores a ping for another name. If it is empty, any member at the address answers. */
  readonly node: string;
}

/**
 * A ping that members answer like any other. Fences recognise it, so that they do not mistake its label for the label mode of the app
 * behind its sender. It is memberlist's `ping` with an extra first field, which every release skips as unknown. It names no source, so the
 * answer comes to the socket that sent it. Returns a new buffer. Throws a RangeError for a number that is not a u32.
 */
export function encodeFencePing({ seqNo, node }: FencePing): Uint8Array {
  const source = { SourceAddr: new Uint8Array(0), SourcePort: 0, SourceNode: '' };
  const ping = encodeMessage({ type: 'ping', SeqNo: seqNo, Node: node, ...source });
  ping[1] = (ping[1] as number) + 1;
  return Buffer.concat([ping.subarray(0, FENCE_MARK_AT), FENCE_MARK, ping.subarray(FENCE_MARK_AT)]);
}

/**
 * Whether the message from `at` to `end` (after its label, not encrypted) is a fence's ping. Never throws. It looks at the mark alone: a forged
 * mark only keeps the fence from learning about the sender, which gains nothing.
 */
export function isFencePing(bytes: Uint8Array, at = 0, end = bytes.length): boolean {
  if (end - at < FENCE_MARK_AT + FENCE_MARK.length || bytes[at] !== MESSAGE_TYPE.ping) return false;
  const head = bytes[at + 1] as number;
  // A map of up to 15 entries, and not an empty one.
  if ((head & 0xf0) !== 0x80 || head === 0x80) return false;
  for (let i = 0; i < FENCE_MARK.length; i++) if (bytes[at + FENCE_MARK_AT + i] !== FENCE_MARK[i]) return false;
  return true;
}
