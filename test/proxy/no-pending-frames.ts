import type { PendingFrames } from '../../src/proxy/contract.ts';

/** For a path on which no frame waits. */
export const NO_PENDING_FRAMES: PendingFrames = {
  wait: () => false,
  ask: () => undefined,
  answered: () => undefined,
  isUnanswered: () => false,
  waiting: () => 0,
};
