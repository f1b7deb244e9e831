/**
 * Assembles a gateway from its parts. `ringfence gateway` runs it on a Linux node, and test/simulation on a simulated
 * one.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { Terminal } from '../../base/terminal/style.ts';
import type { StateFile } from '../../control/adoption/state-file.ts';
import type { Fence } from '../../control/fence/fence.ts';
import { NO_LEADER, type RingLeader } from '../../control/fence/leader.ts';
import { Rings } from '../../control/ring/rings.ts';
import { createLog, type Log } from '../../control/telemetry/log/log.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { Config, FenceConfig } from '../../inputs/config/resolve.ts';
import { createPodLists, type PodLists } from '../../inputs/discovery/pod-lists.ts';
import { PodRecords } from '../../inputs/discovery/pod-records.ts';
import { isInitializing } from '../../inputs/kubernetes/pod.ts';
import { createNodePodWatch, type PodWatch } from '../../inputs/kubernetes/pod-watch.ts';
import { ReleasePods } from '../../inputs/kubernetes/release-pods.ts';
import { relistNow } from '../../inputs/kubernetes/watch.ts';
import { GatewayToken } from '../../report/admin/gateway-token.ts';
import { logFindings } from '../../report/verdict/log.ts';
import { createGateway } from '../gateway/gateway.ts';
import { type GuardEnv, guardPod, removeGatewayRules } from '../gateway/guard/guard.ts';
import { startReleaseApi } from '../gateway/guard/pod-api.ts';
import type { GatewayInstallation } from '../gateway/installation/other-gateways.ts';
import { createOwnGatewayCheck } from '../gateway/installation/own-gateways.ts';
import { queryPredecessors } from '../gateway/installation/predecessors.ts';
import { createReadinessProbe } from '../gateway/installation/readiness.ts';
import { WindDown } from '../gateway/installation/wind-down.ts';
import { AppNamings } from '../gateway/members/app-namings.ts';
import { createUnselectedPodLookup } from '../gateway/members/unselected-pods.ts';
import { createNodeAddresses } from '../gateway/node/node-addresses.ts';
import { isPlacedHere } from '../gateway/placement.ts';
import { createGatewayView } from '../gateway/view.ts';
import { PodReleaser } from '../gateway/wait/pod-releaser.ts';
import { type ClusterWatch, createClusterWatch, createProblemLogger } from '../gateway/watch/cluster-watch.ts';
import { createPodIndex, type PodIndex } from '../gateway/watch/pod-index.ts';
import { createGatewayClient } from '../leader/collect-reports.ts';
import { Coordination } from '../leader/coordination.ts';
import type { FollowerOptions } from '../leader/follower.ts';
import { createPodAddressCheck } from '../leader/pod-address-check.ts';
import { logSink, openConfiguredStateFile, processState } from '../run/process.ts';
import { createReadyChecks } from '../run/ready-checks.ts';
import type { GatewayNode } from './gateway-node.ts';

/** Each readiness check sends a datagram through the nftables rules of every pod. */
const READY_INTERVAL_MS = 10_000;

const NOT_INSTALLED = 'this gateway was not installed by the Helm chart';
const WRONG_NETNS_DIR =
  "no pod on this node can be fenced, because the container runtime keeps network namespaces in another directory: set the chart's netnsDir to that directory (docs/install/platforms.md)";
const RULES_REMAIN_NOTICE =
  'leaving the nftables rules in the pods for the next gateway. If no gateway starts, the rules block new members of rings at accept or higher, until you run `kubectl ringfence off` (docs/operate/remove.md#rules-that-are-left-behind)';

export interface AssemblyOptions {
  readonly config: Config;
  /** The `gateway` section of `config`. */
  readonly settings: GatewayFile;
  readonly nodeName: string;
  readonly clock: Clock;
  /** Where to write the log. Defaults to standard output. */
  readonly logDestination?: Terminal;
}

