/** Guards one pod of this node from outside: its fences, with their sockets in the pod's network namespace, and the kernel rules there. */

import { Backoff } from '../../base/process/backoff.ts';
import { oneLine } from '../../base/process/exit.ts';
import { VERSION } from '../../base/process/version.ts';
import { Fence } from '../../control/fence/fence.ts';
import type { FenceEnv } from '../../control/fence/parts.ts';
import type { Rings } from '../../control/ring/rings.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import type { FenceConfig, TransparentMode } from '../../inputs/config/resolve.ts';
import { StartError } from '../../proxy/contract.ts';
import { PROBE_EVERY_MS } from '../../proxy/transparent/kernel/port-watch-rules.ts';
import type { FencePorts, InterceptOptions } from '../../proxy/transparent/kernel/rules.ts';
import type { Family } from '../../proxy/transparent/syscalls.ts';
import type { WriteToken } from '../../report/admin/auth.ts';
import type { AdminServer } from '../../report/admin/server.ts';
import type { ProcessState } from '../../report/admin/state.ts';
import { startFence } from '../run/process.ts';
import type { PodKernel, TakenPorts } from './node/pod-kernel.ts';
import { hasRingReached, isObserving, proveFences, type RulesWatch, watchRules } from './rules-watch.ts';
import { deferStartLog } from './start-log.ts';

/** The name that the rules of every gateway carry: a later one may replace them, and a sidecar may not. */
const OWNER = { fence: 'ringfence-gateway' };

/** The least time between two installations of a pod's rules, ms. It doubles while they bring no hold, as on a kernel that lacks its modules. */
const RENEW_GAP_MS = 30_000;
const RENEW_GAP_MAX_MS = 3_600_000;

export interface GuardEnv extends Omit<FenceEnv, 'network'> {
  readonly rings: Rings<Fence>;
  /** The token with which `--fleet` may change stages. If it is empty, `--fleet` may not. */
  readonly writeToken: WriteToken;
  /** Answers other gateways at the pod's address. */
  readonly report?: ProcessState['report'];
  /** Called as soon as a fence runs. The rules of an earlier gateway bring it gossip from then on, and its stored stage may be out of date. */
  onStarted?(fence: Fence): void;
  readonly log: Log;
  /** The pod lost its rules because gossip did not get through them. At `observe` it gets them back only after a trial. */
  readonly needsTrial?: boolean;
  /** The kernel refused the pod's rules at the last attempt, so the start is logged only if it accepts them now. */
  readonly wasRefusedByKernel?: boolean;
  /** The address families in which the rules are tested until the fences have seen gossip. Default: both. */
  readonly families?: readonly Family[];
}

export interface Guard {
  readonly fences: readonly Fence[];
  /** The gossip ports, if another program takes one of them. The guard then has no fences, and only watches for the end of that. */
  readonly takenPorts?: readonly number[] | undefined;
  /** Whether another program has taken a gossip port since, or has let go of it, so that the pod needs another guard. */
  isOutdated(): boolean;
  /**
   * Installs the rules again if they have lost the hold, because during an update the gateway of an earlier release may have replaced them with its own. Does
   * nothing while an earlier call is running. Rejects with a StartError.
   */
  renewRules(): Promise<void>;
  /** Why the rules block gossip at `observe`, so that they must be removed. Undefined while they work. */
  blockage(): StartError | undefined;
  /** Stops the fences and releases the namespace. The rules stay. */
  leave(): Promise<void>;
  /** Like `leave`, but removes the rules first, so that the app goes on gossiping without a fence. */
  remove(): Promise<void>;
}

/** The guard closes `kernel` when it ends. Rejects with an Error that says why the pod cannot be guarded; then nothing is left in it. */
export async function guardPod(kernel: PodKernel, configs: readonly FenceConfig[], env: GuardEnv): Promise<Guard> {
  const { families = [4, 6] } = env;
  const fences: Fence[] = [];
  const ports = configs.map((config) => portsOf(config).port);
  const portWatch = kernel.watchPorts(ports);
  // The rules of the pod's last guard may know it already.
  const isTaken = portWatch.isTaken() === true;
  let probeAtMs = 0;
  let answers: AdminServer | undefined;
  let watch: RulesWatch | undefined;
  /** The change of the rules that is under way. It must end before the rules are removed, or the namespace's descriptor is closed. */
  let changing: Promise<void> | undefined;
  let isLeft = false;
  const endChanges = async () => {
    isLeft = true;
    await changing?.catch(() => {});
  };
  const leave = async () => {
    watch?.stop();
    await endChanges();
    await answers?.stop();
    await Promise.all(fences.map((fence) => fence.stop()));
    portWatch.close();
    kernel.close();
  };
  let renewAtMs = 0;
  const renewGap = new Backoff(RENEW_GAP_MS, RENEW_GAP_MAX_MS);
  const install = async () => {
    renewAtMs = env.clock.now() + renewGap.next();
    const { limit } = await kernel.installRules(rulesFor(fences));
    if (limit !== undefined) warnOnce(env.log, `in some pods ${oneLine(limit)}`);
  };
  const renewRules = async () => {
    const hasHold = fences.every(({ path }) => path.hasHold?.());
    if (hasHold) renewGap.reset();
    if (hasHold || isLeft || changing !== undefined || env.clock.now() < renewAtMs) return;
    // In a rollback the other gateway is the one that stays.
    changing = hasSecondGateway(fences).then((isShared) => (isShared ? undefined : install()));
    await changing.finally(() => {
      changing = undefined;
    });
  };
  const openFences = async () => {
    const startLog = deferStartLog(env.sink, env.log);
    if (!env.wasRefusedByKernel) startLog.release();
    const fenceEnv = { ...env, sink: startLog.sink, network: kernel.network };
    for (const config of configs) {
      const fence = await Fence.create(config, env.rings.of(config), fenceEnv);
      fences.push(fence);
      await startFence(fence, startLog.log);
      env.onStarted?.(fence);
    }
    if (env.needsTrial && isObserving(fences)) await tryRules(kernel, fences, families, portWatch);
    // The sockets come first, so that redirected gossip finds them open.
    await install();
    startLog.release();
    answers = await answerFences(kernel, fences, env);
    watch = watchRules(fences, families, env.clock, env.log);
  };
  try {
    await (isTaken ? kernel.leaveOnlyWatch(configs.map(portsOf)) : openFences());
  } catch (error) {
    await leave();
    throw error;
  }
  return {
    fences,
    takenPorts: isTaken ? ports : undefined,
    isOutdated() {
      // A taken port may also be why the proof of the rules fails.
      if (env.clock.now() < probeAtMs && watch?.whyBroken() === undefined) return false;
      probeAtMs = env.clock.now() + PROBE_EVERY_MS;
      return (portWatch.isTaken() === true) !== isTaken;
    },
    renewRules,
    blockage() {
      const why = watch?.whyBroken();
      return why === undefined ? undefined : blockedError(why);
    },
    leave,
    async remove() {
      await endChanges();
      // Nobody keeps this guard afterwards, so it must let go of the namespace in any case.
      await kernel.removeRules(OWNER).finally(leave);
    },
  };
}

