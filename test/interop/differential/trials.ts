/** Gives each frame to a member without a fence, and through a fence to an app. What the app sends in return goes out through the fence. */
import { hexOf } from '../../../src/core/protocol/codec/text.ts';
import {
  createKeyring,
  type OpenedFrame,
  openSealedPacket,
  openSealedStream,
} from '../../../src/core/protocol/encryption.ts';
import { MESSAGE_TYPE } from '../../../src/core/protocol/message-type.ts';
import { decodePushPull, decompressStream } from '../../../src/core/protocol/messages.ts';
import { OWN } from '../../proxy/harness.ts';
import { type Handled, MemoryFence } from './fence.ts';
import { APP_LABEL, dskitPacket, dskitStream, type Frame, labelHeader, RING_KEY, RING_LABEL } from './frames.ts';
import { askMembers, type Effect, type Question } from './oracle.ts';
import type { Setup } from './setups.ts';

/** What a frame led to, in a form that is equal for equal members. */
export interface Outcome {
  /** As in Effect. */
  readonly nodes: readonly string[];
  readonly delivered: readonly string[];
  /** The packets and the answer that reached the wire, decrypted. An error message is no answer. */
  readonly sent: readonly string[];
  readonly crashed: boolean;
}

export interface Trial {
  readonly setup: Setup;
  readonly frame: Frame;
  /** What the member without a fence told of the frame. */
  readonly told: Effect;
  readonly unfenced: Outcome;
  readonly handled: Handled;
  readonly fenced: Outcome;
}

/** The positions of the two members for the oracle. */
const REFERENCE = 0;
const APP = 1;

const NO_BYTES = Buffer.alloc(0);
const RING_HEADER = labelHeader(RING_LABEL);
const KEYRING = createKeyring([RING_KEY]);

export function runTrials(program: string, isDskit: boolean, setup: Setup, frames: readonly Frame[]): Trial[] {
  const ask = (questions: readonly Question[]): Effect[] =>
    askMembers(program, [setup.reference, setup.app], questions);
  const fence = new MemoryFence(setup.fence);
  const way = new WayOut(fence, isDskit, setup.isEncrypted);
  // The app joins first. That shows the fence whether the app encrypts, and gives the request that answers follow.
  const joinOfApp = way.dialled(ask([{ member: APP, kind: 'answer', bytes: NO_BYTES }])[0]?.written);
  fence.request('outbound', joinOfApp);

  const handled = frames.map(({ kind, bytes, seed }): Handled => {
    const cuts = Array.from({ length: seed % 4 }, (_, i) => (seed >> 2) % (17 + 100 * i));
    if (kind === 'datagram') return fence.datagram('inbound', bytes);
    return kind === 'answer' ? fence.answer('outbound', joinOfApp, bytes, cuts) : fence.request('inbound', bytes, cuts);
  });
  const ofReference = ask(frames.map(({ kind, bytes }) => ({ member: REFERENCE, kind, bytes })));
  const ofApp = ask(
    frames.flatMap(({ kind }, i) => {
      const bytes = handled[i]?.bytes ?? (kind === 'answer' ? NO_BYTES : undefined);
      return bytes === undefined ? [] : [{ member: APP, kind, bytes }];
    }),
  ).values();
  return frames.map((frame, i) => {
    const [told, done] = [ofReference[i] as Effect, handled[i] as Handled];
    const effect = done.bytes === undefined && frame.kind !== 'answer' ? {} : (ofApp.next().value as Effect);
    const [unfenced, fenced] = [way.outcome(frame, told, false), way.outcome(frame, effect, true)];
    return { setup, frame, told, unfenced, handled: done, fenced };
  });
}

/** Brings what a member sent to the wire, through the fence or past it, and reads it there as a member of the ring would. */
class WayOut {
  readonly #fence: MemoryFence;
  readonly #isDskit: boolean;
  readonly #isEncrypted: boolean;

  constructor(fence: MemoryFence, isDskit: boolean, isEncrypted: boolean) {
    this.#fence = fence;
    this.#isDskit = isDskit;
    this.#isEncrypted = isEncrypted;
  }

