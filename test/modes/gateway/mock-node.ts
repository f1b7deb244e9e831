/** A node with one Tempo pod, and an API server that lists no other member or gateway. It opens no real socket. */
import type { Clock } from '../../../src/base/process/clock.ts';
import type { GatewayFile } from '../../../src/inputs/config/gateway-schema.ts';
import { PodRecords } from '../../../src/inputs/discovery/pod-records.ts';
import type { KubernetesApi } from '../../../src/inputs/kubernetes/api.ts';
import type { GatewayNode } from '../../../src/modes/assembly/gateway-node.ts';
import type { PodKernel } from '../../../src/modes/gateway/node/pod-kernel.ts';
import type { LocalKnowledge } from '../../../src/modes/gateway/watch/departed-pods.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { APP_ADDRESS } from '../../control/fence/mock-network.ts';
import type { MockPod } from '../../control/fence/mock-pod.ts';
import { MockApi } from '../../inputs/kubernetes/mock-api.ts';
import { tempoPod } from './pods.ts';

const NETNS_FILE = '/run/netns/tempo';
const NO_CHANGES = { done: [], changes: [] };

/** What a gateway knows about a node without pods. */
export function emptyNode(api: KubernetesApi, clock: Clock): LocalKnowledge {
  const podRecords = new PodRecords(api, clock);
  return { node: 'node-1', podRecords, namespaces: { find: () => undefined }, hasFences: () => false };
}

export class MockNode implements GatewayNode {
  environment: NodeJS.ProcessEnv = { RELEASE_NAME: 'ringfence', POD_NAMESPACE: 'ringfence', POD_NAME: 'gateway' };
  readonly api = new MockApi();
  readonly engines: GatewayNode['engines'];
  readonly scheduler: GatewayNode['scheduler'];
  /** The watches and servers that have been started and not stopped. */
  readonly running = new Set<string>();
  hasRules = false;
  isNetnsDirRight = true;
  installError: Error | undefined;
  removalError: Error | undefined;
  leaseHolder = '';
  adminState: ProcessState | undefined;
  changeSettings: (settings: GatewayFile) => void = () => {};
  readonly #pod: MockPod;
  readonly #member = tempoPod({ status: { podIP: APP_ADDRESS, podIPs: [{ ip: APP_ADDRESS }] } }) as {
    metadata: object;
    spec: object;
    status: object;
  };

  constructor(pod: MockPod) {
    this.#pod = pod;
    this.engines = pod.env.engines;
    this.scheduler = pod.env.scheduler;
    this.annotate({});
    this.api.put('leases', this.#lease());
    this.api.send = async (_method, path, body) => {
      if (!path.includes('/leases')) return body;
      this.leaseHolder = (body as { spec: { holderIdentity: string } }).spec.holderIdentity;
      return this.#lease();
    };
  }

  /** Replaces the annotations of the pod. */
  annotate(annotations: Readonly<Record<string, string>>): void {
    this.api.put('pods', { ...this.#member, metadata: { ...this.#member.metadata, annotations } });
  }

  /** Gives the pod the init container that waits for its fence, in the given state. */
  setInitContainer(state: object, annotations: Readonly<Record<string, string>> = {}): void {
    const { metadata, spec, status } = this.#member;
    const name = 'ringfence-await';
    this.api.put('pods', {
      metadata: { ...metadata, annotations },
      spec: { ...spec, initContainers: [{ name }] },
      status: { ...status, initContainerStatuses: [{ name, state }] },
    });
  }

  setPhase(phase: string): void {
    this.api.put('pods', { ...this.#member, status: { ...this.#member.status, phase } });
  }

  /** Deletes the Pod object without a grace period. The network namespace stays. */
  forceDelete(): void {
    this.api.delete('pods', this.#member);
  }

  /** Removes the pod's Kubernetes labels, which a watch reports as a deletion. `annotate` restores them. */
  removeLabels(): void {
    this.api.delete('pods', this.#member);
    this.api.put('pods', { ...this.#member, metadata: { ...this.#member.metadata, labels: {} } });
  }

  async watchSettings(onChange: (settings: GatewayFile) => void) {
    this.changeSettings = onChange;
    return { ...this.#part('settings'), last: () => ({ successful: true, successMs: 0, problem: undefined }) };
  }

  watchNamespaces() {
    return {
      ...this.#part('namespaces'),
      find: () => (this.isNetnsDirRight ? NETNS_FILE : undefined),
      has: () => true,
    };
  }

  hasOwnNamespace(): boolean {
    return this.isNetnsDirRight;
  }

  async readCniResults(): Promise<string> {
    return '';
  }

  listens(): boolean {
    return true;
  }

  readSockets(): undefined {
    return undefined;
  }

  openPod(): PodKernel {
    const setRules = async (hasRules: boolean) => {
      if (!hasRules && this.removalError !== undefined) throw this.removalError;
      if (hasRules && this.installError !== undefined) throw this.installError;
      this.hasRules = hasRules;
      return NO_CHANGES;
    };
    return {
      network: this.#pod.network,
      watchPorts: () => ({ isTaken: () => false, close() {} }),
      installRules: () => setRules(true),
      installWatchRulesOnly: async () => {},
      removeRules: () => setRules(false),
      allowAll: async () => this.hasRules,
      startAdmin: async (_state, { address }) => this.#serve(`the pod's admin API on ${address.address}`),
      close() {},
    };
  }

  async startAdmin(state: ProcessState) {
    this.adminState = state;
    return this.#serve('the admin API');
  }

  #lease() {
    return { metadata: { uid: 'lease', resourceVersion: '1' }, spec: { holderIdentity: this.leaseHolder } };
  }

  #part(name: string) {
    return { start: () => void this.running.add(name), stop: () => void this.running.delete(name) };
  }

  #serve(name: string) {
    const { start, stop } = this.#part(name);
    start();
    return { address: { address: '127.0.0.1', port: 9746 }, stop: async () => stop() };
  }
}
