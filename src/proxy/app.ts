/** Whether the app answers, told by what happens when it is dialled. One fault is reported for each change, not for each failure. */

import type { OpenedSeal } from '../protocol/encryption.ts';
import { type Keyring, looksEncrypted } from '../protocol/encryption.ts';
import { MESSAGE_TYPE } from '../protocol/message-type.ts';
import { decodeMessage } from '../protocol/messages.ts';
import type { FenceContext } from './engine.ts';

export interface AppHealth {
  /** Undefined before the first try. */
  up(): boolean | undefined;
  connected(): void;
  /** `why` is our own, the kernel's or OpenSSL's text, never a peer's; it may have lines. */
  failed(why: string): void;
}

/** Where an answer is kept, undefined until there is one; shared between threads, so taken and changed in one step. */
export interface SharedFlag {
  get(): boolean | undefined;
  /** Gives what it was before. */
  swap(answer: boolean): boolean | undefined;
}

/** A place of one thread. */
function ownPlace(): SharedFlag {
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

/** `place`: shared where several threads dial the app. */
export function createAppHealth(context: Pick<FenceContext, 'onFault'>, place: SharedFlag = ownPlace()): AppHealth {
  return {
    up: () => place.get(),
    connected() {
      if (place.get() === true) return;
      if (place.swap(true) === false) context.onFault({ code: 'app_reachable', message: 'the app is reachable again' });
    },
    failed(why) {
      if (place.swap(false) === false) return;
      context.onFault({ code: 'app_unreachable', message: `the app is not reachable: ${oneLine(why)}` });
    },
  };
}

function oneLine(text: string): string {
  return text.replace(/[^\x20-\x7e]+/g, ' ').trim();
}

// Whether the app of a fence writes sealed frames or plain ones, by the last bytes that it was seen to write: packets, dials, answers. It
// is the only evidence of a fence without keys that its ring is encrypted.

const NO_BYTES = new Uint8Array(0);

/** Where the answer is kept for each fence. */
const seals = new WeakMap<FenceContext, SharedFlag>();

/** The key that the ring last sealed with, by its place in the keyring that opened it. */
const keys = new WeakMap<Keyring, number>();
/** Who is told when that changes. */
const keyWatches = new WeakMap<Keyring, (key: number) => void>();

/** memberlist keyring.go: the first key is the one to seal with. */
const PRIMARY_KEY = 0;

/** The shortest sealed packet: version, nonce and tag (memberlist security.go `encryptOverhead`). */
const SEALED_MIN_BYTES = 29;

/** Keeps the answer for `context` in `place` from now on: memory that the threads of a fence share. */
export function shareAppSeals(context: FenceContext, place: SharedFlag): void {
  seals.set(context, place);
}

/** Keeps the answer for `other` where `context` has it. */
export function joinAppSeals(context: FenceContext, other: FenceContext): void {
  seals.set(other, placeOf(context));
}

function placeOf(context: FenceContext): SharedFlag {
  const known = seals.get(context);
  if (known !== undefined) return known;
  const place = ownPlace();
  seals.set(context, place);
  return place;
}

/** Whether the app of `context` writes sealed frames; undefined while nothing that tells was seen. */
export function appSeals(context: FenceContext): boolean | undefined {
  return placeOf(context).get();
}

/** A packet of the app after its label, or its first bytes, from `at` to `end`. */
export function notePacketOfApp(context: FenceContext, bytes: Uint8Array, at = 0, end = bytes.length): void {
  if (at >= end) return;
  const type = bytes[at] as number;
  // A sealed packet begins with its version, 0 or 1; so does a ping, whose map of fields follows, as in one of sixteen sealed ones.
  if (type > 1) note(context, false);
  else if (((bytes[at + 1] as number) & 0xf0) !== 0x80) {
    if (end - at >= SEALED_MIN_BYTES) note(context, true);
  } else if (placeOf(context).get() !== false && isPing(bytes.subarray(at, end))) note(context, false);
}

/** No chance makes up the name of a field. */
function isPing(bytes: Uint8Array): boolean {
  const message = decodeMessage(bytes);
  return message.ok && 'SeqNo' in message.value && message.value.SeqNo !== 0;
}

/** Written only where it changes: it is asked for every packet. */
function note(context: FenceContext, sealed: boolean): void {
  const place = placeOf(context);
  if (place.get() !== sealed) place.swap(sealed);
}

/** `first`: the first bytes of a stream's message of the app after its label, a dial's or an answer's. */
export function noteStreamOfApp(context: FenceContext, first: Uint8Array): void {
  if (first.length > 0) note(context, first[0] === MESSAGE_TYPE.encrypt);
}

/** `first`: the same of a connection that the app dialled, which may be dskit's for one packet; undefined when nothing came yet. */
export function noteDialOfApp(context: FenceContext, kind: 'packet' | 'stream', first: Uint8Array = NO_BYTES): void {
  if (kind === 'packet') notePacketOfApp(context, first);
  else noteStreamOfApp(context, first);
}

/**
 * Whether a packet towards the app may be sealed under a key that is not at hand: unless the app writes plain frames, anything that
 * looks so. A plaintext ring has no such packets, whatever they look like.
 */
export function mayBeSealed(context: FenceContext, packet: Uint8Array): boolean {
  return placeOf(context).get() !== false && looksEncrypted(packet);
}

/** A frame that a member wrote, the app or one that answered a ping, was opened: with this key of this keyring. */
export function noteSealOfMember(opened: Pick<OpenedSeal, 'keyring' | 'key'> | undefined): void {
  if (opened === undefined || keys.get(opened.keyring) === opened.key) return;
  keys.set(opened.keyring, opened.key);
  keyWatches.get(opened.keyring)?.(opened.key);
}

/** Calls `onChange` whenever `keyring`'s members are seen to seal with another of its keys, here: so that other threads learn of it. */
export function watchKeyOfRing(keyring: Keyring, onChange: (key: number) => void): void {
  keyWatches.set(keyring, onChange);
}

/**
 * The key to seal with where no frame tells one: what the members were last seen to seal with in this thread, because a change of
 * keys reaches them and this fence's files at different times; the primary key of the files before that.
 */
export function keyOfRing(keyring: Keyring): number {
  return keys.get(keyring) ?? PRIMARY_KEY;
}
