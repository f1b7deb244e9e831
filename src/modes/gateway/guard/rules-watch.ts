/**
 * At `observe`, periodically tests that gossip gets through a pod's nftables rules. The test is repeated because
 * another program can change the pod's network at any time.
 *
 * The test sends datagrams and streams inside the pod, including to and from the addresses of other members. It cannot
 * detect two kinds of firewall rule: one that applies only to traffic arriving at the pod's network interface, and one
 * that applies only to datagrams leaving through that interface.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import type { Fence } from '../../../control/fence/fence.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import { STAGE_INDEX, type Stage } from '../../../core/policy/stage.ts';
import type { Family } from '../../../proxy/transparent/syscalls.ts';

export const TEST_INTERVAL_MS = 10_000;
export const TEST_RETRY_MS = 300;
export const TEST_FAILURES_MAX = 3;

export interface RulesWatch {
  /**
   * Returns why the rules must be removed, or undefined while they work. At `accept` or higher it always returns
   * undefined, because removing the rules would let foreign traffic through.
   */
  whyBroken(): string | undefined;
  stop(): void;
}

/**
 * Whether all these fences are at `observe`. A new fence stays at `observe` until it handles its first frame, even if
 * its ring is at a higher stage. To check the ring's stage, use `hasRingReached`.
 */
export function isObserving(fences: readonly Fence[]): boolean {
  return fences.every(({ adoption }) => adoption.machine.stage() === 'observe');
}

/**
 * Asks the peers of `fences` for their stages, and returns whether any peer's fence is at `stage` or higher. A local
 * fence does not ask its peers if its own stage comes from its configuration. A peer that does not respond counts as
 * having no fence, because broken nftables rules may have blocked the query.
 */
export async function hasRingReached(stage: Stage, fences: readonly Fence[]): Promise<boolean> {
  const unconfigured = fences.filter(({ adoption }) => adoption.machine.origin() !== 'config');
  const stages = await Promise.all(unconfigured.map(({ adoption }) => adoption.peerStages()));
  return stages.flat().some((one) => STAGE_INDEX[one] >= STAGE_INDEX[stage]);
}

/** Returns the family of an address that was formatted by `formatAddress`. */
export function familyOf(address: string): Family {
  return address.includes(':') ? 6 : 4;
}

/**
 * Returns the address families in which the app has sent gossip, or has received it from an allowlisted peer. Returns
 * `defaultFamilies` until the fences have seen gossip.
 */
export function gossipFamilies(fences: readonly Fence[], defaultFamilies: readonly Family[]): readonly Family[] {
  const peers = fences.flatMap(({ context }) =>
    context.peers
      .records(context.now())
      .filter(({ address, lastSentMs }) => lastSentMs > 0 || context.admission().admits(address)),
  );
  return peers.length === 0 ? defaultFamilies : [...new Set(peers.map(({ address }) => familyOf(address)))];
}

/** Resolves with the first problem of any fence's rules. Rejects if the test cannot run at the moment. */
export async function testFenceRules(
  fences: readonly Fence[],
  defaultFamilies: readonly Family[],
): Promise<string | undefined> {
  const families = gossipFamilies(fences, defaultFamilies);
  const problems = await Promise.all(fences.map(({ path }) => path.proveRules?.(families)));
  return problems.find((problem) => problem !== undefined);
}

/** The first test runs immediately. */
export function watchRules(
  fences: readonly Fence[],
  defaultFamilies: readonly Family[],
  clock: Clock,
  log: Pick<Log, 'info'>,
): RulesWatch {
  let failures = 0;
  let problem: string | undefined;
  let lastTestError: string | undefined;
  let isStopped = false;
  let cancel = () => {};
  const runTest = async (): Promise<void> => {
    try {
      const found = isObserving(fences) ? await testFenceRules(fences, defaultFamilies) : undefined;
      const wouldRemove = found !== undefined && failures + 1 >= TEST_FAILURES_MAX && !isStopped;
      problem = wouldRemove && (await hasRingReached('accept', fences)) ? undefined : found;
    } catch (error) {
      // The test itself could not run, for example for lack of file descriptors. That does not count against the rules.
      problem = undefined;
      const testError = oneLine((error as Error).message);
      if (testError !== lastTestError && !isStopped)
        log.info({ fence: fences[0]?.config.name }, `the nftables rules cannot be tested now: ${testError}`);
      lastTestError = testError;
    }
    failures = problem === undefined ? 0 : failures + 1;
    if (!isStopped) cancel = clock.after(failures === 0 ? TEST_INTERVAL_MS : TEST_RETRY_MS, () => void runTest());
  };
  void runTest();
  return {
    whyBroken: () => (failures >= TEST_FAILURES_MAX && isObserving(fences) ? problem : undefined),
    stop() {
      isStopped = true;
      cancel();
    },
  };
}
