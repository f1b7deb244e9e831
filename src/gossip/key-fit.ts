/**
 * Tells whether the fence's gossip keys are the ring's. What the app encrypts decides, because anybody can send bytes that no key opens. Frames
 * of peers count only until the keys have opened one: a listen fence sees little of what its app sends.
 */
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** Frames in a row that no key opens before the keys count as wrong. */
export const MISSES_MIN = 3;

/** How long the last of them counts, ms. Members exchange their state every 30 to 60 seconds, in large rings every few minutes. */
export const MISS_VALID_MS = 600_000;

export const KEYS_MISMATCH_TEXT =
  "no key of encryption.keyFiles opens this ring's gossip. It passes unread: no shield, members, merge alarm or reseal. Put the key that the app encrypts with into the files";

export interface KeyFit {
  /** Notes an encrypted frame that the keys were tried on. */
  note(source: FrameSource, opened: boolean): void;
  /** The key files changed, so what the earlier keys opened proves nothing. */
  keysChanged(): void;
  mismatch(nowMs: number): boolean;
}

/** Calls `onChange` when a frame begins or ends a mismatch. */
export function createKeyFit(onChange: (mismatch: boolean) => void): KeyFit {
  let misses = 0;
  let missedMs = 0;
  let hasOpened = false;
  let missedApp = false;
  const mismatch = (nowMs: number): boolean => misses >= MISSES_MIN && nowMs - missedMs <= MISS_VALID_MS;
  return {
    note(source, opened) {
      if (!isOwnGossip(source)) return;
      if (!isFromPeer(source)) missedApp = !opened;
      // While a key is changed, peers and the app encrypt with different ones.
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
    },
    mismatch,
  };
}
