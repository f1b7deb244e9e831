/** Finds out since when the app listens and its traffic passes the fence. Only then does the app's silence show that it is a ring of one. */
import type { FenceParts } from './parts.ts';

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
  let sinceMs = 0;
  return {
    sinceMs: () => sinceMs,
    async look(matters) {
      const ready = matters && (await isReady().catch(() => false));
      sinceMs = ready ? sinceMs || now() : 0;
    },
  };
}
