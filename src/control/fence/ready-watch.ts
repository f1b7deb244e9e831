/** Finds out since when the app listens and its traffic passes the fence. Only then does the app's silence show that it is a ring of one. */
import type { FenceParts } from './parts.ts';

/** An answer counts for this long, ms. A longer gap means that the process was frozen, and the absence may not have been reported yet. */
export const ANSWER_LIFE_MS = 10_000;

export interface ReadyWatch {
  /** 0 while that is not known. */
  sinceMs(): number;
  /** Checks again if `matters`, and else forgets the answer. Never rejects. */
  look(matters: boolean): Promise<void>;
}

export function createReadyWatch(fence: Pick<FenceParts, 'path'>, now: () => number): ReadyWatch {
  const isReady = async () => {
    const why = await fence.path.notReady();
    return why.path.length + why.app.length === 0;
  };
  let readyMs = 0;
  let answeredMs = 0;
  const stillReadyMs = () => (now() - answeredMs > ANSWER_LIFE_MS ? 0 : readyMs);
  return {
    sinceMs() {
      const sinceMs = stillReadyMs();
      // While the fence was away, the kernel may have passed the gossip of a whole ring unseen.
      const away = fence.path.absences?.();
      return sinceMs !== 0 && away !== undefined && away.passed > 0 ? Math.max(sinceMs, away.endMs) : sinceMs;
    },
    async look(matters) {
      const ready = matters && (await isReady().catch(() => false));
      readyMs = ready ? stillReadyMs() || now() : 0;
      answeredMs = now();
    },
  };
}