/** Proves the rules without sending any gossip through them. Resolves when the pod is to get its full rules. Otherwise it leaves none of its own, and rejects with a StartError. */
async function tryRules(
  kernel: PodKernel,
  fences: readonly Fence[],
  families: readonly Family[],
  portWatch: TakenPorts,
): Promise<void> {
  // From `label` on, a pod without a fence is cut off, so the rules can only help it.
  if (await hasRingReached('label', fences)) return;
  // All gateways write the same table, and the other one would not notice that its rules are gone.
  if (await hasSecondGateway(fences))
    throw new StartError('other_fence', 'is left to another gateway, which has the same ports open');
  await kernel.installRules({ ...rulesFor(fences), isTrial: true });
  const why = await proveFences(fences, families).catch(
    (error: Error) => `the rules cannot be tested again now: ${error.message}`,
  );
  // The full rules stand aside where the port is taken, and the guard then reports that cause.
  if (why === undefined || portWatch.isTaken()) return;
  await kernel.removeRules(OWNER);
  // A gateway that came during the trial may have lost its rules to it. The full rules replace them.
  if (!(await hasSecondGateway(fences))) throw blockedError(why);
}

async function hasSecondGateway(fences: readonly Fence[]): Promise<boolean> {
  return (await Promise.all(fences.map(({ path }) => path.hasSecondGateway?.()))).includes(true);
}

function blockedError(why: string): StartError {
  const advice = "look for a firewall or routing rules of the pod's own";
  return new StartError(
    'rules_harm',
    `gossips without a fence, because its gossip did not get through the kernel rules (${why}): ${advice}`,
  );
}

/** The causes are the same for many pods, so each log gets each warning once. */
const warnings = new WeakMap<Log, Set<string>>();

function warnOnce(log: Log, text: string): void {
  const given = warnings.get(log) ?? new Set();
  if (!given.has(text)) log.warn({}, text);
  warnings.set(log, given.add(text));
}

/** Removes a gateway's rules from the pod, and closes `kernel`. Resolves to whether there were any. Rejects with a StartError. */
export async function removeGatewayRules(kernel: PodKernel): Promise<boolean> {
  try {
    // The init container of a sidecar may be installing its rules right now.
    const { changes } = await kernel.removeRules(OWNER, { needsTable: true });
    return changes.length > 0;
  } catch (error) {
    // A sidecar's rules are its own. Docker keeps the node's namespace beside those of the pods, and no gateway installs rules there.
    if (error instanceof StartError && ['other_fence', 'host_network'].includes(error.code)) return false;
    throw error;
  } finally {
    kernel.close();
  }
}

/**
 * Answers other fences' questions at the pod's address, as a sidecar would. Undefined if the port cannot be opened; the others then judge by the gossip
 * alone.
 */
async function answerFences(
  kernel: PodKernel,
  fences: readonly Fence[],
  { adminPort: port, writeToken, log, rings, report }: GuardEnv,
): Promise<AdminServer | undefined> {
  if (port === 0) return undefined;
  const nothing = () => [];
  const view = { version: VERSION, rings, fences, notReady: nothing, fileProblems: nothing, metrics: noMetrics };
  try {
    return await kernel.startAdmin(
      { ...view, report },
      { address: { address: '::', port }, writeToken, isForPeers: true },
    );
  } catch (error) {
    const fence = fences[0]?.config.name;
    log.warn({ fence }, `other fences cannot ask this one: port ${port}: ${oneLine((error as Error).message)}`);
    return undefined;
  }
}

/** Not served here (AdminOptions.isForPeers). */
const noMetrics = async () => ({ contentType: 'text/plain', body: '' });

function portsOf({ mode, streams }: FenceConfig): FencePorts {
  const { port, peerPorts, proxyPort, whenDown } = mode as TransparentMode;
  return { ...OWNER, port, peerPorts, proxyPort, whenDown, ringTag: streams.ringTag };
}

function rulesFor(fences: readonly Fence[]): InterceptOptions {
  const ports = fences.map((fence) => ({ ...portsOf(fence.config), isObserving: isObserving([fence]) }));
  const uid = (fences[0]?.config.mode as TransparentMode | undefined)?.uid ?? 0;
  return { fences: ports, uid, marksSockets: true };
}
