/**
 * Detects that the fence's gossip keys do not match the ring's keys. Anyone can send bytes that no key decrypts, so the
 * check relies on the app's own frames. However, in listen mode the fence does not intercept the app's traffic, so it
 * sees little of what the app sends. A peer's frame that fails to decrypt therefore counts too, unless the keys have
 * already decrypted some other frame.
 */
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** How many frames in a row must fail to decrypt before the keys count as wrong. */
export const MISSES_MIN = 3;

/**
 * How long the last decryption failure stays relevant. Members exchange their state every 30 to 60 seconds, or every
 * few minutes in large rings.
 */
export const MISS_VALID_MS = 600_000;

export const KEYS_MISMATCH_TEXT =
  "no key in encryption.keyFiles decrypts this ring's gossip. The gossip is forwarded without inspection, so the malformed-message filter, the member list, merge detection and encryption.reseal do not work. Add the app's key to encryption.keyFiles";

/** Returns the message for a key mismatch. `peer` is the result of KeyFit.fittingPeer. */
export function mismatchText(peer: string | undefined): string {
  if (peer === undefined) return KEYS_MISMATCH_TEXT;
  return `the app has the wrong key: encryption.keyFiles decrypts gossip from other members (${peer}), but not from the app. Give the app the ring's current key. If you are rotating the key, add the new key to encryption.keyFiles`;
}

export interface KeyFit {
  /** Records an attempt to decrypt a frame. `opened` is true if it succeeded. */
  note(source: FrameSource, opened: boolean): void;
  /** Discards the results that were recorded with the previous keys. */
  keysChanged(): void;
  mismatch(nowMs: number): boolean;
  /** When a frame last failed to decrypt while the keys counted as wrong, or 0 if never. */
  lastMismatchMs(): number;
  /** If the keys fail on the app's frames but still decrypt a peer's, returns that peer's address. */
  fittingPeer(nowMs: number): string | undefined;
}

/** Calls `onChange` when a frame shows that the keys no longer match the ring's, or that they match again. */
export function createKeyFit(onChange: (mismatch: boolean) => void): KeyFit {
  let misses = 0;
  let missedMs = 0;
  let mismatchMs = 0;
  let hasOpened = false;
  let missedApp = false;
  let fitting: FrameSource | undefined;
  const mismatch = (nowMs: number): boolean => misses >= MISSES_MIN && nowMs - missedMs <= MISS_VALID_MS;
  return {
    note(source, opened) {
      if (!isOwnGossip(source)) return;
      if (opened && isFromPeer(source)) fitting = source;
      // A frame from before the app or that peer changed its key does not show which key the ring uses now.
      const isKeyChange = isFromPeer(source) ? source.peer.address === fitting?.peer.address : !missedApp;
      if (!opened && isKeyChange) fitting = undefined;
      if (!isFromPeer(source)) missedApp = !opened;
      // During a key rotation, peers and the app encrypt with different keys. So ignore a peer's frame in two cases:
      // - The frame decrypts, but the app's last frame did not.
      // - The frame does not decrypt, but the keys have already decrypted another frame.
      else if (opened ? missedApp : hasOpened) return;
      const before = mismatch(source.atMs);
      hasOpened ||= opened;
      misses = opened ? 0 : misses + 1;
      if (!opened) missedMs = source.atMs;
      if (mismatch(source.atMs)) mismatchMs = source.atMs;
      if (mismatch(source.atMs) !== before) onChange(!before);
    },
    keysChanged() {
      hasOpened = false;
      missedApp = false;
      fitting = undefined;
    },
    mismatch,
    lastMismatchMs: () => mismatchMs,
    fittingPeer: (nowMs) =>
      missedApp && fitting !== undefined && nowMs - fitting.atMs <= MISS_VALID_MS ? fitting.peer.address : undefined,
  };
}
