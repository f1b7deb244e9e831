/**
 * Encodes and decodes memberlist's packet and stream messages, and the fence's own ping. Mirrors the structs and
 * handlers in memberlist net.go. As in memberlist, bytes after a message are ignored.
 */

import { decompressMessage } from './codec/compression.ts';
import { type DecodedStruct, decodeStruct, encodeStruct, type Schema } from './codec/msgpack.ts';
import { DECOMPRESSED_MAX_BYTES, PUSH_PULL_NODES_MAX, USER_STATE_MAX_BYTES } from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import { failed, type Parsed } from './reason.ts';
import { atOnce, type Work } from './work.ts';

const SOURCE = { SourceAddr: 'bytes', SourcePort: 'u16', SourceNode: 'text' } as const;
const SOURCE_NAMES: ReadonlySet<string> = new Set(Object.keys(SOURCE));
const ACCUSATION = { fields: { Incarnation: 'u32', Node: 'text', From: 'text' } } as const satisfies Schema;

/**
 * The schemas of the messages that consist of a single msgpack struct. Fields are in Go's declaration order. Add new
 * fields only at the end.
 */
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
  | { [T in BodyType]: { readonly type: T } & Readonly<DecodedStruct<Schemas[T]>> }[BodyType]
  | { readonly type: 'user'; readonly data: Uint8Array };

export type MessageOf<T extends Message['type']> = Extract<Message, { type: T }>;

const BODY_TYPES = Object.keys(MESSAGE_SCHEMAS) as BodyType[];
const SCHEMA_OF_BYTE: readonly (Schema | undefined)[] = Array.from({ length: 256 }, (_, byte) => {
  const type = BODY_TYPES.find((name) => MESSAGE_TYPE[name] === byte);
  return type === undefined ? undefined : { ...MESSAGE_SCHEMAS[type], type };
});

/**
 * Decodes one message, which is a type byte followed by a msgpack struct. In a user message (type 8), raw bytes follow
 * instead. Fails with `type_unexpected` for a push/pull (see decodePushPull), and for a message that wraps other
 * messages (see packet.ts). Never throws.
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
  // The cast is safe, because decodeStruct copies the schema's `type` into the decoded fields.
  return body.ok ? { ok: true, value: body.value.fields as unknown as Message } : body;
}

/**
 * Encodes a message into a new buffer. Throws a RangeError for a number that does not fit its Go type, which is a
 * programming error.
 */
