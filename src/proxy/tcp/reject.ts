/**
 * Tells the client of a rejected stream why the stream was rejected. A push/pull client writes its whole state before
 * it reads. So the fence must drain the rest of the request, while the error message waits in the client's receive
 * buffer. If the fence closed the socket earlier, the connection would be reset and the error message would be lost.
 */
import { FENCE_ERROR_PREFIX } from '../../core/gossip/history/gossip-failures.ts';
import type { Direction } from '../../core/policy/decide.ts';
import { type RejectReason, SHIELD_REASONS } from '../../core/policy/reason.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { encodeErrorFrame } from '../../core/protocol/messages.ts';
import { MALFORMED_REASONS } from '../../core/protocol/reason.ts';
import type { StreamHeader } from '../../core/protocol/stream-header.ts';
import type { StreamSettings } from '../contract.ts';
import type { Timer, Timers } from '../timers.ts';
import type { StreamObserver } from './payload.ts';
import { IdleOwner, reset, type SocketOwner, type StreamSocket } from './socket.ts';

/** How many characters of a foreign label an error message includes. This is enough to recognise the label. */
const LABEL_TEXT_MAX_CHARS = 128;

const MALFORMED: ReadonlySet<string> = new Set(MALFORMED_REASONS);
const SHIELDED: ReadonlySet<string> = new Set(SHIELD_REASONS);

export interface RejectedStream {
  readonly header: StreamHeader;
  readonly direction: Direction;
  readonly reason: RejectReason;
  /** Encrypts the response to an encrypted request. Undefined if the request is not encrypted, or there are no keys. */
  readonly seal: ((answer: Uint8Array) => Uint8Array) | undefined;
  /** Inspects the rest of the request while the fence discards it. It has already received the start. */
  readonly watch: StreamObserver | undefined;
  readonly timers: Timers;
}

/**
 * Responds to the client as configured in `rejectStreams`, and closes the socket within the drain limits. The caller
 * must forward the socket's events to the returned owner.
 */
export function rejectStream(socket: StreamSocket, stream: RejectedStream, settings: StreamSettings): SocketOwner {
  const { header, seal } = stream;
  const { rejectStreams } = settings;
  const drain = new Drain(stream, settings);
  // Only the client of a memberlist stream can read an error frame. A client that encrypted its request would refuse an
  // error frame in plaintext.
  const explainable =
    header.kind === 'stream' &&
    (header.transport === 'native' || header.transport === 'dskit' || isAlertmanagerStream(header)) &&
    (header.messageType !== MESSAGE_TYPE.encrypt || seal !== undefined);
  if (rejectStreams === 'explain' && explainable) {
    const answer = encodeErrorFrame(`${FENCE_ERROR_PREFIX}${explain(stream)}`);
    socket.end(seal === undefined ? answer : seal(answer));
    drain.start(socket);
  } else if (rejectStreams === 'silent' || (rejectStreams === 'explain' && header.kind === 'packet')) {
    drain.start(socket);
  } else reset(socket);
  return drain;
}

/**
 * Whether the client sent an Alertmanager STREAM frame, which means that it will read a response. An Alertmanager
 * client that sent no such frame might only write packets, and so never see an error frame. The fence resets that
 * client's connection instead, which makes the client reconnect.
 */
function isAlertmanagerStream({ transport, labelAt }: StreamHeader): boolean {
  return transport === 'alertmanager' && labelAt > 0;
}

/** Discards the rest of the client's data, then closes the socket. Limited in bytes and time. */
class Drain extends IdleOwner {
  readonly #watch: StreamObserver | undefined;
  readonly #timers: Timers;
  readonly #limits: StreamSettings['limits'];
  #timer: Timer | undefined;
  #bytes = 0;

  constructor({ watch, timers }: RejectedStream, { limits }: StreamSettings) {
    super();
    this.#watch = watch;
    this.#timers = timers;
    this.#limits = limits;
  }

  start(socket: StreamSocket): void {
    this.#timer = this.#timers.set(this.#limits.rejectDrainMs, () => socket.destroy());
    if (socket.readableEnded) this.onEnd(socket);
    else socket.resume();
  }

  override onData(socket: StreamSocket, chunk: Buffer): void {
    this.#bytes += chunk.length;
    if (this.#bytes > this.#limits.rejectDrainBytes) socket.destroy();
    else this.#watch?.push(chunk);
  }

  override onEnd(socket: StreamSocket): void {
    this.#watch?.end(true);
    socket.end();
  }

  override onClose(): void {
    this.#timer?.clear();
    this.#watch?.end(false);
  }
}

/**
 * Returns the text of the error frame. It includes the client's label but never the ring's, so that a rejected peer
 * does not learn which label would be accepted.
 */
function explain({ header, direction, reason }: RejectedStream): string {
  if (MALFORMED.has(reason)) return `the stream's label header is malformed (${reason})`;
  if (reason === 'label_foreign') return `label "${escapeLabel(header.label)}" is not accepted here`;
  if (reason === 'label_missing') return 'streams without a label are not accepted here';
  if (SHIELDED.has(reason) || reason === 'hold_limit') return `the stream is not let through (${reason})`;
  const side = direction === 'outbound' ? 'the peer that was dialled' : 'the peer';
  const label = header.label.length === 0 ? 'without a label' : `with label "${escapeLabel(header.label)}"`;
  return `${side} is not admitted (stream ${label})`;
}

/** Formats a label for any log line: printable ASCII stays, other bytes become \\xNN, and long labels are truncated. */
export function escapeLabel(label: Uint8Array): string {
  let out = '';
  for (const byte of label) {
    const plain = byte >= 0x20 && byte < 0x7f && byte !== 0x22 && byte !== 0x5c;
    const next = plain ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, '0')}`;
    if (out.length + next.length > LABEL_TEXT_MAX_CHARS) return `${out}…`;
    out += next;
  }
  return out;
}
