/**
 * Tracks what a fence observes about its app: whether the app is reachable, whether it encrypts its gossip, and with
 * which key. The app counts as reachable if the last dial succeeded. `onFault` is called when the app becomes
 * unreachable or reachable again, not on every failed dial.
 */

import { type Keyring, looksEncrypted, type OpenedSeal, SEAL_OVERHEAD_BYTES } from '../core/protocol/encryption.ts';
import { MESSAGE_TYPE } from '../core/protocol/message-type.ts';
import { decodeMessage } from '../core/protocol/messages.ts';
import type { FenceContext } from './contract.ts';

export interface AppHealth {
  /** Whether the last dial succeeded. Undefined before the first dial. */
  up(): boolean | undefined;
  connected(): void;
  /** `why` comes from Ringfence, the kernel or OpenSSL, never from a peer. It may span several lines. */
  failed(why: string): void;
}

/** A boolean that is undefined until it is first set. Threads may share it, so `swap` is atomic. */
export interface SharedFlag {
  get(): boolean | undefined;
  /** Sets the flag and returns its previous value. */
  swap(answer: boolean): boolean | undefined;
}

function localFlag(): SharedFlag {
  let kept: boolean | undefined;
  return {
    get: () => kept,
    swap(answer) {
      const before = kept;
      kept = answer;
      return before;
    },
  };
}

/** The minimum time between two reports that the fence could not open a socket. */
const EXHAUSTION_REPORT_MS = 1_000;

/** Creates the tracker of the app's reachability. Pass a shared `flag` when several threads dial the app. */
export function createAppHealth(context: Pick<FenceContext, 'onFault'>, flag: SharedFlag = localFlag()): AppHealth {
  let reportedMs = Number.NEGATIVE_INFINITY;
  return {
    up: () => flag.get(),
    connected() {
      if (flag.get() === true) return;
      if (flag.swap(true) === false) context.onFault({ code: 'app_reachable', message: 'the app is reachable again' });
    },
    failed(why) {
      // The fence could not even open a socket, which says nothing about the app.
      if (/\b(EMFILE|ENFILE|ENOMEM|ENOBUFS)\b/.test(why)) {
        if (performance.now() - reportedMs < EXHAUSTION_REPORT_MS) return;
        reportedMs = performance.now();
        context.onFault({ code: 'dial_failed', message: `cannot connect to the app: ${oneLine(why)}` });
        return;
      }
      if (flag.swap(false) === false) return;
      context.onFault({ code: 'app_unreachable', message: `the app is not reachable: ${oneLine(why)}` });
    },
  };
}

function oneLine(text: string): string {
  return text.replace(/[^\x20-\x7e]+/g, ' ').trim();
}

// The rest of this file tracks whether the app encrypts its frames. The answer is based on the last packet, request or
// response that the app sent. A fence without keys has no other evidence that its ring is encrypted.

const NO_BYTES = new Uint8Array(0);

/** For each fence, the flag that records whether its app encrypts. */
const seals = new WeakMap<FenceContext, SharedFlag>();

/** For each keyring, the index of the key that the ring last encrypted with. */
const keys = new WeakMap<Keyring, number>();
/** For each keyring, the callback to run when the ring switches to another key. */
const keyWatches = new WeakMap<Keyring, (key: number) => void>();

/** The index of the primary key. memberlist encrypts with the first key (keyring.go). */
const PRIMARY_KEY = 0;

/** Makes `context` record in `flag` whether its app encrypts. The flag is in memory that the fence's threads share. */
export function shareAppSeals(context: FenceContext, flag: SharedFlag): void {
  seals.set(context, flag);
}

/** Makes `other` share the flag in which `context` records whether the app encrypts its gossip. */
export function joinAppSeals(context: FenceContext, other: FenceContext): void {
  seals.set(other, flagOf(context));
}

function flagOf(context: FenceContext): SharedFlag {
  const known = seals.get(context);
  if (known !== undefined) return known;
  const flag = localFlag();
  seals.set(context, flag);
  return flag;
}

