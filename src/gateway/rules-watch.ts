/** Proves again and again that gossip gets through the rules of a pod at `observe`, because another program may change the pod's network at any time. */
import type { Fence } from '../fence/fence.ts';
import type { Clock } from '../process/clock.ts';
import { oneLine } from '../process/exit.ts';
import type { Log } from '../telemetry/log/log.ts';

/** The time between two proofs, ms. */
export const PROOF_INTERVAL_MS = 10_000;
/** The same after a failure, ms. */
export const PROOF_RETRY_MS = 300;
/** The rules count as broken after this many failures in a row. */
export const PROOF_FAILURES_MAX = 3;

export interface RulesWatch {
  /** Why the rules must be removed. Undefined while they work, and from `accept` on, where nothing foreign may get through. */
  whyBroken(): string | undefined;
  stop(): void;
}

/** A fence that does not know its ring's stage yet counts by its default stage: behind broken rules it may never see a peer that it could ask. */
export function isObserving(fences: readonly Fence[]): boolean {
  return fences.every(({ adoption }) => adoption.machine.stage() === 'observe');
}

/** Resolves to the first problem of any fence. Rejects where the proof cannot be made now. */
export async function proveFences(fences: readonly Fence[]): Promise<string | undefined> {
  const problems = await Promise.all(fences.map(({ path }) => path.proveRules?.()));
  return problems.find((problem) => problem !== undefined);
}

/** Begins the first proof at once. */
export function watchRules(fences: readonly Fence[], clock: Clock, log: Pick<Log, 'info'>): RulesWatch {
  let failures = 0;
  let problem: string | undefined;
  let lastObstacle: string | undefined;
  let isStopped = false;
  let cancel = () => {};
  const prove = async (): Promise<void> => {
    try {
      problem = isObserving(fences) ? await proveFences(fences) : undefined;
    } catch (error) {
      // A gateway that is out of descriptors, for example, has learnt nothing about the rules.
      problem = undefined;
      const obstacle = oneLine((error as Error).message);
      if (obstacle !== lastObstacle && !isStopped)
        log.info({ fence: fences[0]?.config.name }, `the kernel rules cannot be tested now: ${obstacle}`);
      lastObstacle = obstacle;
    }
    failures = problem === undefined ? 0 : failures + 1;
    if (!isStopped) cancel = clock.after(failures === 0 ? PROOF_INTERVAL_MS : PROOF_RETRY_MS, () => void prove());
  };
  void prove();
  return {
    whyBroken: () => (failures >= PROOF_FAILURES_MAX && isObserving(fences) ? problem : undefined),
    stop() {
      isStopped = true;
      cancel();
    },
  };
}
