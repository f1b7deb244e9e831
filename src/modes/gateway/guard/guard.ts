/**
 * A guard protects one pod on this node, from outside the pod. It consists of the pod's fences and the nftables rules
 * in the pod's network namespace. The fences run in the gateway, but their sockets are in that namespace.
 */

import { Backoff } from '../../../base/process/backoff.ts';
import { oneLine } from '../../../base/process/exit.ts';
import { knowsMembers } from '../../../control/adoption/readiness/situation.ts';
import { Fence } from '../../../control/fence/fence.ts';
import type { FenceEnv } from '../../../control/fence/parts.ts';
import { interceptedPorts } from '../../../control/fence/unfenced-ports.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import type { FenceConfig, TransparentMode } from '../../../inputs/config/resolve.ts';
import { StartError } from '../../../proxy/contract.ts';
import { PROBE_EVERY_MS } from '../../../proxy/transparent/kernel/port-watch-rules.ts';
import type { RingPortsByFence } from '../../../proxy/transparent/kernel/ring-ports.ts';
import type { FencePorts, InterceptOptions } from '../../../proxy/transparent/kernel/rules.ts';
import type { Family } from '../../../proxy/transparent/syscalls.ts';
import type { AdminServer } from '../../../report/admin/server.ts';
import { startFence } from '../../run/process.ts';
import type { PodKernel, PortInterceptionWatch } from '../node/pod-kernel.ts';
import { RingPortTracker } from '../ports/ring-port-tracker.ts';
import type { ListedPorts } from '../ports/ring-ports.ts';
import { type PodApiEnv, startPeerApi } from './pod-api.ts';
import { hasRingReached, isObserving, type RulesWatch, testFenceRules, watchRules } from './rules-watch.ts';
import { deferStartLog } from './start-log.ts';

/**
 * Every gateway writes this owner name into its nftables rules. The shared name lets a later gateway replace the rules,
 * and prevents a sidecar from replacing them.
 */
const OWNER = { fence: 'ringfence-gateway' };

/**
 * The minimum interval between two installations of a pod's nftables rules. The gateway reinstalls the rules if they
 * lack the kernel fallback. The interval doubles while the fallback stays unavailable, for example because kernel
 * modules are missing.
 */
const REINSTALL_INTERVAL_MS = 30_000;
const REINSTALL_INTERVAL_MAX_MS = 3_600_000;
const RING_PORTS_RETRY_MS = 5_000;

export interface GuardEnv extends Omit<FenceEnv, 'network'>, PodApiEnv {
  /**
   * Called as soon as a fence is running, so that the caller can update the fence's stage at once. The stored stage may
   * be out of date, and the previous gateway's nftables rules may already be redirecting gossip to the fence.
   */
  onStarted?(fence: Fence): void;
  /**
   * Set if the gateway removed the pod's nftables rules because they blocked gossip. At `observe`, `guardPod` then
   * tests the rules before it installs them again.
   */
  readonly needsRuleTest?: boolean;
  /**
   * Set if the kernel rejected the pod's nftables rules on the last attempt. `guardPod` then delays the fences' startup
   * log lines until the kernel accepts the rules. Otherwise every failed retry would repeat those lines.
   */
  readonly wasRefusedByKernel?: boolean;
  /** The address families to test until the fences have seen gossip. Defaults to both. */
  readonly families?: readonly Family[];
  listedPorts?(): ListedPorts;
}

export interface Guard {
  readonly fences: readonly Fence[];
  /**
   * The pod's gossip ports. Set only if another program, such as a service mesh, intercepts one of them. The gateway
   * then runs no fences for the pod, and only watches for the interception to end.
   */
  readonly interceptedPorts?: readonly number[] | undefined;
  /** Whether another program has since started or stopped intercepting a gossip port. If so, call `guardPod` again. */
  isOutdated(): boolean;
  /**
   * Updates the nftables rules if the ring ports (ring-ports.ts) have changed, or if the rules lack the kernel
   * fallback. The latter can happen during an upgrade, when a gateway of an earlier Ringfence release replaces the
   * rules with its own. The fences keep running. Does nothing while a previous call is running. Rejects with a
   * StartError.
   */
  updateRules(): Promise<void>;
  /** Returns an error if the nftables rules block gossip at `observe`. The caller must then remove them. */
  blockingError(): StartError | undefined;
  /** Stops the fences and releases the namespace, but leaves the rules in place. */
  stop(): Promise<void>;
  /** Like `stop`, but removes the rules first, so that the app keeps gossiping without a fence. */
  removeRulesAndStop(): Promise<void>;
}

