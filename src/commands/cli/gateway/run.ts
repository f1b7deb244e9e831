/** `ringfence gateway`: guards the memberlist pods of the node that it runs on, until a signal ends it. */

import { networkInterfaces } from 'node:os';
import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { limitHeapGrowth } from '../../../base/process/heap.ts';
import { takeSignals } from '../../../base/process/signals.ts';
import { VERSION } from '../../../base/process/version.ts';
import { createEngines } from '../../../control/fence/engines.ts';
import type { Fence } from '../../../control/fence/fence.ts';
import { NO_LEADER } from '../../../control/fence/leader.ts';
import { Rings } from '../../../control/ring/rings.ts';
import { createLog } from '../../../control/telemetry/log/log.ts';
import { formatAddress, formatEndpoint, parseAddress } from '../../../core/protocol/address.ts';
import { createPodLists } from '../../../inputs/discovery/pod-lists.ts';
import { type Cluster, createCluster, sayProblem } from '../../../modes/gateway/cluster.ts';
import { createGateway } from '../../../modes/gateway/gateway.ts';
import { type GuardEnv, guardPod, removeGatewayRules } from '../../../modes/gateway/guard.ts';
import { KeptApps } from '../../../modes/gateway/kept-apps.ts';
import { listensIn } from '../../../modes/gateway/listeners.ts';
import { createNamespaces, hasOwnNamespace } from '../../../modes/gateway/node/namespaces.ts';
import { createNodeAddresses, readResults } from '../../../modes/gateway/node/node-addresses.ts';
import { isPlacedHere } from '../../../modes/gateway/placement.ts';
import { createPodIndex } from '../../../modes/gateway/pod-index.ts';
import { askPredecessors } from '../../../modes/gateway/predecessors.ts';
import { stateFor } from '../../../modes/gateway/stored-stages.ts';
import { createTakeover } from '../../../modes/gateway/takeover.ts';
import { createUnselectedPods } from '../../../modes/gateway/unselected-pods.ts';
import { createGatewayView } from '../../../modes/gateway/view.ts';
import { Coordination, type Installation } from '../../../modes/leader/coordination.ts';
import type { FollowerOptions } from '../../../modes/leader/follower.ts';
import { createGatewayAsker } from '../../../modes/leader/gather.ts';
import { createPodWitness } from '../../../modes/leader/pod-witness.ts';
import { logSink, processState } from '../../../modes/run/process.ts';
import { createReadyChecks } from '../../../modes/run/ready-checks.ts';
import { watchConfig } from '../../../modes/run/reload.ts';
import { StartError } from '../../../proxy/contract.ts';
import { InspectionScheduler } from '../../../proxy/inspection/scheduler.ts';
import { CAP_NET_RAW } from '../../../proxy/transparent/kernel/host-checks.ts';
import { openPodNetwork } from '../../../proxy/transparent/pod-network.ts';
import { loadSyscalls, type Syscalls } from '../../../proxy/transparent/syscalls.ts';
import { GatewayToken } from '../../../report/admin/gateway-token.ts';
import { type AdminOptions, type AdminServer, AdminStartError, startAdmin } from '../../../report/admin/server.ts';
import type { ProcessState } from '../../../report/admin/state.ts';
import { logFindings } from '../../../report/findings/log.ts';
import { expectGateway, readConfigWithText } from '../config.ts';
import { openState, watchCrashes } from '../run.ts';
import { openApi } from './dry-run.ts';

export interface GatewayFlags {
  /** The name of this node; without it NODE_NAME in the environment says it. */
  readonly node?: string;
  /** Where the container runtime keeps the network namespaces of pods. */
  readonly netns: string;
  /** Where its network plugins keep what they gave to each pod. */
  readonly cniResults: string;
}

/** How often the fences' paths are checked, ms. Each check sends a datagram through the rules of every pod. */
const READY_INTERVAL_MS = 10_000;
const CAP_SYS_ADMIN = 21;

