/** Makes a frame from a seed: messages, the layers around them, a label, and the transport's framing. Each layer may be odd or damaged. */

import { createCipheriv, createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { encodeLzw } from '../../../src/core/protocol/codec/lzw-encoder.ts';
import { encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';
import { MESSAGE_TYPE } from '../../../src/core/protocol/message-type.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { OWN } from '../../proxy/harness.ts';
import { Dice } from './dice.ts';
import { bigEndian, join, type Struct, writeStruct } from './msgpack.ts';
import type { FrameKind } from './oracle.ts';

export const RING_LABEL = OWN.toString();
/** The label of an app whose fence replaces it by the ring's. */
export const APP_LABEL = 'chart';
export const RING_KEY = Buffer.alloc(16, 'ring');
const OTHER_KEY = Buffer.alloc(16, 'else');
const OTHER_LABELS = ['other.traces', APP_LABEL, `${RING_LABEL}2`, RING_LABEL.slice(0, -1), RING_LABEL.toUpperCase()];

/** The member `own-0` knows `own-1` and `own-2` before each frame. The names of another cluster begin with `foreign`. */
const NAMES = ['own-0', 'own-1', 'own-2', 'own-3', 'own-4', 'own-5', 'foreign-6', 'foreign-7', 'foreign-8'];
export const KNOWN_PEERS = [1, 2];
const VERSIONS = Buffer.of(1, 5, 2, 0, 0, 0);
const NO_BYTES = Buffer.alloc(0);
const DSKIT = { packet: 1, stream: 2 } as const;

export interface Ring {
  /** Whether the members use dskit's transport and Grafana's fork. */
  readonly isDskit: boolean;
  readonly isEncrypted: boolean;
}

export interface Frame {
  readonly seed: number;
  readonly kind: FrameKind;
  readonly bytes: Buffer;
  /** Whether members write such frames, in this ring or in another. */
  readonly isOrdinary: boolean;
  /** The label that the frame was encrypted with, as associated data; undefined if it is not encrypted. */
  readonly sealedWith: string | undefined;
}

export function makeFrame(seed: number, ring: Ring): Frame {
  const dice = new Dice(seed);
  const writer = new FrameWriter(dice, ring);
  const form = dice.pick(['packet', 'packet', 'packet', 'stream', 'stream', 'answer'] as const);
  const bytes = dice.damaged(writer[form](), 0.5);
  const kind = form === 'answer' ? form : form === 'packet' && !ring.isDskit ? 'datagram' : 'connection';
  return { seed, kind, bytes, isOrdinary: dice.isOrdinary, sealedWith: writer.sealedWith };
}

export function labelHeader(label: string): Buffer {
  return label === '' ? NO_BYTES : join(MESSAGE_TYPE.hasLabel, label.length, Buffer.from(label));
}

export function compound(parts: readonly Uint8Array[]): Buffer {
  return join(MESSAGE_TYPE.compound, parts.length, ...parts.map(({ length }) => bigEndian(length, 2)), ...parts);
}

export function dskitPacket(packet: Buffer, sender: Buffer = Buffer.from('10.0.0.9:7946')): Buffer {
  return join(DSKIT.packet, sender.length, sender, packet, createHash('md5').update(packet).digest());
}

export function dskitStream(stream: Buffer): Buffer {
  return join(DSKIT.stream, stream);
}

/** The fields that an alive message and a row of a push/pull have in common, for the member with this position in NAMES. */
export function nodeAt(position: number): { name: string; Addr: Buffer; Port: number; Vsn: Buffer } {
  return { name: NAMES[position] as string, Addr: Buffer.of(10, 0, 0, 100 + position), Port: 7946, Vsn: VERSIONS };
}

class FrameWriter {
  sealedWith: string | undefined;
  readonly #dice: Dice;
  readonly #ring: Ring;

  constructor(dice: Dice, ring: Ring) {
    this.#dice = dice;
    this.#ring = ring;
  }

  packet(): Buffer {
    const dice = this.#dice;
    let body = this.#command(0);
    if (dice.oneIn(2)) body = this.#checksummed(body);
    const packet = this.#labelled((label) => this.#sealed(body, label, false));
    return this.#ring.isDskit ? this.#framed(packet, DSKIT.packet) : packet;
  }

  stream(): Buffer {
    const dice = this.#dice;
    const ping = () => this.#ping();
    const pushPull = () => this.#pushPull();
    const body = this.#streamed(dice.either(pushPull, pushPull, pushPull, ping, () => this.#userStream()));
    const stream = this.#labelled((label) => this.#sealed(body, label, true));
    return this.#ring.isDskit || dice.odd(0.5) ? this.#framed(stream, DSKIT.stream) : stream;
  }

  /** An answer has no label header, but it is encrypted with the label. */
  answer(): Buffer {
    const dice = this.#dice;
    const message = dice.oneIn(20) ? this.#message('err', { Error: 'refused' }) : this.#pushPull();
    const answer = this.#sealed(this.#streamed(message), RING_LABEL, true);
    return dice.odd(0.5) ? join(this.#anyHeader(), answer) : answer;
  }

  /** dskit's framing. An odd one hides a frame of one transport in a frame of the other. */
  #framed(frame: Buffer, type: number): Buffer {
    const dice = this.#dice;
    const framed = type === DSKIT.packet ? dskitPacket(frame) : dskitStream(frame);
    if (!dice.odd(2)) return framed;
    return dice.either(
      () => frame,
      () => join(labelHeader(RING_LABEL), framed),
      () => join(this.#anyHeader(), framed),
      () => dskitStream(join(labelHeader(RING_LABEL), framed)),
      () => dskitPacket(frame, dice.pick([NO_BYTES, labelHeader(RING_LABEL), Buffer.alloc(255, 244)])),
      () => (type === DSKIT.packet ? dskitStream(frame) : dskitPacket(frame)),
      () => join(framed.subarray(0, -16), dice.bytes(dice.pick([0, 15, 16]))),
    );
  }

  #labelled(bodyFor: (label: string) => Buffer): Buffer {
    const dice = this.#dice;
    const label = dice.oneIn(4) ? (dice.oneIn(2) ? '' : dice.pick(OTHER_LABELS)) : RING_LABEL;
    const [header, body] = [dice.damaged(labelHeader(label)), bodyFor(label)];
    if (!dice.odd(2)) return join(header, body);
    return dice.oneIn(2) ? join(this.#anyHeader(), header, body) : join(header, this.#anyHeader(), body);
  }

  #anyHeader(): Buffer {
    const dice = this.#dice;
    return dice.either(
      () => labelHeader(RING_LABEL),
      () => labelHeader(dice.pick(OTHER_LABELS)),
      () => Buffer.from(dice.pick([[MESSAGE_TYPE.hasLabel], [MESSAGE_TYPE.hasLabel, 0], [MESSAGE_TYPE.hasLabel, 255]])),
    );
  }

  /** Encrypts as memberlist's security.go does, with a nonce from the seed. */
  #sealed(plain: Buffer, label: string, isStream: boolean): Buffer {
    const dice = this.#dice;
    if (this.#ring.isEncrypted === dice.odd(0.5)) return plain;
    this.sealedWith = dice.odd(2) ? dice.pick(['', RING_LABEL, ...OTHER_LABELS]) : label;
    const version = dice.oneIn(4) ? 0 : 1;
    const padBytes = version === 0 ? 16 - (plain.length % 16) : 0;
    const padded = join(plain, Buffer.alloc(padBytes, dice.odd() ? dice.pick([0, 1, 17, 255]) : padBytes));
    const nonce = dice.bytes(12);
    const head = isStream ? join(MESSAGE_TYPE.encrypt, bigEndian(1 + nonce.length + padded.length + 16, 4)) : NO_BYTES;
    const cipher = createCipheriv('aes-128-gcm', dice.odd(0.5) ? OTHER_KEY : RING_KEY, nonce);
    cipher.setAAD(join(head, Buffer.from(this.sealedWith)));
    const encrypted = join(cipher.update(padded), cipher.final(), cipher.getAuthTag());
    // The version is not authenticated.
    return join(head, dice.odd(0.5) ? dice.below(3) : version, nonce, encrypted);
  }

  #checksummed(body: Buffer): Buffer {
    return this.#dice.damaged(join(MESSAGE_TYPE.hasCrc, bigEndian(crc32(body), 4), body), 0.3);
  }

  #compressed(body: Buffer): Buffer {
    const dice = this.#dice;
    const isSnappy = this.#ring.isDskit ? dice.oneIn(2) : dice.odd(0.5);
    const Buf = dice.damaged(Buffer.from(isSnappy ? finish(encodeSnappy(body)) : finish(encodeLzw(body))));
    return this.#message('compress', { Algo: dice.odd(0.3) ? dice.below(4) : Number(isSnappy), Buf });
  }

  /** What a packet has below its checksum. Members write at most a compound inside of a compress message. */
  #command(depth: number): Buffer {
    const dice = this.#dice;
    const parts = () => Array.from({ length: 1 + dice.below(4) }, () => this.#part(depth));
    const body = dice.oneIn(2) ? this.#part(depth) : dice.damaged(compound(parts()));
    return dice.oneIn(4) ? this.#compressed(body) : body;
  }

  #part(depth: number): Buffer {
    const dice = this.#dice;
    if (depth > 2 || !dice.odd()) return this.#packetMessage();
    const inner = this.#command(depth + 1);
    const nested = (times: number): Buffer => (times === 0 ? inner : compound([nested(times - 1)]));
    const filler = Array<Buffer>(dice.pick([126, 127, 128, 254])).fill(Buffer.of(MESSAGE_TYPE.user));
    return dice.either(
      () => inner,
      () => join(this.#anyHeader(), inner),
      () => this.#checksummed(inner),
      () => nested(5 + dice.below(5)),
      () => compound([...filler, inner]),
      () => (dice.oneIn(2) ? NO_BYTES : this.#pushPull()),
    );
  }

  #packetMessage(): Buffer {
    const dice = this.#dice;
    const alive = () => {
      const { name, Addr, Port, Meta, Incarnation, Vsn } = this.#node();
      return this.#message('alive', { Incarnation, Node: name, Addr, Port, Meta, Vsn });
    };
    const accusation = () => ({ Incarnation: this.#incarnation(), Node: dice.pick(NAMES), From: dice.pick(NAMES) });
    const indirectPing = () => {
      const { name, Addr, Port } = this.#node();
      const probe = { SeqNo: dice.below(2 ** 32), Target: Addr, Port, Node: name, Nack: dice.oneIn(2) };
      return this.#message('indirectPing', { ...probe, ...this.#source() });
    };
    return dice.either(
      alive,
      alive,
      alive,
      alive,
      () => this.#ping(),
      () => this.#message(dice.pick(['suspect', 'dead'] as const), accusation()),
      () => join(MESSAGE_TYPE.user, dice.bytes(dice.below(30))),
      () =>
        dice.either(
          indirectPing,
          () => this.#message('ackResp', { SeqNo: dice.below(1_000), Payload: dice.bytes(dice.below(8)) }),
          () => this.#message('nackResp', { SeqNo: dice.below(1_000) }),
        ),
    );
  }

  #ping(): Buffer {
    const dice = this.#dice;
    const Node = dice.pick(['own-0', 'own-0', 'own-0', '', 'own-1']);
    return this.#message('ping', { SeqNo: 1 + dice.below(2 ** 32 - 1), Node, ...this.#source() });
  }

  /** Members before v0.2.0 name no source. */
  #source(): Struct {
    if (this.#dice.oneIn(4)) return {};
    const { name, Addr, Port } = this.#node();
    return { SourceAddr: Addr, SourcePort: Port, SourceNode: name };
  }

  #node(): ReturnType<typeof nodeAt> & { Meta: Buffer; Incarnation: number } {
    const dice = this.#dice;
    const { name, Addr, Port, Vsn } = nodeAt(dice.below(NAMES.length));
    const mapped = () => join(Buffer.alloc(10), 0xff, 0xff, Addr);
    return {
      name: dice.oneIn(10) ? name + dice.pick(['-é', '.cluster.local'.repeat(4)]) : name,
      Addr: dice.odd() ? dice.bytes(dice.pick([0, 3, 4, 16])) : dice.oneIn(8) ? mapped() : Addr,
      Port: dice.odd() ? dice.pick([0, 65_535]) : Port,
      Vsn: dice.odd(0.3)
        ? dice.either(
            () => Vsn.subarray(0, dice.below(6)),
            () => dice.bytes(6 + dice.below(2)),
          )
        : Vsn,
      Meta: dice.bytes(dice.pick([0, 0, 5, 40])),
      Incarnation: this.#incarnation(),
    };
  }

  #incarnation(): number {
    const dice = this.#dice;
    return dice.odd(0.5) ? dice.pick([0, 2 ** 32 - 2 ** 16 - 1, 2 ** 32 - 1]) : dice.pick([1, 2, 3, 200, 70_000]);
  }

  #pushPull(): Buffer {
    const dice = this.#dice;
    const rows = Array.from({ length: dice.below(5) }, () => {
      const { name, Addr, Port, Meta, Incarnation, Vsn } = this.#node();
      const State = dice.odd(0.5) ? dice.pick([4, 256]) : dice.pick([0, 0, 0, 0, 1, 2, 3]);
      return dice.damaged(writeStruct(dice, { Name: name, Addr, Port, Meta, Incarnation, State, Vsn }), 0.5);
    });
    const state = dice.bytes(dice.pick([0, 0, 9, 60]));
    const header = { Nodes: this.#count(rows.length), UserStateLen: this.#count(state.length), Join: dice.oneIn(2) };
    return join(this.#message('pushPull', header), ...rows, state);
  }

  #userStream(): Buffer {
    const data = this.#dice.bytes(this.#dice.below(60));
    return join(this.#message('user', { UserMsgLen: this.#count(data.length) }), data);
  }

  #count(real: number): number {
    const dice = this.#dice;
    return dice.odd() ? dice.pick([0, Math.max(0, real - 1), real + 1, 65_537, 2 ** 32 - 1]) : real;
  }

  /** The layers around the message of a stream. Members write at most one compress layer. */
  #streamed(message: Buffer): Buffer {
    const dice = this.#dice;
    const body = dice.oneIn(2) ? this.#compressed(message) : message;
    if (!dice.odd()) return body;
    return dice.either(
      () => this.#compressed(dice.oneIn(2) ? body : join(this.#anyHeader(), message)),
      () => this.#checksummed(body),
      () => compound([body]),
      () => join(body, this.#anyHeader(), this.#pushPull()),
      () => (dice.oneIn(2) ? NO_BYTES : this.#compressed(NO_BYTES)),
    );
  }

  #message(type: keyof typeof MESSAGE_TYPE, struct: Struct): Buffer {
    return this.#dice.damaged(join(MESSAGE_TYPE[type], writeStruct(this.#dice, struct)));
  }
}
