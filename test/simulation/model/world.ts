/** A simulated cluster, and the loop that runs it. */

import type { TableEvent } from '../../../src/commands/demo/table.ts';
import { fieldsOf } from '../../../src/inputs/kubernetes/fields.ts';
import { ApiRoute } from './api-client.ts';
import { ApiServer } from './api-server.ts';
import { Disk } from './disk.ts';
import { EndpointController } from './endpoint-controller.ts';
import { GatewayPod, RELEASE } from './gateway.ts';
import { replaceGlobals } from './globals.ts';
import type { PodNetwork } from './network.ts';
import { ClusterNode } from './node.ts';
import type { AppPod, AppRun } from './pod.ts';
import { SimulatedProcess } from './process.ts';
import { Scheduler } from './scheduler.ts';

const SCENE_LIMIT_MS = 24 * 3_600_000;

export interface LogLine {
  readonly atMs: number;
  /** A node's name for its gateway's log, whose lines are JSON. */
  readonly source: string;
  readonly text: string;
}

export class World {
  readonly scheduler = new Scheduler();
  /** Runs the scene, the kubelets and the judge. Its clock is always right. */
  readonly process = new SimulatedProcess(this.scheduler, { clockOffsetMs: 0, disk: new Disk() });
  readonly network: PodNetwork = new Map();
  readonly api = new ApiServer();
  readonly apiRoute = new ApiRoute(this.api);
  readonly endpointController = new EndpointController(this.api, this.process);
  /** One for each node that is in service. */
  gateways: readonly GatewayPod[] = [];
  /** Every pod of an app that has ever existed, by its UID. */
  readonly appPods = new Map<string, AppPod>();
  /** The pods of apps that have had each address, oldest first. */
  readonly addressOwners = new Map<string, readonly AppPod[]>();
  readonly lines: LogLine[] = [];
  /** The chart's values under `gateway`. */
  values: object = {};
  /** Gateways that were installed without the Helm chart have no leader and no GossipRings. */
  hasChart = true;
  /** Whether the webhook makes apps wait for their fences, as with `webhook.awaitGateway: auto`. */
  hasWebhook = false;
  /** Whether the cluster's DNS answers the pods that wait. */
  hasDns = true;
  /** Every start of an app, by the name of its member. */
  readonly appRuns = new Map<string, AppRun>();
  /** Called for each change of any app's member table. */
  readonly tableListeners = new Set<(observer: AppRun, event: TableEvent) => void>();
  #nodesAdded = 0;

  constructor(nodes = 2) {
    while (this.gateways.length < nodes) this.addNode();
  }

  get nodes(): readonly ClusterNode[] {
    return this.gateways.map(({ node }) => node);
  }

  /** Whether every gateway can reach the API server. */
  get isApiUp(): boolean {
    return this.nodes.every((node) => this.apiRoute.reaches(node));
  }

  /** Returns the new node's gateway, which has no pod yet. */
  addNode(): GatewayPod {
    const gateway = new GatewayPod(new ClusterNode(this, ++this.#nodesAdded));
    this.gateways = [...this.gateways, gateway];
    return gateway;
  }

  removeNode(node: ClusterNode): void {
    this.gateways = this.gateways.filter((gateway) => gateway.node !== node);
  }

  /**
   * Runs `scene` on virtual time. That happens in one turn of the real event loop, so no other code ever sees the replaced globals, and the scene must not
   * wait for anything real.
   */
  run(seed: string, scene: () => Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      setImmediate(() => {
        let isDone = false;
        const restoreGlobals = replaceGlobals(this.scheduler, seed);
        let failure: unknown;
        const fail = (error: unknown): void => {
          failure ??= error;
          isDone = true;
        };
        // A real gateway exits on an unhandled rejection.
        process.on('unhandledRejection', fail);
        try {
          this.process.after(0, () => scene().then(() => (isDone = true), fail));
          this.scheduler.run(() => isDone, SCENE_LIMIT_MS);
        } catch (error) {
          fail(error);
        }
        process.off('unhandledRejection', fail);
        restoreGlobals();
        if (failure === undefined) resolve();
        else reject(failure);
      });
    });
  }

  get nowMs(): number {
    return this.scheduler.nowMs;
  }

  /** `gateway.admit.cidrs` in the chart's values. */
  get cidrs(): readonly string[] {
    const { cidrs = [] } = fieldsOf(fieldsOf(this.values)['admit']);
    return cidrs as readonly string[];
  }

  sleep(delayMs: number): Promise<void> {
    return this.process.sleep(delayMs);
  }

  sleepBetween(minMs: number, maxMs: number): Promise<void> {
    return this.sleep(minMs + Math.random() * (maxMs - minMs));
  }

  log(source: string, text: string): void {
    this.lines.push({ atMs: this.nowMs, source, text });
  }

  /**
   * `which` is the number of a node, or `leader`. If no node has that number, it counts the nodes that are in service.
   * While no gateway holds the Lease, `leader` is the first one.
   */
  gateway(which: string): GatewayPod {
    const lease = this.api.get({ resource: 'leases', namespace: RELEASE, name: RELEASE });
    const { holderIdentity } = fieldsOf(lease?.spec);
    const found = this.gateways.find(({ name, node }) =>
      which === 'leader' ? name === holderIdentity : `${node.number}` === which,
    );
    return found ?? (this.gateways[((Number(which) || 1) - 1) % this.gateways.length] as GatewayPod);
  }
}
