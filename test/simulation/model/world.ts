/** A simulated cluster of two nodes, and the loop that runs it. */

import { fieldsOf } from '../../../src/inputs/kubernetes/fields.ts';
import { ApiRoute } from './api-client.ts';
import { ApiServer } from './api-server.ts';
import { Disk } from './disk.ts';
import { EndpointController } from './endpoint-controller.ts';
import { GatewayPod, RELEASE } from './gateway.ts';
import { replaceGlobals } from './globals.ts';
import type { PodNetwork } from './network.ts';
import { ClusterNode } from './node.ts';
import type { AppPod } from './pod.ts';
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
  readonly nodes = [new ClusterNode(this, 1), new ClusterNode(this, 2)];
  readonly gateways = this.nodes.map((node) => new GatewayPod(node));
  /** Every pod of an app that has ever existed, by its UID. */
  readonly appPods = new Map<string, AppPod>();
  /** The pods of apps that have had each address, oldest first. */
  readonly addressOwners = new Map<string, readonly AppPod[]>();
  readonly lines: LogLine[] = [];
  /** The chart's values under `gateway`. */
  values: object = {};
  /** Gateways that were installed without the Helm chart have no leader and no GossipRings. */
  hasChart = true;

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

  /** `which` is the number of a node, or `leader`. While no gateway holds the Lease, `leader` is that of node 1. */
  gateway(which: string): GatewayPod {
    const lease = this.api.get({ resource: 'leases', namespace: RELEASE, name: RELEASE });
    const { holderIdentity } = fieldsOf(lease?.spec);
    const found = this.gateways.find(({ name, node }) =>
      which === 'leader' ? name === holderIdentity : `${node.number}` === which,
    );
    return found ?? (this.gateways[0] as GatewayPod);
  }
}