  outcome(frame: Frame, effect: Effect, isFenced: boolean): Outcome {
    const { nodes = [], delivered = [], packets = [], written, crash } = effect;
    const sent = packets.map(({ to, hex }) => `to ${to}: ${this.#packet(Buffer.from(hex, 'hex'), isFenced)}`);
    if (written !== undefined) {
      const text = frame.kind === 'answer' ? this.#join(written, isFenced) : this.#answer(frame, written, isFenced);
      if (text !== undefined) sent.push(text);
    }
    return { nodes, delivered, sent, crashed: crash !== undefined };
  }

  /** All bytes of a connection on which memberlist wrote `written`. */
  dialled(written = ''): Buffer {
    const stream = Buffer.from(written, 'hex');
    return this.#isDskit ? dskitStream(stream) : stream;
  }

  #packet(packet: Buffer, isFenced: boolean): string {
    const wire = isFenced ? this.#fencedPacket(packet) : packet;
    const body = after(RING_HEADER, wire);
    const opened = body && this.#decrypted(body, openSealedPacket);
    return opened?.form === 'label' ? hexOf(opened.plain) : unreadable(wire);
  }

  #fencedPacket(packet: Buffer): Buffer | undefined {
    if (!this.#isDskit) return this.#fence.datagram('outbound', packet).bytes;
    const { bytes } = this.#fence.request('outbound', dskitPacket(packet));
    const inner = bytes?.subarray(2 + (bytes[1] ?? 0), -16);
    return inner !== undefined && bytes?.equals(dskitPacket(inner)) ? inner : undefined;
  }

  #join(written: string, isFenced: boolean): string | undefined {
    const request = this.dialled(written);
    const wire = isFenced ? this.#fence.request('outbound', request).bytes : request;
    const body = after(this.dialled(hexOf(RING_HEADER)), wire);
    return body === undefined ? unreadable(wire) : this.#streamMessage(body);
  }

  #answer({ bytes }: Frame, written: string, isFenced: boolean): string | undefined {
    const answer = Buffer.from(written, 'hex');
    const wire = isFenced ? this.#fence.answer('inbound', bytes, answer).bytes : answer;
    return wire && this.#streamMessage(wire);
  }

  /** Undefined for an error message. The rows of a push/pull are sorted, because members shuffle them. */
  #streamMessage(body: Buffer): string | undefined {
    // If the fence cannot decrypt a request, the app's error keeps the app's label for a peer that last used that label.
    const decrypted = this.#decrypted(body, openSealedStream) ?? withAppLabel(body);
    const opened = decrypted && decompressStream(decrypted.plain);
    if (!opened?.ok) return unreadable(body);
    const { message } = opened.value;
    if (message[0] === MESSAGE_TYPE.err) return undefined;
    if (decrypted?.form !== 'label') return unreadable(body);
    const table = decodePushPull(message);
    if (!table.ok) return hexOf(message);
    const { join, nodes, userState } = table.value;
    const rows = nodes.map((row) =>
      Object.values(row).map((value) => (typeof value === 'object' ? hexOf(value) : value)),
    );
    return `push/pull ${join} ${hexOf(userState)} ${rows.sort().join(' ')}`;
  }

  /** A member of the ring can read only the form `label`. */
  #decrypted(body: Buffer, open: typeof openSealedPacket): Pick<OpenedFrame, 'plain' | 'form'> | undefined {
    if (!this.#isEncrypted) return { plain: body, form: 'label' };
    const opened = open(KEYRING, body, OWN);
    return opened.ok ? opened.value : undefined;
  }
}

function withAppLabel(body: Buffer): { plain: Uint8Array; form: 'app' } | undefined {
  const opened = openSealedStream(KEYRING, body, Buffer.from(APP_LABEL));
  return opened.ok ? { plain: opened.value.plain, form: 'app' } : undefined;
}

/** What follows `prefix`; undefined if the bytes do not begin with it. */
function after(prefix: Buffer, bytes: Buffer | undefined): Buffer | undefined {
  return bytes?.subarray(0, prefix.length).equals(prefix) ? bytes.subarray(prefix.length) : undefined;
}

function unreadable(wire: Buffer | undefined): string {
  return wire === undefined ? 'nothing' : `unreadable ${hexOf(wire)}`;
}