/**
 * Starts the pod's fences and installs the pod's nftables rules. `kernel` gives access to the pod's network namespace,
 * and is closed when the returned Guard stops. If the pod cannot be fenced, this function closes everything that it has
 * opened, and rejects with the reason.
 */
export async function guardPod(kernel: PodKernel, configs: readonly FenceConfig[], env: GuardEnv): Promise<Guard> {
  const { families = [4, 6] } = env;
  const fences: Fence[] = [];
  const ports = configs.map((config) => portsOf(config).port);
  const portWatch = kernel.watchPorts(ports);
  // The pod may still have nftables rules from an earlier call of `guardPod`. Those rules may already have detected
  // that another program intercepts the port.
  const isTaken = portWatch.isTaken();
  const isIntercepted = isTaken === true;
  const ranUnfenced = env.foundRunning === true && isTaken === undefined;
  let probeAtMs = 0;
  let peerApi: AdminServer | undefined;
  let watch: RulesWatch | undefined;
  /** Must finish before the rules are removed, or the descriptor of the network namespace is closed. */
  let pendingRuleChange: Promise<void> | undefined;
  let isStopped = false;
  const awaitRuleChanges = async () => {
    isStopped = true;
    await pendingRuleChange?.catch(() => {});
  };
  const stop = async () => {
    watch?.stop();
    await awaitRuleChanges();
    await peerApi?.stop();
    await Promise.all(fences.map((fence) => fence.stop()));
    portWatch.close();
    kernel.close();
  };
  let reinstallAtMs = 0;
  const reinstallBackoff = new Backoff(REINSTALL_INTERVAL_MS, REINSTALL_INTERVAL_MAX_MS);
  const ringPorts = new RingPortTracker(configs);
  let ringPortsRetryAtMs = 0;
  const planRingPorts = () => {
    const listed = env.listedPorts?.();
    if (listed !== undefined) ringPorts.update(listed, (ring, port) => mayHaveUsedPort(fences, ring, port));
  };
  const install = async ({ keepsRingPorts = false } = {}) => {
    const planned = ringPorts.planned();
    const result = await kernel.installRules({ ...rulesFor(fences, planned), keepsRingPorts });
    ringPorts.recordInstalled(result.ringPorts ?? planned);
    const { limit } = result;
    if (limit !== undefined) warnOnce(env.log, `in some pods ${oneLine(limit)}`);
  };
  // Neither of the next two functions replaces the nftables rules while a second gateway also fences this pod. That
  // gateway may be an older release that is taking over in a rollback, and it needs its own rules.
  const changeRingPorts = async () => {
    if (await hasSecondGateway(fences)) return;
    try {
      await install();
    } catch (error) {
      ringPortsRetryAtMs = env.clock.now() + RING_PORTS_RETRY_MS;
      throw error;
    }
    for (const fence of fences) logRingPorts(fence);
  };
  const restoreKernelFallback = async () => {
    if (await hasSecondGateway(fences)) return;
    reinstallAtMs = env.clock.now() + reinstallBackoff.next();
    await install();
  };
  const updateRules = async () => {
    const hasKernelFallback = fences.every(({ path }) => path.hasHold?.());
    if (hasKernelFallback) reinstallBackoff.reset();
    if (isIntercepted || isStopped || pendingRuleChange !== undefined) return;
    planRingPorts();
    const nowMs = env.clock.now();
    if (ringPorts.hasChanges() && nowMs >= ringPortsRetryAtMs) pendingRuleChange = changeRingPorts();
    else if (!hasKernelFallback && nowMs >= reinstallAtMs) pendingRuleChange = restoreKernelFallback();
    await pendingRuleChange?.finally(() => {
      pendingRuleChange = undefined;
    });
  };
  const openFences = async () => {
    const startLog = deferStartLog(env.sink, env.log);
    if (!env.wasRefusedByKernel) startLog.flush();
    const fenceEnv = { ...env, ranUnfenced, sink: startLog.sink, network: kernel.network };
    for (const config of configs) {
      const { port } = portsOf(config);
      const fence = await Fence.create(config, env.rings.of(config), {
        ...fenceEnv,
        ringPorts: () => ringPorts.of(port),
      });
      fences.push(fence);
      await startFence(fence, startLog.log);
      env.onStarted?.(fence);
    }
    if (env.needsRuleTest && isObserving(fences)) await testRules(kernel, fences, families, portWatch);
    // The rules are installed last, so that the sockets are already open when gossip is redirected to them.
    reinstallAtMs = env.clock.now() + reinstallBackoff.next();
    planRingPorts();
    await install({ keepsRingPorts: true });
    ringPorts.keepInstalled();
    startLog.flush();
    for (const fence of fences) if (fence.env.ringPorts?.().intercepted.length) logRingPorts(fence);
    // The API releases the waiting app. Members whose fence is down must know the app before it joins them.
    for (const fence of fences) fence.peerPods.publish();
    peerApi = await startPeerApi(kernel, fences, env);
    watch = watchRules(fences, families, env.clock, env.log);
  };
  try {
    await (isIntercepted ? kernel.installWatchRulesOnly(configs.map(portsOf)) : openFences());
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    fences,
    interceptedPorts: isIntercepted ? ports : undefined,
    isOutdated() {
      // Normally, check for an intercepted port only every PROBE_EVERY_MS. If the self-test of the nftables rules has
      // failed, an interception may be the cause, so check immediately.
      if (env.clock.now() < probeAtMs && watch?.whyBroken() === undefined) return false;
      probeAtMs = env.clock.now() + PROBE_EVERY_MS;
      return (portWatch.isTaken() === true) !== isIntercepted;
    },
    updateRules,
    blockingError() {
      const why = watch?.whyBroken();
      return why === undefined ? undefined : blockedError(why);
    },
    stop,
    async removeRulesAndStop() {
      await awaitRuleChanges();
      // The caller never uses this object again, so release the network namespace even if removing the rules fails.
      await kernel.removeRules(OWNER).finally(stop);
    },
  };
}

