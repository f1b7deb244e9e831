/** The pod of an app, and what the kubelet does with it. */

import type { EmbeddedMember } from '../../../src/commands/demo/member.ts';
import type { ObjectKey } from './api-server.ts';
import { type AppSettings, startApp } from './app.ts';
import type { ClusterNode } from './node.ts';
import { SimulatedProcess } from './process.ts';
import { GOSSIP_PORT, Sandbox } from './sandbox.ts';

const LEAVE_TIMEOUT_MS = 2_000;

export interface PodSpec {
  readonly namespace: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly annotations: Readonly<Record<string, string>>;
  /** Undefined for an idle pod, which never opens its gossip port. */
  readonly app: AppSettings | undefined;
}

/** Call its methods in the scene's process. */
export class AppPod {
  readonly spec: PodSpec;
  readonly node: ClusterNode;
  readonly key: ObjectKey;
  readonly uid: string;
  sandbox: Sandbox | undefined;
  /** Undefined while the app does not run. */
  member: EmbeddedMember | undefined;
  #process: SimulatedProcess | undefined;

  /** Creates the pod's object. It is pending until `start`. */
  constructor(node: ClusterNode, spec: PodSpec) {
    const { namespace, name, labels, annotations } = spec;
    this.spec = spec;
    this.node = node;
    this.key = { resource: 'pods', namespace, name };
    const metadata = { namespace, name, labels, annotations };
    const containers = [{ name: 'app', ports: [{ name: 'gossip', containerPort: GOSSIP_PORT }] }];
    const object = { metadata, spec: { nodeName: node.name, containers }, status: { phase: 'Pending' } };
    this.uid = node.world.api.create('pods', object).metadata.uid as string;
  }

  /** Creates a network namespace and starts the app in it. As with a real kubelet, the API server learns the address last. */
  async start(address?: string): Promise<void> {
    const { world } = this.node;
    await world.sleepBetween(100, 400);
    this.sandbox = new Sandbox(world.network, address ?? this.node.allocateAddress());
    this.node.addPod(this);
    await world.sleepBetween(500, 1_500);
    this.#startApp();
    await world.sleepBetween(100, 1_000);
    const conditions = [{ type: 'Ready', status: 'True' }];
    world.api.patch(this.key, { status: { phase: 'Running', podIP: this.sandbox.address, conditions } });
    this.#publishEndpoint(this.sandbox.address);
  }

  /** Kills the app's process. The kubelet starts it again in the same namespace. */
  async restartApp(): Promise<void> {
    this.#killApp();
    await this.node.world.sleepBetween(1_000, 3_000);
    this.#startApp();
  }

  /** Stops the app's process for a while, as a long garbage collection does. The kernel queues what arrives. */
  async pauseApp(durationMs: number): Promise<void> {
    this.#process?.freeze();
    await this.node.world.sleep(durationMs);
    this.#process?.resume();
  }

  /** Lets the app leave its ring, and deletes the pod. */
  async delete(): Promise<void> {
    const { world } = this.node;
    const { member } = this;
    world.api.patch(this.key, { metadata: { deletionTimestamp: new Date(Date.now()).toISOString() } });
    this.#process?.after(0, () => void member?.leave(LEAVE_TIMEOUT_MS).then(() => this.#killApp()));
    await world.sleep(LEAVE_TIMEOUT_MS);
    await this.crash();
  }

  /** Deletes the pod, and gives the app no time to leave. */
  async crash(): Promise<void> {
    this.destroySandbox();
    await this.node.world.sleepBetween(100, 500);
    this.node.world.api.delete(this.key);
    this.node.world.api.delete(this.#sliceKey());
  }

  /** The API server is not told. */
  destroySandbox(): void {
    this.#killApp();
    this.sandbox?.detach();
    this.node.removePod(this);
  }

  /** Each namespace has a headless Service for gossip, with one EndpointSlice for each pod. Gateways know the rings that they do not guard from these. */
  #publishEndpoint(address: string): void {
    const { api } = this.node.world;
    const { namespace, name } = this.spec;
    const slice = {
      metadata: { namespace, name, labels: { 'kubernetes.io/service-name': namespace } },
      ports: [{ name: 'gossip', port: GOSSIP_PORT }],
      endpoints: [{ addresses: [address], nodeName: this.node.name, targetRef: { kind: 'Pod', name } }],
    };
    if (api.patch(this.#sliceKey(), slice) === undefined) api.create('endpointslices', slice);
  }

  #sliceKey(): ObjectKey {
    return { ...this.key, resource: 'endpointslices' };
  }

  #startApp(): void {
    const { sandbox, node } = this;
    const { app, name } = this.spec;
    if (app === undefined || sandbox === undefined) return;
    const process = new SimulatedProcess(node.world.scheduler, node, sandbox);
    this.#process = process;
    // Like dskit, the app adds a random suffix to its name at each start.
    const suffix = Math.floor(Math.random() * 16 ** 8)
      .toString(16)
      .padStart(8, '0');
    process.after(0, () => {
      this.member = startApp(`${name}-${suffix}`, app, process, sandbox);
    });
  }

  #killApp(): void {
    this.#process?.kill();
    this.member = undefined;
  }
}