export function encodeMessage(message: Message): Uint8Array {
  const head = Uint8Array.of(MESSAGE_TYPE[message.type]);
  if (message.type === 'user') return Buffer.concat([head, message.data]);
  return Buffer.concat([
    head,
    encodeStruct<Schema>({ ...message } as DecodedStruct<Schema>, MESSAGE_SCHEMAS[message.type]),
  ]);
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
/** memberlist net.go `userMsgHeader`. */
export const USER_HEADER = { fields: { UserMsgLen: 'int' } } as const satisfies Schema;

/** A member's state in a push/pull (memberlist state.go `NodeStateType`). Add new values only at the end. */
export const NODE_STATE = { alive: 0, suspect: 1, dead: 2, left: 3 } as const;

/** One member in a push/pull. Byte fields are views of the input's memory. `State` may be any integer. */
export type PushPullNode = Readonly<DecodedStruct<typeof PUSH_PULL_NODE>>;

/** The state that two members exchange over a stream. */
export interface PushPull {
  readonly join: boolean;
  readonly nodes: readonly PushPullNode[];
  /** The application's own state; a view of the input's memory. */
  readonly userState: Uint8Array;
}

/**
 * Decompresses a plaintext message from memberlist's own TCP transport, as memberlist net.go `readStream` does. `bytes`
 * starts after the cluster label. The returned message starts with the message type byte. It is a new buffer if the
 * input was compressed, and `bytes` itself otherwise.
 */
export function* decompressStreamInSteps(
  bytes: Uint8Array,
  maxBytes = DECOMPRESSED_MAX_BYTES,
): Work<Parsed<{ readonly message: Uint8Array; readonly compressed: boolean }>> {
  if (bytes.length === 0) return failed('truncated', 1);
  if (bytes[0] !== MESSAGE_TYPE.compress) return { ok: true, value: { message: bytes, compressed: false } };
  const inner = yield* decompressMessage(bytes, maxBytes);
  return inner.ok ? { ok: true, value: { message: inner.value, compressed: true } } : inner;
}

export const decompressStream = atOnce(decompressStreamInSteps);

/**
 * Decodes a complete push/pull, as memberlist net.go `readRemoteState` does. The format is `6 msgpack{Nodes,
 * UserStateLen, Join}`, then Nodes states, then UserStateLen bytes. stream-message.ts has the streaming reader.
 *
 * `maxNodes` and `maxUserBytes` can only lower the protocol's limits. Nothing is allocated for the declared node count,
 * whereas memberlist allocates about 117 MB for the maximum. Never throws.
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

/**
 * Encodes a push/pull into a new buffer. The result is uncompressed, because every memberlist release accepts that.
 * Throws a RangeError in the same cases as encodeStruct.
 */
export function encodePushPull({ join, nodes, userState }: PushPull): Uint8Array {
  const header = encodeStruct({ Nodes: nodes.length, UserStateLen: userState.length, Join: join }, PUSH_PULL_HEADER);
  return Buffer.concat([
    Uint8Array.of(MESSAGE_TYPE.pushPull),
    header,
    ...nodes.map((node) => encodeStruct({ ...node }, PUSH_PULL_NODE)),
    userState,
  ]);
}

/** The maximum size of an error text. It fits a 255-byte label escaped at four characters per byte, plus a sentence. */
export const ERROR_TEXT_MAX_BYTES = 1_280;

/**
 * Encodes the error message that memberlist sends when it refuses a stream (net.go `errResp`, without a label header).
 * The dialling member logs it as "remote error: …". `text` is truncated to ERROR_TEXT_MAX_BYTES of UTF-8 at a character
 * boundary. Returns a new buffer.
 */
export function encodeErrorFrame(text: string): Uint8Array {
  const bytes = Buffer.from(text, 'utf8');
  let end = Math.min(bytes.length, ERROR_TEXT_MAX_BYTES);
  // A UTF-8 byte of the form 10xxxxxx continues a character. Move the cut back to a byte that starts a character.
  while (((bytes[end] ?? 0) & 0xc0) === 0x80) end--;
  return encodeMessage({ type: 'err', Error: bytes.toString('utf8', 0, end) });
}

/**
 * The msgpack entry `Ringfence: nil`, and its offset in a fence's ping: after the type byte and the head of the map.
 */
const FENCE_MARK = Buffer.from('\xa9Ringfence\xc0', 'latin1');
const FENCE_MARK_AT = 2;

export interface FencePing {
  /** A sequence number from 0 to 2^32-1, which the response echoes. */
  readonly seqNo: number;
  /**
   * The name of the target member. A member ignores a ping for another name. If the name is empty, any member at the
   * address responds.
   */
  readonly node: string;
  /** The size of another unknown field, up to 65,535. By default there is none. */
  readonly paddingBytes?: number | undefined;
}

/**
 * Encodes a ping that a fence sends on its own behalf, into a new buffer. It is memberlist's `ping` with an extra first
 * field (FENCE_MARK). Every memberlist release skips that field as unknown, so members respond as usual. The receiver's
 * fence sees the field, and so does not mistake the ping's label for the one that the sender's app uses. The ping
 * specifies no source, so the response goes to the sending socket. Throws a RangeError if `seqNo` is not a u32.
 */
export function encodeFencePing({ seqNo, node, paddingBytes }: FencePing): Uint8Array {
  const source = { SourceAddr: new Uint8Array(0), SourcePort: 0, SourceNode: '' };
  const ping = encodeMessage({ type: 'ping', SeqNo: seqNo, Node: node, ...source });
  const fields = paddingBytes === undefined ? [FENCE_MARK] : [FENCE_MARK, paddingField(paddingBytes)];
  ping[1] = (ping[1] as number) + fields.length;
  return Buffer.concat([ping.subarray(0, FENCE_MARK_AT), ...fields, ping.subarray(FENCE_MARK_AT)]);
}

/** Returns the msgpack entry `Padding`, with a string of `length` zero bytes. */
function paddingField(length: number): Buffer {
  const head = Buffer.from('\xa7Padding\xda\0\0', 'latin1');
  head.writeUInt16BE(length, head.length - 2);
  return Buffer.concat([head, Buffer.alloc(length)]);
}

/**
 * Whether the plaintext message from `at` to `end` is a ping that came from a fence, not from an app. Such a ping
 * contains FENCE_MARK, and only that mark is checked. An attacker gains nothing by forging the mark: the receiving
 * fence merely learns nothing about the sender from that ping. Never throws.
 */
export function isFencePing(bytes: Uint8Array, at = 0, end = bytes.length): boolean {
  if (end - at < FENCE_MARK_AT + FENCE_MARK.length || bytes[at] !== MESSAGE_TYPE.ping) return false;
  const head = bytes[at + 1] as number;
  // The message must start with a msgpack map of 1 to 15 entries.
  if ((head & 0xf0) !== 0x80 || head === 0x80) return false;
  for (let i = 0; i < FENCE_MARK.length; i++) if (bytes[at + FENCE_MARK_AT + i] !== FENCE_MARK[i]) return false;
  return true;
}
