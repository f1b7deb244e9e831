/**
 * Tracks how long the app has been ready. The app is ready while it is listening and its traffic passes through the
 * fence. If an app sends no gossip, it may be the only member of its ring. But its silence counts as evidence only
 * while the app is ready.
 */
import type { DataPath } from '../../proxy/contract.ts';

/**
 * How long the result of a readiness check stays valid. A longer gap between two checks means that this process was
 * frozen. The result must then expire by itself, because the code that forwards gossip may not have reported the freeze
 * yet.
 */
export const CHECK_VALID_MS = 10_000;

export interface ReadyWatch {
  /** Returns when the app became ready, or 0 if unknown. */
  sinceMs(): number;
  /** Checks again. If the result does not matter at present, only discards the last one. Never rejects. */
  poll(matters: boolean): Promise<void>;
}

export function createReadyWatch(path: Pick<DataPath, 'notReady' | 'absences'>, now: () => number): ReadyWatch {
  const isReady = async () => {
    const why = await path.notReady();
    return why.path.length + why.app.length === 0;
  };
  let readyMs = 0;
  let answeredMs = 0;
  const stillReadyMs = () => (now() - answeredMs > CHECK_VALID_MS ? 0 : readyMs);
  return {
    sinceMs() {
      const sinceMs = stillReadyMs();
      // If the kernel fallback forwarded gossip while the fence was down, the app may have peers that the fence did not
      // see. So treat the app as ready only since that outage ended.
      const downtime = path.absences?.();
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
