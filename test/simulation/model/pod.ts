/** The pod of an app, and what the kubelet does with it. */

import type { EmbeddedMember } from '../../../src/commands/demo/member.ts';
import { AWAIT_CONTAINER } from '../../../src/inputs/kubernetes/fence-wait.ts';
import type { Member } from '../../days/harms.ts';
import type { ObjectKey } from './api-server.ts';
import { type AppSettings, startApp } from './app.ts';
import type { ClusterNode } from './node.ts';
import { SimulatedProcess } from './process.ts';
import { GOSSIP_PORT, Sandbox } from './sandbox.ts';
import { admitPod, runAwaitContainer } from './webhook.ts';

const LEAVE_TIMEOUT_MS = 2_000;
/** How long a scene waits for a pod whose init container is running. The pod then goes on waiting by itself. */
const START_PATIENCE_MS = 30_000;

export interface PodSpec {
  readonly namespace: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly annotations: Readonly<Record<string, string>>;
  /** Undefined for an idle pod, which never opens its gossip port. */
  readonly app: AppSettings | undefined;
  /** Such a pod cannot wait for its fence. */
  readonly hasLowMemoryLimit?: boolean;
}

/** One start of a pod's app. */
export interface AppRun extends Member {
  /** The name of its member. */
  readonly name: string;
  readonly appPod: AppPod;
}

/** Call its methods in the scene's process. */
export class AppPod {
  spec: PodSpec;
  readonly node: ClusterNode;
  readonly key: ObjectKey;
  readonly uid: string;
  /** Every address that it has had. */
  readonly addresses = new Set<string>();
  sandbox: Sandbox | undefined;
  /** Undefined while the app does not run. */
  member: EmbeddedMember | undefined;
  /** Whether someone has asked for its deletion. */
  isTerminating = false;
  /** Whether its init container is waiting for a fence. */
  isWaiting = false;
  readonly #createdMs: number;
  /** For the judge, so it does not depend on what the webhook has decided. */
  readonly #canWait: boolean;
  readonly #waitsForFence: boolean;
  #sandboxMs = 0;
  /** Its init container or its app. */
  #process: SimulatedProcess | undefined;

  /** Creates the pod's object. It is pending until `start`. */
  constructor(node: ClusterNode, spec: PodSpec) {
    const { namespace, name, labels, annotations } = spec;
    this.spec = spec;
    this.node = node;
    this.key = { resource: 'pods', namespace, name };
    const metadata = { namespace, name, labels, annotations };
    const resources = spec.hasLowMemoryLimit && { resources: { limits: { memory: '64Mi' } } };
    const containers = [{ name: 'app', ports: [{ name: 'gossip', containerPort: GOSSIP_PORT }], ...resources }];
    const object = { metadata, spec: { nodeName: node.name, containers }, status: { phase: 'Pending' } };
    const admitted = admitPod(node.world, object);
    this.#canWait = node.world.hasWebhook && !spec.hasLowMemoryLimit;
    this.#waitsForFence = admitted !== object;
    this.#createdMs = node.world.nowMs;
    this.uid = node.world.api.create('pods', admitted).metadata.uid as string;
    node.world.appPods.set(this.uid, this);
  }

  /** Whether the API server still has its object. */
  get exists(): boolean {
    return this.node.world.api.get(this.key)?.metadata.uid === this.uid;
  }

