/** Messages for the tests of the data path, and what Alertmanager frames them in. */
import { encodeAlertmanagerFrame } from '../../src/core/protocol/alertmanager.ts';
import { COMPRESS_ALGORITHM, compressMessage } from '../../src/core/protocol/codec/compression.ts';
import { encodeStruct } from '../../src/core/protocol/codec/msgpack.ts';
import { MESSAGE_TYPE } from '../../src/core/protocol/message-type.ts';
import { encodePushPull, type PushPullNode } from '../../src/core/protocol/messages.ts';

export function row(name: string, more: Partial<PushPullNode> = {}): PushPullNode {
  return {
    Name: name,
    Addr: Uint8Array.of(10, 0, 0, 7),
    Port: 7946,
    Meta: new Uint8Array(0),
    Incarnation: 3,
    State: 0,
    Vsn: Uint8Array.of(1, 5, 2, 0, 0, 0),
    ...more,
  };
}

/** A push/pull of these members. */
export function pushPull(
  names: readonly string[],
  userState: Uint8Array = Buffer.from('some user state'),
  join = false,
): Buffer {
  return Buffer.from(encodePushPull({ join, nodes: names.map((name) => row(name)), userState }));
}

/** A packet that harms nobody: a user message. */
export const GOSSIP = Buffer.concat([Buffer.of(8), Buffer.from('what an app has to say')]);

export function alertmanagerPacket(msg: Uint8Array): Buffer {
  return Buffer.from(encodeAlertmanagerFrame({ kind: 'packet', from: '127.0.0.1:9094', msg }));
}

/** Alertmanager's frame in front of a stream. */
export const ALERTMANAGER_STREAM = Buffer.from(encodeAlertmanagerFrame({ kind: 'stream', from: '', msg: Buffer.of() }));

/** Ends every member up to v0.6.0 (wire-protocol §6 row 3). */
export const HARMFUL = Buffer.from(
  encodePushPull({
    join: true,
    nodes: [row('one'), row('two', { Vsn: Uint8Array.of(1, 5) })],
    userState: new Uint8Array(0),
  }),
);

/** The same, packed: nothing can be told before it is whole. */
export const HARMFUL_PACKED = Buffer.from(compressMessage(HARMFUL, 0));

/** `message` in a compress message that is larger by a third, as members make of bytes that do not repeat: every byte for itself. */
export function swollen(message: Uint8Array): Buffer {
  const [clear, end, codeBits, between] = [256, 257, 9, 5];
  const codes = message.length + Math.ceil(message.length / between) + 1;
  const packed = new Uint8Array(Math.ceil((codes * codeBits) / 8));
  let [at, bits, bitCount] = [0, 0, 0];
  const write = (code: number) => {
    bits |= code << bitCount;
    for (bitCount += codeBits; bitCount >= 8; bitCount -= 8) {
      packed[at++] = bits;
      bits >>>= 8;
    }
  };
  for (let i = 0; i < message.length; i++) {
    if (i % between === 0) write(clear);
    write(message[i] as number);
  }
  write(end);
  if (bitCount > 0) packed[at] = bits;
  return Buffer.concat([
    Buffer.of(MESSAGE_TYPE.compress),
    encodeStruct({ Algo: COMPRESS_ALGORITHM.lzw, Buf: packed }, { fields: { Algo: 'u8', Buf: 'bytes' } }),
  ]);
}

export function bytewise(bytes: Uint8Array): Uint8Array[] {
  return Array.from(bytes, (_, i) => bytes.subarray(i, i + 1));
}

/** Its first `count` bytes one by one, then the rest. */
export function headBytewise(bytes: Uint8Array, count: number): Uint8Array[] {
  return [...bytewise(bytes.subarray(0, count)), bytes.subarray(count)];
}