/**
 * Tests the nftables rules without redirecting any real gossip. Resolves if the caller should install the full rules.
 * Otherwise it rejects with a StartError, and leaves no test rules in the pod.
 */
async function testRules(
  kernel: PodKernel,
  fences: readonly Fence[],
  families: readonly Family[],
  portWatch: PortInterceptionWatch,
): Promise<void> {
  // The rules are tested so that broken rules never block gossip. At `label` or higher, a pod without a fence is cut
  // off anyway, so skip the test.
  if (await hasRingReached('label', fences)) return;
  // All gateways use the same nftables table. If a second gateway fences this pod, the test rules would replace its
  // rules, and it would not notice.
  if (await hasSecondGateway(fences))
    throw new StartError('other_fence', 'is handled by another gateway, which has the same ports open');
  await kernel.installRules({ ...rulesFor(fences), isTrial: true });
  const why = await testFenceRules(fences, families).catch(
    (error: Error) => `the rules cannot be retested now: ${error.message}`,
  );
  // If another program intercepts the gossip port, let the caller install the full nftables rules even though the test
  // failed. The rules do not affect that program's traffic, and the gateway reports the interception.
  if (why === undefined || portWatch.isTaken()) return;
  await kernel.removeRules(OWNER);
  // The test failed, so the nftables table has just been removed. If a second gateway started during the test, its
  // rules were in that table too. In that case, return normally, so that the caller installs the real rules in their
  // place.
  if (!(await hasSecondGateway(fences))) throw blockedError(why);
}