  /** Creates a network namespace and starts the app in it. As with a real kubelet, the API server learns the address last. */
  async start(address?: string): Promise<void> {
    const { world } = this.node;
    const sandbox = await this.#createSandbox(address);
    const started = this.#startContainers(sandbox, true).then(async () => {
      await world.sleepBetween(100, 1_000);
      if (sandbox.isAttached) this.#reportRunning();
    });
    await (this.#waitsForFence ? Promise.race([started, world.sleep(START_PATIENCE_MS)]) : started);
  }

  /** Starts the app, and crashes the pod within a second. Unless `isListed`, the API server never learns the address. */
  async runBriefly(isListed: boolean): Promise<void> {
    const { world } = this.node;
    const started = this.#startContainers(await this.#createSandbox(), isListed);
    await (this.#waitsForFence ? Promise.race([started, world.sleep(START_PATIENCE_MS)]) : started);
    await world.sleepBetween(100, 700);
    if (isListed) this.#reportRunning();
    await world.sleepBetween(0, 300);
    await this.crash();
  }

  /** Removes its Kubernetes labels for a while. */
  async removeLabels(durationMs: number): Promise<void> {
    const { world } = this.node;
    world.api.patch(this.key, { metadata: { labels: null } });
    await world.sleep(durationMs);
    world.api.patch(this.key, { metadata: { labels: this.spec.labels } });
  }

  /** Kills the app's process. The kubelet starts it again in the same namespace. */
  async restartApp(): Promise<void> {
    if (this.isWaiting) return;
    this.#killApp();
    await this.node.world.sleepBetween(1_000, 3_000);
    this.#startApp();
  }

  /** Makes an idle pod open its gossip port and join its ring. */
  startGossip(app: AppSettings): void {
    this.spec = { ...this.spec, app };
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
    this.#markTerminating();
    this.#process?.after(0, () => void member?.leave(LEAVE_TIMEOUT_MS).then(() => this.#killApp()));
    await world.sleep(LEAVE_TIMEOUT_MS);
    await this.crash();
  }

  /** Deletes the pod, and gives the app no time to leave. */
  async crash(): Promise<void> {
    this.destroySandbox();
    await this.node.world.sleepBetween(100, 500);
    this.node.world.api.delete(this.key);
  }

  /** As `kubectl delete --force` does. The object is gone at once, and the app runs on until the kubelet kills it. */
  async forceDelete(runsOnMs: number): Promise<void> {
    const { world } = this.node;
    this.#markTerminating();
    world.api.delete(this.key);
    await world.sleep(runsOnMs);
    this.destroySandbox();
  }

  /** The API server is not told. */
  destroySandbox(): void {
    this.#killApp();
    this.sandbox?.detach();
    this.node.removePod(this);
  }

  async #createSandbox(wantedAddress?: string): Promise<Sandbox> {
    const { world } = this.node;
    await world.sleepBetween(100, 400);
    const address = wantedAddress ?? this.node.allocateAddress();
    const sandbox = new Sandbox(world.network, address, this.node);
    this.sandbox = sandbox;
    this.#sandboxMs = world.nowMs;
    this.addresses.add(address);
    world.addressOwners.set(address, [...(world.addressOwners.get(address) ?? []), this]);
    this.node.addPod(this);
    return sandbox;
  }

  /** Never settles if the pod is destroyed while it waits for its fence. */
  async #startContainers(sandbox: Sandbox, isListed: boolean): Promise<void> {
    await this.node.world.sleepBetween(500, 1_500);
    if (this.#waitsForFence && sandbox.isAttached) await this.#awaitFence(sandbox, isListed);
    if (sandbox.isAttached) this.#startApp();
  }

  async #awaitFence(sandbox: Sandbox, isListed: boolean): Promise<void> {
    const { world } = this.node;
    const process = new SimulatedProcess(world.scheduler, this.node, sandbox);
    this.#process = process;
    this.isWaiting = true;
    if (isListed) this.#report('Pending', { running: {} });
    await world.process.call(process, () => runAwaitContainer(this.node, this.spec.name, sandbox.address));
    process.kill();
    await world.sleepBetween(200, 1_000);
    this.isWaiting = false;
  }

  #markTerminating(): void {
    this.isTerminating = true;
    this.node.world.api.patch(this.key, { metadata: { deletionTimestamp: new Date(Date.now()).toISOString() } });
  }

  #reportRunning(): void {
    this.#report('Running', { terminated: { exitCode: 0 } });
  }

  /** `state` is that of the init container. */
  #report(phase: 'Pending' | 'Running', state: object): void {
    const conditions = ['Ready', 'ContainersReady'].map((type) => ({
      type,
      status: phase === 'Running' ? 'True' : 'False',
    }));
    const initContainerStatuses = this.#waitsForFence ? [{ name: AWAIT_CONTAINER, state }] : undefined;
    const status = { phase, podIP: this.sandbox?.address, conditions, initContainerStatuses };
    if (this.exists) this.node.world.api.patch(this.key, { status });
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
    const run = this.#recordRun(`${name}-${suffix}`, app);
    const onMemberEvent: AppSettings['onMemberEvent'] = (event) => {
      app.onMemberEvent(event);
      for (const listener of node.world.tableListeners) listener(run, event);
    };
    process.after(0, () => {
      this.member = startApp(run.name, { ...app, onMemberEvent }, process, sandbox);
    });
  }

  #recordRun(name: string, { label }: AppSettings): AppRun {
    const { world } = this.node;
    const run = {
      name,
      appPod: this,
      ring: this.spec.namespace,
      pod: this.spec.name,
      node: this.node.name,
      label,
      createdMs: this.#createdMs,
      sandboxMs: this.#sandboxMs,
      canWait: this.#canWait,
    };
    world.appRuns.set(name, run);
    return run;
  }

  #killApp(): void {
    this.#process?.kill();
    this.member = undefined;
  }
}
