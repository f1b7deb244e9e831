/** Finds out since when the app listens and its traffic passes the fence. Only then does the app's silence show that it is a ring of one. */

export interface ReadyWatch {
  /** 0 while that is not known. */
  sinceMs(): number;
  /** Checks again if `matters`, and else forgets the answer. Never rejects. */
  look(matters: boolean): Promise<void>;
}

export function createReadyWatch(isReady: () => Promise<boolean>, now: () => number): ReadyWatch {
  let sinceMs = 0;
  return {
    sinceMs: () => sinceMs,
    async look(matters) {
      const ready = matters && (await isReady().catch(() => false));
      sinceMs = ready ? sinceMs || now() : 0;
    },
  };
}
