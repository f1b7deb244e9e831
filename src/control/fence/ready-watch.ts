/**
 * Tracks since when the app has been listening and its traffic has been passing through the fence. Only during that
 * time does the app's silence show that it is a single-member ring.
 */
import type { FenceParts } from './parts.ts';

/**
 * How long the result of a check stays valid. A longer gap between checks means that the process was frozen, and the
 * data path may not have reported that downtime yet.
 */
export const CHECK_VALID_MS = 10_000;

export interface ReadyWatch {
  /**
   * Returns since when the app has been listening and its traffic has been passing through the fence, or 0 if unknown.
   */
  sinceMs(): number;
  /**
   * Checks again whether the app is listening and its traffic passes through the fence. If `matters` is false, skips
   * the check and discards the last result. Never rejects.
   */
  poll(matters: boolean): Promise<void>;
}

export function createReadyWatch(fence: Pick<FenceParts, 'path'>, now: () => number): ReadyWatch {
  const isReady = async () => {
    const why = await fence.path.notReady();
    return why.path.length + why.app.length === 0;
  };
  let readyMs = 0;
  let answeredMs = 0;
  const stillReadyMs = () => (now() - answeredMs > CHECK_VALID_MS ? 0 : readyMs);
  return {
    sinceMs() {
      const sinceMs = stillReadyMs();
      // If the kernel fallback forwarded gossip while the fence was down, the app may have peers that the fence did not
      // see. So count only the time since that outage ended.
      const downtime = fence.path.absences?.();
      return sinceMs !== 0 && downtime !== undefined && downtime.passed > 0
        ? Math.max(sinceMs, downtime.endMs)
        : sinceMs;
    },
    async poll(matters) {
      const ready = matters && (await isReady().catch(() => false));
      readyMs = ready ? stillReadyMs() || now() : 0;
      answeredMs = now();
    },
  };
}