/** Whether the app of `context` encrypts its frames. Undefined until a frame has revealed that. */
export function appSeals(context: FenceContext): boolean | undefined {
  return flagOf(context).get();
}

/** Whether the app encrypts its gossip, and the fence has no keys. */
export function lacksKeys(context: FenceContext): boolean {
  return appSeals(context) === true && context.payload.keyring() === undefined;
}

/**
 * Records whether a packet from the app is encrypted. The range from `at` to `end` is the packet's payload (after the
 * label), or the start of the payload.
 */
export function notePacketOfApp(context: FenceContext, bytes: Uint8Array, at = 0, end = bytes.length): void {
  if (at >= end) return;
  const type = bytes[at] as number;
  // The first byte is ambiguous: an encrypted packet begins with its version, 0 or 1, and a plaintext ping with its
  // type, 0. A ping's second byte is a msgpack map header, but one in sixteen encrypted packets has such a byte by
  // chance. In that case, only decoding tells them apart.
  if (type > 1) note(context, false);
  else if (((bytes[at + 1] as number) & 0xf0) !== 0x80) {
    if (end - at >= SEAL_OVERHEAD_BYTES) note(context, true);
  } else if (flagOf(context).get() !== false && isPing(bytes.subarray(at, end))) note(context, false);
}

/** Whether the bytes are a real ping. Random ciphertext does not contain a field name such as SeqNo. */
function isPing(bytes: Uint8Array): boolean {
  const message = decodeMessage(bytes);
  return message.ok && 'SeqNo' in message.value && message.value.SeqNo !== 0;
}

/** Writes the flag only when it changes, because this runs for every packet. */
function note(context: FenceContext, sealed: boolean): void {
  const flag = flagOf(context);
  if (flag.get() !== sealed) flag.swap(sealed);
}

/** Records whether the app's request or response is encrypted. `first` starts after the label. */
export function noteStreamOfApp(context: FenceContext, first: Uint8Array): void {
  if (first.length > 0) note(context, first[0] === MESSAGE_TYPE.encrypt);
}

/**
 * Records whether a connection that the app dialled is encrypted. The connection carries either a stream or a single
 * dskit packet. `first` is the start of the payload, and is undefined if no bytes have arrived yet.
 */
export function noteDialOfApp(context: FenceContext, kind: 'packet' | 'stream', first: Uint8Array = NO_BYTES): void {
  if (kind === 'packet') notePacketOfApp(context, first);
  else noteStreamOfApp(context, first);
}

/**
 * Whether a packet to the app may be encrypted with a key that the fence does not have. If the app itself sends
 * plaintext, the ring is not encrypted, so the result is false. Otherwise the result is true for any packet that looks
 * encrypted.
 */
export function mayBeSealed(context: FenceContext, packet: Uint8Array): boolean {
  return flagOf(context).get() !== false && looksEncrypted(packet);
}

/**
 * Records which key the ring currently encrypts with, given the key that decrypted a member's frame. That member is
 * either the app, or a peer that replied to a ping.
 */
export function noteSealOfMember(opened: Pick<OpenedSeal, 'keyring' | 'key'> | undefined): void {
  if (opened === undefined || keys.get(opened.keyring) === opened.key) return;
  keys.set(opened.keyring, opened.key);
  keyWatches.get(opened.keyring)?.(opened.key);
}

/**
 * Calls `onChange` whenever this thread sees the members switch to another key of `keyring`, so that the caller can
 * notify other threads.
 */
export function watchKeyOfRing(keyring: Keyring, onChange: (key: number) => void): void {
  keyWatches.set(keyring, onChange);
}

/**
 * Returns the index of the key to encrypt with, when there is no received frame whose key could be reused. This is the
 * key that this thread last saw the members use, or the primary key if it has seen none. The primary key is not always
 * right, because during a key rotation the members and this fence's key files change at different times.
 */
export function keyOfRing(keyring: Keyring): number {
  return keys.get(keyring) ?? PRIMARY_KEY;
}