export interface RunningGateway {
  /**
   * Releases the leader-election Lease and closes all fences. Unless Ringfence is being uninstalled, the nftables rules
   * stay in place for the next gateway.
   */
  stop(): Promise<void>;
}

/**
 * Builds and starts a gateway. The constructor creates the log, so that the caller can log a failure of `start`. The
 * caller must close the log.
 */
export class GatewayAssembly {
  readonly log: Log;
  readonly rings: Rings<Fence>;
  readonly #options: AssemblyOptions;
  readonly #podLists: PodLists;
  readonly #podIndex: PodIndex;
  #settings: GatewayFile;
  /** Undefined if the gateway was not installed by the Helm chart. */
  #coordination: Coordination | undefined;
  #stateFile: StateFile | undefined;

  constructor(options: AssemblyOptions) {
    const { config, nodeName, clock, logDestination } = options;
    this.#options = options;
    this.#settings = options.settings;
    this.#podLists = createPodLists(clock);
    this.rings = new Rings<Fence>({
      clock,
      pods: this.#podLists,
      leaderOf: this.#leaderOf,
      storedStepsOf: (ring) => this.#stateFile?.stepsOfRing(ring) ?? [],
    });
    this.log = createLog({
      ...config.log,
      ...(logDestination && { destination: logDestination }),
      clock,
      nodeName,
      ownLabel: (name) => this.#configOf(name)?.label,
      peerText: () => this.#podIndex.peerText,
    });
    this.#podIndex = createPodIndex(this.log, clock);
  }

