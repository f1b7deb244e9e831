/**
 * Detects that the fence's gossip keys are not the ring's. The app's own frames decide, because anybody can send bytes that no key
 * decrypts. Frames of peers count too, because a listen fence sees little of what its app sends, but only until the keys have decrypted
 * one.
 */
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** How many frames in a row must fail to decrypt before the keys count as wrong. */
export const MISSES_MIN = 3;

/** How long the last failure counts, in ms. Members exchange their state every 30 to 60 seconds, and in large rings every few minutes. */
export const MISS_VALID_MS = 600_000;

export const KEYS_MISMATCH_TEXT =
  "no key in encryption.keyFiles decrypts this ring's gossip. It is forwarded without inspection, so the malformed-message filter (shield), the member list, merge detection and encryption.reseal do not work. Add the app's key to those files";

/** What to tell the operator of a mismatch. `peer`: KeyFit.fittingPeer. */
export function mismatchText(peer: string | undefined): string {
  if (peer === undefined) return KEYS_MISMATCH_TEXT;
  return `the app has the wrong key: encryption.keyFiles decrypts gossip from other members (${peer}), but not from the app. Give the app the ring's current key. If you are rotating the key, add the new key to those files`;
}

export interface KeyFit {
  /** Notes an encrypted frame that the keys were tried on. */
  note(source: FrameSource, opened: boolean): void;
  /** The key files changed, so what the earlier keys decrypted proves nothing. */
  keysChanged(): void;
  mismatch(nowMs: number): boolean;
  /** The address of a peer whose frame the keys lately decrypted, while they fail on the app's. */
  fittingPeer(nowMs: number): string | undefined;
}

/** Calls `onChange` when a frame begins or ends a mismatch. */
export function createKeyFit(onChange: (mismatch: boolean) => void): KeyFit {
  let misses = 0;
  let missedMs = 0;
  let hasOpened = false;
  let missedApp = false;
  let fitting: FrameSource | undefined;
  const mismatch = (nowMs: number): boolean => misses >= MISSES_MIN && nowMs - missedMs <= MISS_VALID_MS;
  return {
    note(source, opened) {
      if (!isOwnGossip(source)) return;
      if (opened && isFromPeer(source)) fitting = source;
      if (!isFromPeer(source)) missedApp = !opened;
      // During a key rotation, peers and the app encrypt with different keys.
      else if (opened ? missedApp : hasOpened) return;
      const before = mismatch(source.atMs);
      hasOpened ||= opened;
      misses = opened ? 0 : misses + 1;
      if (!opened) missedMs = source.atMs;
      if (mismatch(source.atMs) !== before) onChange(!before);
    },
    keysChanged() {
      hasOpened = false;
      missedApp = false;
      fitting = undefined;
    },
    mismatch,
    fittingPeer: (nowMs) =>
      missedApp && fitting !== undefined && nowMs - fitting.atMs <= MISS_VALID_MS ? fitting.peer.address : undefined,
  };
}
