/**
 * Reinstalls Ringfence's kernel rules on a host. Another program may remove those rules (`nft flush ruleset`), or
 * insert its own rules ahead of them (`wg-quick up`). Reinstalling requires CAP_NET_ADMIN. Without that capability, the
 * fence only logs the problem.
 */

import { type Clock, every } from '../../base/process/clock.ts';
import { oneLine } from '../../base/process/exit.ts';
import type { Fence } from '../../control/fence/fence.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import type { Config, FenceConfig } from '../../inputs/config/resolve.ts';
import type { DataPath, StartError } from '../../proxy/contract.ts';
import { findHostClash, type InterceptResult, installRules } from '../../proxy/transparent/kernel/intercept.ts';
import { watchRoutingRules } from '../../proxy/transparent/kernel/rule-changes.ts';
import { loadSyscalls } from '../../proxy/transparent/syscalls.ts';
import { interceptOptionsOf } from './intercept-options.ts';

/**
 * How often the fence polls two cheap indicators of damage to its rules. The first is whether the kernel fallback is
 * still installed. The second is whether a routing rule has changed.
 */
export const POLL_INTERVAL_MS = 100;
/**
 * How often a self-test of the data path looks for damage to the fence's kernel rules. This is also the delay before a
 * failed repair is retried.
 */
export const SELF_TEST_INTERVAL_MS = 2_000;
/**
 * How often other programs' rules and sysctls are checked for conflicts with the fence's rules. The more frequent
 * checks (POLL_INTERVAL_MS and SELF_TEST_INTERVAL_MS) do not detect such conflicts.
 */
export const CONFLICT_CHECK_INTERVAL_MS = 60_000;

/** Starts monitoring and repairing the rules, until the process exits. */
export async function maintainHostRules(
  config: Config,
  fences: readonly Fence[],
  log: Log,
  clock: Clock,
): Promise<void> {
  const stageOf = ({ name, floor }: FenceConfig) =>
    fences.find((fence) => fence.config.name === name)?.adoption.machine.stage() ?? floor;
  const { path } = fences.find((fence) => fence.config.mode.kind === 'transparent') as Fence;
  const hasRoutingChanged = watchRoutingRules(await loadSyscalls());
  const install = async () => installRules(await interceptOptionsOf(config, stageOf));
  const findConflict = async () => findHostClash(await interceptOptionsOf(config, stageOf));
  maintainRules({ path, hasRoutingChanged, install, findConflict, log, clock });
}

export interface MaintainRulesOptions {
  /** Any fence in transparent mode will do, because all of them share one nftables table. */
  readonly path: Pick<DataPath, 'hasHold' | 'notReady'>;
  hasRoutingChanged(): boolean;
  install(): Promise<InterceptResult>;
  findConflict(): Promise<string | undefined>;
  readonly log: Pick<Log, 'warn' | 'error'>;
  readonly clock: Clock;
}

export function maintainRules({
  path,
  hasRoutingChanged,
  install,
  findConflict,
  log,
  clock,
}: MaintainRulesOptions): void {
  let hadKernelFallback = false;
  let needsRepair = false;
  let isRepairing = false;
  let notBeforeMs = 0;
  let lastProblem: string | undefined;

  const repair = async () => {
    let problem: string | undefined;
    try {
      const { changes, clash } = await install();
      if (changes.length > 0) {
        log.warn(
          { code: 'rules_restored' },
          `another program changed the nftables or routing rules: ${changes.join('; ')}`,
        );
      }
      problem = clash && `the fence's rules conflict with another program's: ${clash}`;
    } catch (error) {
      const { code, message } = error as StartError;
      const why =
        code === 'no_net_admin' ? 'the fence lacks CAP_NET_ADMIN. Run `ringfence intercept` as root' : message;
      problem = `the nftables or routing rules may have changed, and cannot be restored: ${why}`;
      notBeforeMs = clock.now() + SELF_TEST_INTERVAL_MS;
    }
    if (problem !== undefined && problem !== lastProblem) log.error({ code: 'rules_at_risk' }, oneLine(problem));
    lastProblem = problem;
    isRepairing = false;
  };
  every(clock, POLL_INTERVAL_MS, () => {
    const hasKernelFallback = path.hasHold?.() === true;
    if (hasRoutingChanged() || (hadKernelFallback && !hasKernelFallback)) needsRepair = true;
    hadKernelFallback = hasKernelFallback;
    if (!needsRepair || isRepairing || clock.now() < notBeforeMs) return;
    needsRepair = false;
    isRepairing = true;
    void repair();
  });
  every(clock, CONFLICT_CHECK_INTERVAL_MS, async () => {
    // If there is a conflict, request a repair, which logs the conflict. Ignore errors, because the fence cannot read
    // other programs' rules without NET_ADMIN.
    if ((await findConflict().catch(() => undefined)) !== undefined) needsRepair = true;
  });
  every(clock, SELF_TEST_INTERVAL_MS, async () => {
    const why = await path.notReady().catch(() => undefined);
    if (why?.path.length !== 0) needsRepair = true;
  });
}
