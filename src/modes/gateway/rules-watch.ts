/** Tests at intervals that gossip gets through the rules of a pod at `observe`, because another program may change the pod's network at any time. */

import type { Clock } from '../../base/process/clock.ts';
import { oneLine } from '../../base/process/exit.ts';
import type { Fence } from '../../control/fence/fence.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import type { Family } from '../../proxy/transparent/syscalls.ts';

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

/** Whether the fences themselves are at `observe`. A new fence is there until its first frame, whatever the stage of its ring is (`hasRingReached`). */
export function isObserving(fences: readonly Fence[]): boolean {
  return fences.every(({ adoption }) => adoption.machine.stage() === 'observe');
}

/**
 * Whether a peer's fence in any of the pod's rings is at `stage` or later. A configured stage needs no question. A peer that does not answer counts as one
 * without a fence, because broken rules may stop the question too.
 */
export async function hasRingReached(stage: Stage, fences: readonly Fence[]): Promise<boolean> {
  const unsure = fences.filter(({ adoption }) => adoption.machine.origin() !== 'config');
  const stages = await Promise.all(unsure.map(({ adoption }) => adoption.peerStages()));
  return stages.flat().some((one) => STAGE_INDEX[one] >= STAGE_INDEX[stage]);
}

/** The family of an address as `formatAddress` writes it. */
export function familyOf(address: string): Family {
  return address.includes(':') ? 6 : 4;
}

/** The address families in which the app has sent gossip, or got it from an admitted peer. `presumed` while the fences have seen none. */
export function gossipFamilies(fences: readonly Fence[], presumed: readonly Family[]): readonly Family[] {
  const peers = fences.flatMap(({ context }) =>
    context.peers
      .records(context.now())
      .filter(({ address, lastSentMs }) => lastSentMs > 0 || context.admission().admits(address)),
  );
  return peers.length === 0 ? presumed : [...new Set(peers.map(({ address }) => familyOf(address)))];
}

/** Resolves to the first problem of any fence. Rejects where the proof cannot be made now. `presumed`: as in `gossipFamilies`. */
export async function proveFences(fences: readonly Fence[], presumed: readonly Family[]): Promise<string | undefined> {
  const families = gossipFamilies(fences, presumed);
  const problems = await Promise.all(fences.map(({ path }) => path.proveRules?.(families)));
  return problems.find((problem) => problem !== undefined);
}

/** Begins the first proof at once. `presumed`: as in `gossipFamilies`. */
export function watchRules(
  fences: readonly Fence[],
  presumed: readonly Family[],
  clock: Clock,
  log: Pick<Log, 'info'>,
): RulesWatch {
  let failures = 0;
  let problem: string | undefined;
  let lastObstacle: string | undefined;
  let isStopped = false;
  let cancel = () => {};
  const prove = async (): Promise<void> => {
    try {
      const found = isObserving(fences) ? await proveFences(fences, presumed) : undefined;
      const wouldRemove = found !== undefined && failures + 1 >= PROOF_FAILURES_MAX && !isStopped;
      problem = wouldRemove && (await hasRingReached('accept', fences)) ? undefined : found;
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
