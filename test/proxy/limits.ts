/** Bounds of streams and sessions that suit tests. */
import type { PathLimits } from '../../src/proxy/contract.ts';

export const LIMITS: PathLimits = {
  // Far above what anything takes, also on a busy machine: who tests a time-out sets it, or has time pass by hand.
  headerTimeoutMs: 60_000,
  connectTimeoutMs: 60_000,
  idleTimeoutMs: 60_000,
  streams: 256,
  streamsPerPeer: 256,
  sessions: 64,
  sessionIdleMs: 60_000,
  rejectDrainMs: 60_000,
  rejectDrainBytes: 64 * 1024 * 1024,
  holdTimeoutMs: 60_000,
  holdBytes: 32 * 1024 * 1024,
  holdBytesTotal: 128 * 1024 * 1024,
  pushPullNodes: 65_536,
  userStateBytes: 20_971_520,
  decompressedBytes: 41_943_040,
  announcedBytes: 512 * 1024 * 1024,
};
