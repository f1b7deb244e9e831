/** What a gateway's process sees of its simulated node. This takes the place of the Linux node in src/commands/cli/gateway/run.ts. */

import type { Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import type { GatewayFile } from '../../../src/inputs/config/gateway-schema.ts';
import type { GatewayNode } from '../../../src/modes/assembly/gateway-node.ts';
import type { NetnsListener, NetworkNamespaces } from '../../../src/modes/gateway/node/network-namespaces.ts';
import type { PodKernel } from '../../../src/modes/gateway/node/pod-kernel.ts';
import type { ConfigWatch } from '../../../src/modes/run/reload.ts';
import { StartError } from '../../../src/proxy/contract.ts';
import { InspectionScheduler } from '../../../src/proxy/inspection/scheduler.ts';
import type { Network } from '../../../src/proxy/network.ts';
import { type AdminOptions, type AdminServer, createAdminServer } from '../../../src/report/admin/server.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { ApiClient } from './api-client.ts';
import { MemoryPath } from './data-path.ts';
import type { Host } from './network.ts';
import type { ClusterNode } from './node.ts';
import type { SimulatedProcess } from './process.ts';
import type { Sandbox } from './sandbox.ts';

/** How long nft and ip take to change the rules of a pod. */
const RULES_CHANGE_MS = 50;

export class SimulatedGatewayNode implements GatewayNode {
  readonly environment: NodeJS.ProcessEnv;
  readonly api: ApiClient;
  readonly scheduler: InspectionScheduler;
  readonly engines: FenceEnv['engines'] = {
    choose: async (_config, network) => ({
      why: 'the node is simulated',
      createPath: (parts) => new MemoryPath(this.#process, this.#sandboxes.get(network) as Sandbox, parts),
    }),
  };
  /** What the gateway's own admin API serves. Undefined until that has started. */
  adminState: ProcessState | undefined;
  readonly #node: ClusterNode;
  readonly #process: SimulatedProcess;
  readonly #sandboxes = new WeakMap<Network, Sandbox>();
  #onSettings: ((settings: GatewayFile) => void) | undefined;

  constructor(node: ClusterNode, process: SimulatedProcess, environment: NodeJS.ProcessEnv) {
    const { now, after } = process.clock;
    this.#node = node;
    this.#process = process;
    this.environment = environment;
    this.api = new ApiClient(process, node);
    // Work takes no virtual time, so the process is always idle.
    this.scheduler = new InspectionScheduler({ now, after, idleMs: now, cpuMs: () => 0 });
  }

  /** The kubelet has updated the mounted ConfigMap. */
  changeSettings(settings: GatewayFile): void {
    this.#process.after(0, () => this.#onSettings?.(settings));
  }

  async watchSettings(onChange: (settings: GatewayFile) => void): Promise<ConfigWatch> {
    const successMs = this.#process.clock.now();
    return {
      last: () => ({ successful: true, successMs, problem: undefined }),
      start: () => {
        this.#onSettings = onChange;
      },
      stop: () => {
        this.#onSettings = undefined;
      },
    };
  }

  watchNamespaces({ onChange }: NetnsListener): NetworkNamespaces {
    const { pods, podListeners } = this.#node;
    const notify = () => this.#process.after(1, onChange);
    return {
      find: (addresses) => [...pods].find(([, pod]) => addresses.includes(pod.sandbox?.address ?? ''))?.[0],
      has: (file) => pods.has(file),
      start: () => podListeners.add(notify),
      stop: () => podListeners.delete(notify),
    };
  }

  hasOwnNamespace(): boolean {
    return true;
  }

  async readCniResults(): Promise<string> {
    await this.#process.sleep(5);
    const results = [...this.#node.pods.values()].map(({ spec, uid, sandbox }) => ({
      ifName: 'eth0',
      cniArgs: Object.entries({ K8S_POD_NAMESPACE: spec.namespace, K8S_POD_NAME: spec.name, K8S_POD_UID: uid }),
      result: { ips: [{ address: `${sandbox?.address}/24` }] },
    }));
    return results.map((result) => JSON.stringify(result)).join('\n');
  }

  readSockets(): undefined {
    return undefined;
  }

  listens(file: string, port: number): boolean | undefined {
    return this.#node.pods.get(file)?.sandbox?.listens(port);
  }

  openPod(file: string): PodKernel {
    const sandbox = this.#node.pods.get(file)?.sandbox;
    if (sandbox === undefined) throw new Error(`no such file: ${file}`);
    const network = networkOf(sandbox, this.#process);
    this.#sandboxes.set(network, sandbox);
    const setRules = async (hasRules: boolean) => {
      await this.#process.sleep(RULES_CHANGE_MS);
      const { kernelProblem } = this.#node;
      if (hasRules && kernelProblem !== undefined) throw new StartError('kernel_lacks', kernelProblem);
      const changes = sandbox.hasRules === hasRules ? [] : ['the nftables table'];
      sandbox.hasRules = hasRules;
      return { done: changes, changes };
    };
    return {
      network,
      // No other program takes a gossip port here. Only a pod that has rules can tell that.
      watchPorts: () => ({ isTaken: () => (sandbox.hasRules ? false : undefined), close() {} }),
      installRules: ({ fences }) => {
        sandbox.receiver = fences[0]?.receiver;
        return setRules(true);
      },
      installWatchRulesOnly: async () => void (await setRules(false)),
      removeRules: () => setRules(false),
      allowAll: async () => {
        await this.#process.sleep(RULES_CHANGE_MS);
        sandbox.path?.allowAll();
        return sandbox.hasRules;
      },
      startAdmin: async (state, options) => this.#serve(sandbox, state, options),
      close() {},
    };
  }

  async startAdmin(state: ProcessState, options: AdminOptions): Promise<AdminServer> {
    this.adminState = state;
    return this.#serve(this.#process.host as Host, state, options);
  }

  #serve(host: Host, state: ProcessState, options: AdminOptions): AdminServer {
    const server = createAdminServer(state, options, this.#process.clock);
    const sockets = new Set<Socket>();
    const close = host.listen(options.address.port, {
      process: this.#process,
      accept(socket) {
        sockets.add(socket.once('close', () => sockets.delete(socket)));
        server.emit('connection', socket);
      },
    });
    return {
      address: options.address,
      async stop() {
        close();
        for (const socket of sockets) socket.destroy();
      },
    };
  }
}

/** The fence's own sockets in a pod. The pod's rules do not redirect what they send. */
function networkOf(sandbox: Sandbox, process: SimulatedProcess): Network {
  const interfaces = { eth0: [{ address: sandbox.address, family: 'IPv4', internal: false }] };
  return {
    namespace: undefined,
    inside<T>(work: () => T): T {
      if (work !== networkInterfaces) throw new Error('only the interfaces of a simulated namespace can be read');
      return interfaces as T;
    },
    connect: (to) => sandbox.connect(process, to),
    datagrams: () => sandbox.openDatagramSocket(process),
  };
}