  /** Starts fencing the node's pods. Rejects with an AdminStartError if the admin API cannot listen. */
  async start(node: GatewayNode): Promise<RunningGateway> {
    const { config, nodeName, clock } = this.#options;
    const { log, rings } = this;
    const { api } = node;
    const settings = this.#settings;
    const podIndex = this.#podIndex;
    const adminPort = config.admin.address.port;
    const installation = installationOf(node.environment);
    const token = new GatewayToken(config.admin.writeToken, { env: node.environment, api, clock, log });
    const peerOptions: Pick<FollowerOptions, 'node' | 'queryGateway' | 'isPlacedHere'> = {
      node: nodeName,
      queryGateway: createGatewayClient(adminPort, token, clock),
      isPlacedHere: (pod) => isPlacedHere(pod, addresses, namespaces),
    };
    const stateFile = await openConfiguredStateFile(config, log, clock);
    this.#stateFile = stateFile;
    const refresh = () => gateway.refresh();
    const reload = await node.watchSettings((next) => {
      this.#settings = next;
      refresh();
    });
    const retire = async (): Promise<readonly string[]> => {
      const [removalErrors] = await Promise.all([gateway.retire(), coordination?.stop()]);
      // The gateway has removed its fences, so the rings now gossip without them. Delete the stored stages, so that a
      // later installation does not start at those stages.
      await Promise.all([stateFile?.discard(), cluster.discardFile()]);
      return removalErrors;
    };
    const windDown: WindDown | undefined =
      installation &&
      new WindDown({
        api,
        clock,
        log,
        installation,
        fences: () => rings.fences,
        onChange() {
          if (windDown?.areFencesOff()) void stateFile?.clear();
          cluster.notifyChanged();
        },
        retire,
      });
    const coordination =
      installation &&
      new Coordination({
        ...peerOptions,
        api,
        clock,
        log,
        token,
        installation,
        settings: () => this.#settings,
        lastReload: reload.last,
        rings: () => rings.list(),
        emptyRings: () => rings.listEmpty(),
        gateway: () => view,
        notReady: (fence) => readiness.notReady(fence),
        notForwarding: (fence) => readiness.notForwarding(fence),
        localPods: () => gateway.pods(),
        members: () => (cluster.isCurrent() && podIndex.hasSynced() ? gateway.members() : undefined),
        offReason: () => windDown?.reason(),
        onSettings: () => cluster.notifyChanged(),
      });
    this.#coordination = coordination;
    const appNamings = new AppNamings(() => cluster.notifyChanged());
    const namespaces = node.watchNamespaces({
      onChange() {
        // A pod may be starting, and must not wait for its fence.
        relistNow(api);
        refresh();
      },
      onProblem: createProblemLogger(log, 'network namespaces'),
    });
    const podRecords = new PodRecords(api, clock);
    const hasFences = (ring: string): boolean => rings.fences.some(({ config }) => config.cluster === ring);
    const cluster: ClusterWatch = await createClusterWatch({
      api,
      settings,
      clock,
      log,
      appNamings,
      installation,
      gossipRings: coordination,
      isOff: windDown && (() => windDown.areFencesOff()),
      local: { node: nodeName, podRecords, namespaces, hasFences },
      history: podIndex.history,
      file: config.stateFile === undefined ? undefined : `${config.stateFile}.pods`,
      onChange: refresh,
      onPodsChange: () => gateway.refreshPods(),
      onProblem: this.#podLists.setProblem,
    });
    const namespacesProblem = installation === undefined || node.hasOwnNamespace() ? undefined : WRONG_NETNS_DIR;
    if (namespacesProblem !== undefined) log.warn({}, namespacesProblem);
    const addresses = createNodeAddresses({
      clock,
      read: () => node.readCniResults(),
      onChange: refresh,
      onProblem: createProblemLogger(
        log,
        'the CNI results (without them, the addresses of new pods come only from the API server)',
      ),
    });
    const podHasAddress = createPodAddressCheck({ ...peerOptions, api, clock, installation });
    const guardEnv: GuardEnv = {
      ...this.#guardEnv(node, token, stateFile),
      podHasAddress,
      podRecords,
      onPodFound: (uid, address) => gateway.onPodFound(uid, address),
    };
    const gateway = createGateway({
      node: nodeName,
      namespaces,
      addresses,
      rings,
      podLists: this.#podLists,
      podIndex,
      podRecords,
      appNamings,
      clock,
      log,
      settings: () => this.#settings,
      isCoordinated: installation !== undefined,
      cluster: cluster.snapshot,
      isClusterCurrent: cluster.isCurrent,
      listens: (file, port) => node.listens(file, port),
      readSockets: (file) => node.readSockets(file),
      previousPods: {
        pods: cluster.previousPods.filter((pod) => pod.node === nodeName),
        removeRules: async (file) => removeGatewayRules(node.openPod(file)),
      },
      guard: async (file, fences, startContext) =>
        guardPod(node.openPod(file), fences, { ...guardEnv, ...startContext }),
    });
    const nodePods: PodWatch = createNodePodWatch(nodeName, {
      api,
      clock,
      onChange: () => cluster.noteNodePods(nodePods.pods()),
      onProblem: createProblemLogger(log, "watching this node's pods"),
    });
    // Only the Helm chart installs the webhook that makes pods wait.
    const releaser =
      installation &&
      new PodReleaser({
        node: nodeName,
        namespace: installation.namespace,
        clock,
        log,
        cluster,
        gateway,
        namespaces,
        addresses,
        nodePods,
        settings: () => this.#settings,
        serve: async (file) => startReleaseApi(node.openPod(file), guardEnv),
      });
    const isPodInitializing = (fence: string): boolean =>
      gateway.pods().some(({ pod, plan }) => isInitializing(pod) && plan.fences.some(({ name }) => name === fence));
    const readiness = createReadyChecks(rings.fences, log, READY_INTERVAL_MS, READY_INTERVAL_MS, isPodInitializing);
    const view = createGatewayView({
      node: nodeName,
      namespace: installation?.namespace,
      whyUnconfined: node.whyUnconfined,
      gateway,
      podIndex,
      isOff: () => windDown?.reason() === 'Off' || gateway.isOff(),
      unselectedAt: createUnselectedPodLookup(api, settings, clock),
      releasePods: new ReleasePods(api, clock),
      hasSelector: settings.selector !== undefined,
      watches: cluster.watches,
      cluster: () => coordination?.cluster() ?? { why: NOT_INSTALLED, isStandalone: true },
      leaderContactMs: () => coordination?.follower.lastRequestMs(),
    });
    const state = processState(rings, readiness, { config: reload.last, stateFile: stateFile?.problem }, view);
    const gatewayNotReady = createReadinessProbe({
      clock,
      log,
      settings,
      namespacesProblem,
      apiServer: view.apiServer,
      pods: gateway.pods,
      isClusterCurrent: cluster.isCurrent,
      predecessors() {
        return queryPredecessors({
          api,
          clock,
          installation,
          node: nodeName,
          adminPort,
          writeToken: token,
          addresses,
          namespaces,
          isClusterCurrent: cluster.isCurrent(),
        });
      },
    });
    // While Ringfence is off, the gateway removes its rules anyway. Retired, it would miss `kubectl ringfence on`.
    const retireOnRequest = async () => (view.isOff() ? [] : retire());
    const reported = () => rings.list().flatMap((ring) => ring.gateways());
    const isOwnGateway =
      installation && createOwnGatewayCheck({ api, clock, installation, addresses, namespaces, reported });
    const admin = await node.startAdmin(
      { ...state, gatewayNotReady, isOwnGateway, retire: retireOnRequest, report: coordination?.handleReportRequest },
      { ...config.admin, writeToken: token },
    );
    for (const part of [token, reload, namespaces, windDown, cluster, coordination, gateway, releaser]) part?.start();
    readiness.start(clock);
    const stopLog = logFindings(state, log, clock);
    log.info({ admin: formatEndpoint(admin.address) }, `admin API on http://${formatEndpoint(admin.address)}`);
    return {
      async stop() {
        await windDown?.stop();
        for (const part of [token, reload, namespaces, addresses]) part.stop();
        stopLog();
        readiness.stop('stopping');
        const leaseReleased = coordination?.stop();
        await releaser?.stop();
        await cluster.stop();
        if (view.pods().some(({ state }) => state === 'fenced')) log.info({}, RULES_REMAIN_NOTICE);
        await gateway.stop();
        await leaseReleased;
        await admin.stop();
        await stateFile?.stop();
      },
    };
  }