/** Resolves with the exit code; a start that fails rejects with a CliError. */
export async function runGateway(file: string, flags: GatewayFlags): Promise<number> {
  const { config, text } = readConfigWithText(file);
  let settings = expectGateway(file, config);
  const api = openApi(file, settings);
  const node = flags.node ?? process.env['NODE_NAME'] ?? '';
  if (node === '') {
    throw new CliError(EXIT.usage, [
      'ringfence: which node is this? --node NAME, or NODE_NAME in the environment, says it',
    ]);
  }
  const clock = SYSTEM_CLOCK;
  const podLists = createPodLists(clock);
  let coordination: Coordination | undefined;
  const leaderOf = (ring: string) => coordination?.follower.leaderOf(ring) ?? NO_LEADER;
  const rings = new Rings<Fence>({ clock, pods: podLists, leaderOf });
  const configOf = (name: string) => rings.fences.find((fence) => fence.config.name === name)?.config;
  const log = createLog({
    ...config.log,
    nodeName: node,
    ownLabel: (name) => configOf(name)?.label,
    peerText: () => podIndex.peerText,
  });
  const podIndex = createPodIndex(log);
  process.once('exit', () => log.close());
  const crashed = watchCrashes(log);
  const signals = takeSignals();
  try {
    log.info({ version: VERSION, node: process.versions.node, pid: process.pid }, `ringfence guards the node ${node}`);
    for (const { level, text } of config.notes) log[level]({}, text);
    const calls = await loadCalls();
    const token = new GatewayToken(config.admin.writeToken, { env: process.env, api, clock, log });
    const installation = installationOf(process.env);
    const questions: Pick<FollowerOptions, 'node' | 'ask' | 'isPlacedHere'> = {
      node,
      ask: createGatewayAsker(config.admin.address.port, token),
      isPlacedHere: (pod) => isPlacedHere(pod, addresses, namespaces),
    };
    const env: GuardEnv = {
      rings,
      sink: logSink(log, (name) => configOf(name)?.cluster ?? name),
      scheduler: new InspectionScheduler(),
      clock,
      engines: createEngines(),
      lastGoodFiles: new Map(),
      stateFile: await openState(config, log),
      isPod: podIndex.isPod,
      podAt: podIndex.podAt,
      pods: podIndex.directory,
      podHasAddress: createPodWitness({ ...questions, api, installation }),
      adminPort: config.admin.address.port,
      writeToken: token,
      onStarted: (fence) => coordination?.follower.takeSteps([{ name: fence.config.cluster, fences: [fence] }]),
      log,
      calls,
    };
    const refresh = () => gateway.refresh();
    const reload = await watchConfig({
      ...{ file, config, text, log },
      async take(next) {
        settings = expectGateway(file, next);
        refresh();
        return undefined;
      },
    });
    coordination =
      installation &&
      new Coordination({
        ...{ api, clock, log, token, installation },
        settings: () => settings,
        settingsProblem: () => reload.last().problem,
        ...questions,
        rings: () => rings.list(),
        gateway: () => view,
        notReady: (fence) => readiness.of(fence),
        notForwarding: (fence) => readiness.notForwarding(fence),
        localPods: () => gateway.pods(),
        members: () => (cluster.isCurrent() && podIndex.isKnown() ? gateway.members() : undefined),
        onSettings: () => cluster.changed(),
      });
    const kept = new KeptApps(() => cluster.changed());
    const cluster: Cluster = await createCluster({
      ...{ api, settings, clock, log, kept, installation, ringObjects: coordination, history: podIndex.history },
      file: config.stateFile === undefined ? undefined : `${config.stateFile}.pods`,
      onChange: refresh,
      onProblem: podLists.setProblem,
    });
    const namespaces = createNamespaces({
      directory: flags.netns,
      clock,
      addressesIn: (path) => addressesIn(calls, path),
      onChange: refresh,
      onProblem: sayProblem(log, 'network namespaces'),
    });
    const namespacesFault =
      installation === undefined || hasOwnNamespace(flags.netns) ? undefined : NAMESPACES_ELSEWHERE;
    if (namespacesFault !== undefined) log.warn({}, namespacesFault);
    const addresses = createNodeAddresses({
      clock,
      read: () => readResults(flags.cniResults),
      onChange: refresh,
      onProblem: sayProblem(
        log,
        'the CNI results (without them, the addresses of new pods come only from the API server)',
      ),
    });
    const gateway = createGateway({
      ...{ node, namespaces, addresses, rings, podLists, podIndex, kept, clock, log },
      settings: () => settings,
      leaderOf: installation && leaderOf,
      cluster: cluster.known,
      listens: (path, port) => listensIn(calls, path, port),
      former: {
        pods: cluster.former.filter((pod) => pod.node === node),
        removeRules: (path) => removeGatewayRules(calls, path),
      },
      guard: (path, fences, past) =>
        guardPod(path, fences, {
          ...env,
          ...past,
          report: coordination?.follower.answerInPod,
          stateFile: stateFor(past, fences, env.stateFile),
        }),
    });
    const readiness = createReadyChecks(rings.fences, log, READY_INTERVAL_MS);
    const view = createGatewayView({
      node,
      gateway,
      podIndex,
      unselectedAt: createUnselectedPods(api, settings, clock),
      watches: cluster.watches,
      cluster: () => coordination?.cluster() ?? { why: NOT_INSTALLED, isStandalone: true },
    });
    const state = processState(rings, readiness, { config: reload.last, stateFile: env.stateFile?.problem }, view);
    const retire = async () => {
      const [left] = await Promise.all([gateway.retire(), coordination?.stop()]);
      // The rings gossip without fences from now on, so a later installation must not go on at their stages.
      await Promise.all([env.stateFile?.discard(), cluster.discardFile()]);
      return left;
    };
    const gatewayNotReady = createTakeover({
      ...{ clock, log, settings, namespacesFault, apiServer: view.apiServer, pods: gateway.pods },
      predecessors: () => askPredecessors(api, installation, node, config.admin.address.port),
    });
    const admin = await openAdmin(
      { ...config.admin, writeToken: token },
      { ...state, gatewayNotReady, retire, report: coordination?.answer },
    );
    for (const part of [token, reload, namespaces, cluster, coordination, gateway, readiness]) part?.start();
    const stopLog = logFindings(state, log, clock);
    limitHeapGrowth();
    log.info({ admin: formatEndpoint(admin.address) }, `admin API on http://${formatEndpoint(admin.address)}`);
    const code = await Promise.race([signals.next(), crashed]);
    for (const part of [token, reload, namespaces, addresses]) part.stop();
    stopLog();
    readiness.end('stopping');
    const resigned = coordination?.stop();
    await cluster.stop();
    if (view.pods().some(({ state }) => state === 'fenced')) log.info({}, RULES_STAY);
    await gateway.stop();
    await resigned;
    await admin.stop();
    await env.stateFile?.stop();
    return typeof code === 'number' ? code : EXIT.ok;
  } finally {
    log.close();
  }
}

