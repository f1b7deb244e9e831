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
import { GatewayToken } from '../../report/admin/gateway-token.ts';
import { logFindings } from '../../report/findings/log.ts';
import { type Cluster, createCluster, sayProblem } from '../gateway/cluster.ts';
import { createGateway } from '../gateway/gateway.ts';
import { type GuardEnv, guardPod, removeGatewayRules } from '../gateway/guard.ts';
import { KeptApps } from '../gateway/kept-apps.ts';
import { createNodeAddresses } from '../gateway/node/node-addresses.ts';
import { isPlacedHere } from '../gateway/placement.ts';
import { createPodIndex, type PodIndex } from '../gateway/pod-index.ts';
import { askPredecessors } from '../gateway/predecessors.ts';
import { createTakeover } from '../gateway/takeover.ts';
import { createUnselectedPods } from '../gateway/unselected-pods.ts';
import { createGatewayView } from '../gateway/view.ts';
import { Coordination, type Installation } from '../leader/coordination.ts';
import type { FollowerOptions } from '../leader/follower.ts';
import { createGatewayAsker } from '../leader/gather.ts';
import { createPodWitness } from '../leader/pod-witness.ts';
import { logSink, openState, processState } from '../run/process.ts';
import { createReadyChecks } from '../run/ready-checks.ts';
import type { GatewayNode } from './gateway-node.ts';

/**
 * The interval between readiness checks of the fences' data paths. Each check sends a datagram through the nftables
 * rules of every pod.
 */
const READY_INTERVAL_MS = 10_000;

const NOT_INSTALLED = 'this gateway was not installed by the Helm chart';
const NAMESPACES_ELSEWHERE =
  "no pod on this node can be fenced, because the container runtime keeps network namespaces in another directory: set the chart's netnsDir to that directory (docs/install/platforms.md)";
const RULES_STAY =
  'leaving the nftables rules in the pods for the next gateway. If no gateway starts, the rules block new members of rings at accept or higher, until you run `ringfence gateway --remove` on this node (docs/operate/remove.md#rules-that-are-left-behind)';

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
  /** Releases the Lease and closes all fences. The nftables rules stay in place for the next gateway. */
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

  constructor(options: AssemblyOptions) {
    const { config, nodeName, clock, logDestination } = options;
    this.#options = options;
    this.#settings = options.settings;
    this.#podLists = createPodLists(clock);
    this.rings = new Rings<Fence>({ clock, pods: this.#podLists, leaderOf: this.#leaderOf });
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
    const questions: Pick<FollowerOptions, 'node' | 'ask' | 'isPlacedHere'> = {
      node: nodeName,
      ask: createGatewayAsker(adminPort, token, clock),
      isPlacedHere: (pod) => isPlacedHere(pod, addresses, namespaces),
    };
    const stateFile = await openState(config, log, clock);
    const refresh = () => gateway.refresh();
    const reload = await node.watchSettings((next) => {
      this.#settings = next;
      refresh();
    });
    const coordination =
      installation &&
      new Coordination({
        ...questions,
        api,
        clock,
        log,
        token,
        installation,
        settings: () => this.#settings,
        settingsProblem: () => reload.last().problem,
        rings: () => rings.list(),
        gateway: () => view,
        notReady: (fence) => readiness.of(fence),
        notForwarding: (fence) => readiness.notForwarding(fence),
        localPods: () => gateway.pods(),
        members: () => (cluster.isCurrent() && podIndex.isKnown() ? gateway.members() : undefined),
        onSettings: () => cluster.changed(),
      });
    this.#coordination = coordination;
    const kept = new KeptApps(() => cluster.changed());
    const cluster: Cluster = await createCluster({
      api,
      settings,
      clock,
      log,
      kept,
      installation,
      ringObjects: coordination,
      history: podIndex.history,
      file: config.stateFile === undefined ? undefined : `${config.stateFile}.pods`,
      onChange: refresh,
      onProblem: this.#podLists.setProblem,
    });
    const namespaces = node.watchNamespaces({ onChange: refresh, onProblem: sayProblem(log, 'network namespaces') });
    const namespacesFault = installation === undefined || node.hasOwnNamespace() ? undefined : NAMESPACES_ELSEWHERE;
    if (namespacesFault !== undefined) log.warn({}, namespacesFault);
    const addresses = createNodeAddresses({
      clock,
      read: () => node.readCniResults(),
      onChange: refresh,
      onProblem: sayProblem(
        log,
        'the CNI results (without them, the addresses of new pods come only from the API server)',
      ),
    });
    const podHasAddress = createPodWitness({ ...questions, api, clock, installation });
    const guardEnv: GuardEnv = { ...this.#guardEnv(node, token, stateFile), podHasAddress };
    const gateway = createGateway({
      node: nodeName,
      namespaces,
      addresses,
      rings,
      podLists: this.#podLists,
      podIndex,
      kept,
      clock,
      log,
      settings: () => this.#settings,
      isCoordinated: installation !== undefined,
      cluster: cluster.known,
      listens: (file, port) => node.listens(file, port),
      former: {
        pods: cluster.former.filter((pod) => pod.node === nodeName),
        removeRules: async (file) => removeGatewayRules(node.openPod(file)),
      },
      guard: async (file, fences, past) => guardPod(node.openPod(file), fences, { ...guardEnv, ...past }),
    });
    const readiness = createReadyChecks(rings.fences, log, READY_INTERVAL_MS);
    const view = createGatewayView({
      node: nodeName,
      gateway,
      podIndex,
      unselectedAt: createUnselectedPods(api, settings, clock),
      watches: cluster.watches,
      cluster: () => coordination?.cluster() ?? { why: NOT_INSTALLED, isStandalone: true },
    });
    const state = processState(rings, readiness, { config: reload.last, stateFile: stateFile?.problem }, view);
    const retire = async () => {
      const [left] = await Promise.all([gateway.retire(), coordination?.stop()]);
      // From now on the rings gossip without fences. Delete the stored stages, so that a later installation does not
      // resume them.
      await Promise.all([stateFile?.discard(), cluster.discardFile()]);
      return left;
    };
    const gatewayNotReady = createTakeover({
      clock,
      log,
      settings,
      namespacesFault,
      apiServer: view.apiServer,
      pods: gateway.pods,
      predecessors: () => askPredecessors(api, installation, nodeName, adminPort, clock),
    });
    const admin = await node.startAdmin(
      { ...state, gatewayNotReady, retire, report: coordination?.answer },
      { ...config.admin, writeToken: token },
    );
    for (const part of [token, reload, namespaces, cluster, coordination, gateway]) part?.start();
    readiness.start(clock);
    const stopLog = logFindings(state, log, clock);
    log.info({ admin: formatEndpoint(admin.address) }, `admin API on http://${formatEndpoint(admin.address)}`);
    return {
      async stop() {
        for (const part of [token, reload, namespaces, addresses]) part.stop();
        stopLog();
        readiness.end('stopping');
        const resigned = coordination?.stop();
        await cluster.stop();
        if (view.pods().some(({ state }) => state === 'fenced')) log.info({}, RULES_STAY);
        await gateway.stop();
        await resigned;
        await admin.stop();
        await stateFile?.stop();
      },
    };
  }

  /** Returns the dependencies that the guards of all pods share. */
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
      report: follower?.answerInPod,
      onStarted: (fence) => follower?.takeStep(rings.of(fence.config), [fence]),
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
}: NodeJS.ProcessEnv): Installation | undefined {
  return release && namespace && pod ? { release, namespace, pod } : undefined;
}