  /** Returns the dependencies that all guards share. A guard consists of one pod's fences and nftables rules. */
  #guardEnv(node: GatewayNode, writeToken: GatewayToken, stateFile: StateFile | undefined): GuardEnv {
    const { config, clock } = this.#options;
    const { log, rings } = this;
    const follower = this.#coordination?.follower;
    return {
      rings,
      log,
      clock,
      stateFile,
      writeToken,
      sink: logSink(log, clock, (name) => this.#configOf(name)?.cluster ?? name),
      scheduler: node.scheduler,
      engines: node.engines,
      lastGoodFiles: new Map(),
      isPod: this.#podIndex.isPod,
      podAt: this.#podIndex.podAt,
      pods: this.#podIndex.directory,
      adminPort: config.admin.address.port,
      report: follower?.handlePodRequest,
      onStarted: (fence) => follower?.applyStep(rings.of(fence.config), [fence]),
    };
  }

  readonly #leaderOf = (ring: string): RingLeader => this.#coordination?.follower.leaderOf(ring) ?? NO_LEADER;

  #configOf(name: string): FenceConfig | undefined {
    return this.rings.fences.find((fence) => fence.config.name === name)?.config;
  }
}

/** Identifies the Helm installation from environment variables that the chart's DaemonSet sets. */
function installationOf({
  RELEASE_NAME: release,
  POD_NAMESPACE: namespace,
  POD_NAME: pod,
}: NodeJS.ProcessEnv): GatewayInstallation | undefined {
  return release && namespace && pod ? { release, namespace, pod } : undefined;
}