const NOT_INSTALLED = 'the chart has not installed this gateway';
const NAMESPACES_ELSEWHERE =
  "no pod of this node can be fenced, because the container runtime keeps network namespaces in another directory: name it in the chart's value netnsDir (docs/install/platforms.md)";
const RULES_STAY =
  'the kernel rules stay in the pods for the next gateway. If none follows, they keep new members out of rings from accept on, until `ringfence gateway --remove` runs on this node (docs/operate/remove.md#rules-that-are-left-behind)';

/** The chart's DaemonSet sets these variables. */
function installationOf({
  RELEASE_NAME: release,
  POD_NAMESPACE: namespace,
  POD_NAME: pod,
}: NodeJS.ProcessEnv): Installation | undefined {
  return release && namespace && pod ? { release, namespace, pod } : undefined;
}

/** The system calls, with the capabilities to enter network namespaces and to mark sockets if this process may have them. */
export async function loadCalls(): Promise<Syscalls> {
  try {
    const calls = await loadSyscalls();
    // A file capability may only permit them. The threads that are started later inherit them.
    for (const capability of [CAP_SYS_ADMIN, CAP_NET_RAW]) calls.raiseCapability(capability);
    return calls;
  } catch (error) {
    if (!(error instanceof StartError)) throw error;
    throw new CliError(EXIT.failure, [`ringfence: cannot start: ${oneLine(error.message)}`], { cause: error });
  }
}

async function openAdmin(admin: AdminOptions, state: ProcessState): Promise<AdminServer> {
  try {
    return await startAdmin(state, admin);
  } catch (error) {
    if (!(error instanceof AdminStartError)) throw error;
    throw new CliError(EXIT.failure, [`ringfence: cannot start: ${oneLine(error.message)}`], { cause: error });
  }
}

/** The addresses of the interfaces in a namespace. */
function addressesIn(calls: Syscalls, path: string): readonly string[] {
  const network = openPodNetwork(calls, path);
  try {
    const interfaces = network.inside(networkInterfaces);
    return Object.values(interfaces).flatMap((rows = []) =>
      rows.flatMap(({ address, internal }) => {
        const bytes = internal ? undefined : parseAddress(address);
        return bytes === undefined ? [] : [formatAddress(bytes)];
      }),
    );
  } finally {
    network.close();
  }
}