/** Whether a member of the ring may have gossiped on `port`. True unless the ring's fence has evidence against that. */
function mayHaveUsedPort(fences: readonly Fence[], ring: string, port: number): boolean {
  return fences.some(({ config, adoption, inspection, context }) => {
    if (config.cluster !== ring || adoption.unusedPort.isUnused()) return false;
    if (inspection.gossip === undefined || !knowsMembers(adoption.evidence.situation())) return true;
    return inspection.gossip.members(context.now()).some((member) => member.port === port);
  });
}

function logRingPorts(fence: Fence): void {
  const ports = interceptedPorts(fence);
  fence.log('info', `intercepting gossip to port${ports.length === 1 ? '' : 's'} ${ports.join(', ')}`);
}

async function hasSecondGateway(fences: readonly Fence[]): Promise<boolean> {
  return (await Promise.all(fences.map(({ path }) => path.hasSecondGateway?.()))).includes(true);
}

function blockedError(why: string): StartError {
  const advice = 'check whether the pod has its own firewall or routing rules';
  return new StartError(
    'rules_harm',
    `gossips without a fence, because test traffic did not get through the nftables rules (${why}): ${advice}`,
  );
}

/** The warnings that each log has already received. Many pods trigger the same warning, so it is logged only once. */
const loggedWarnings = new WeakMap<Log, Set<string>>();

function warnOnce(log: Log, text: string): void {
  const logged = loggedWarnings.getOrInsert(log, new Set());
  if (!logged.has(text)) log.warn({}, text);
  logged.add(text);
}

/**
 * Removes a gateway's nftables rules from the pod, and releases the pod's network namespace. Resolves to true if there
 * were any rules. Rejects with a StartError.
 */
export function removeGatewayRules(kernel: PodKernel): Promise<boolean> {
  return changeGatewayRules(kernel, async () => {
    // A sidecar's init container may be halfway through installing its own rules. So change nothing unless Ringfence's
    // nftables table exists.
    const { changes } = await kernel.removeRules(OWNER, { needsTable: true });
    return changes.length > 0;
  });
}

/**
 * Makes the nftables rules that a gateway left in the pod pass all gossip, and releases the pod's network namespace.
 * The rules keep sending their DSCP marks, so peers that still filter keep accepting this member. A running fence
 * undoes the change at once. Resolves to true if there were any rules. Rejects with a StartError.
 */
export function allowAllGossip(kernel: PodKernel): Promise<boolean> {
  return changeGatewayRules(kernel, () => kernel.allowAll(OWNER));
}

async function changeGatewayRules(kernel: PodKernel, change: () => Promise<boolean>): Promise<boolean> {
  try {
    return await change();
  } catch (error) {
    // A gateway has nothing to change if the rules belong to a sidecar, or if this is the node's own network namespace,
    // where gateways never install rules. The node's namespace can turn up here because Docker keeps it in the same
    // directory as the pods' namespaces.
    if (error instanceof StartError && ['other_fence', 'host_network'].includes(error.code)) return false;
    throw error;
  } finally {
    kernel.close();
  }
}

function portsOf({ mode, streams }: FenceConfig): FencePorts {
  const { port, peerPorts, proxyPort, whenDown } = mode as TransparentMode;
  return { ...OWNER, port, peerPorts, proxyPort, whenDown, ringTag: streams.ringTag };
}

function rulesFor(fences: readonly Fence[], ringPorts: RingPortsByFence = new Map()): InterceptOptions {
  const ports = fences.map((fence): FencePorts => {
    const own = portsOf(fence.config);
    const { podUid } = fence.env;
    const receiver = podUid === undefined ? undefined : { ring: fence.config.cluster, podUid };
    return { ...own, receiver, ringPorts: ringPorts.get(own.port) ?? [], isObserving: isObserving([fence]) };
  });
  const uid = (fences[0]?.config.mode as TransparentMode | undefined)?.uid ?? 0;
  return { fences: ports, uid, marksSockets: true };
}
