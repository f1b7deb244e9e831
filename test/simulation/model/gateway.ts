/** The gateway's pod on one node, as the chart's DaemonSet runs it. */

import { CliError } from '../../../src/base/process/exit.ts';
import { type StageFlags, setStage } from '../../../src/commands/cli/stage/stage.ts';
import type { GatewayFile } from '../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { Config } from '../../../src/inputs/config/resolve.ts';
import { GatewayAssembly, type RunningGateway } from '../../../src/modes/assembly/gateway.ts';
import { REVISION_LABEL } from '../../../src/modes/gateway/installation/other-gateways.ts';
import { TABLE_REVISION } from '../../../src/modes/gateway/members/known-apps.ts';
import type { Overview } from '../../../src/report/admin/overview/model.ts';
import { overviewOf } from '../../../src/report/admin/overview/overview.ts';
import type { ObjectKey } from './api-server.ts';
import type { SeenDeletion } from './deletion-log.ts';
import { STATE_DIRECTORY } from './disk.ts';
import { SimulatedGatewayNode } from './gateway-node.ts';
import { Host } from './network.ts';
import type { ClusterNode } from './node.ts';
import { SimulatedProcess } from './process.ts';

/** The name of the Helm release, of its namespace and of its Lease. */
export const RELEASE = 'ringfence';
export const ADMIN_PORT = 9746;
const OVERVIEW_TIMEOUT_MS = 100;
export const WRITE_TOKEN = 'the-write-token-of-the-simulation';
const POD_LABELS = {
  'app.kubernetes.io/name': 'ringfence',
  'app.kubernetes.io/instance': RELEASE,
  'pod-template-generation': '1',
  'ringfence.dev/finds-members': 'true',
  [REVISION_LABEL]: `${TABLE_REVISION}`,
};

export interface CommandResult {
  readonly isOk: boolean;
  /** Standard output and standard error. */
  readonly output: string;
}

interface Container {
  readonly process: SimulatedProcess;
  readonly node: SimulatedGatewayNode;
  running?: RunningGateway;
}

/** Call its methods in the scene's process. */
export class GatewayPod {
  readonly node: ClusterNode;
  /** Empty while there is no pod. */
  name = '';
  #podsCreated = 0;
  #host: Host | undefined;
  #container: Container | undefined;

  constructor(node: ClusterNode) {
    this.node = node;
  }

  get key(): ObjectKey {
    return { resource: 'pods', namespace: RELEASE, name: this.name };
  }

  get process(): SimulatedProcess | undefined {
    return this.#container?.process;
  }

  /** The pods whose deletion the API server has shown to the gateway's current process, by their UID. */
  get seenDeletions(): ReadonlyMap<string, SeenDeletion> {
    return this.#container?.node.api.deletionLog.deletions ?? new Map();
  }

  /** Creates a pod with a new name and address. Its container does not run yet. */
  createPod(): void {
    const { node } = this;
    this.name = `ringfence-${node.name}-${++this.#podsCreated}`;
    const metadata = { namespace: RELEASE, name: this.name, labels: POD_LABELS };
    node.world.api.create('pods', { metadata, spec: { nodeName: node.name }, status: { phase: 'Pending' } });
    this.replaceSandbox();
  }

  /** Gives the pod a new address. */
  replaceSandbox(): void {
    this.#host?.detach();
    this.#host = new Host(this.node.world.network, this.node.allocateAddress(), this.node);
    this.#setStatus({ podIP: this.#host.address });
  }

  /** Stops the gateway as SIGTERM does, and deletes its pod. */
  async deletePod(): Promise<void> {
    const { world } = this.node;
    const { key } = this;
    const container = this.#container;
    const running = container?.running;
    world.api.patch(key, { metadata: { deletionTimestamp: new Date(Date.now()).toISOString() } });
    if (container?.process.isRunning && running) await world.process.call(container.process, () => running.stop());
    this.kill();
    this.#host?.detach();
    world.api.delete(key);
    this.name = '';
  }

  async startContainer(): Promise<void> {
    const { world, name: nodeName } = this.node;
    const process = new SimulatedProcess(world.scheduler, this.node, this.#host);
    const environment = world.hasChart ? { RELEASE_NAME: RELEASE, POD_NAMESPACE: RELEASE, POD_NAME: this.name } : {};
    const container: Container = { process, node: new SimulatedGatewayNode(this.node, process, environment) };
    this.#container = container;
    const config = configOf(world.values);
    const settings = config.gateway as GatewayFile;
    const logDestination = { write: (line: string) => world.log(nodeName, line) };
    container.running = await world.process.call(process, () =>
      new GatewayAssembly({ config, settings, nodeName, clock: process.clock, logDestination }).start(container.node),
    );
    this.#setStatus({ phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] });
  }

  /** As SIGKILL does. */
  kill(): void {
    this.process?.kill();
    this.#setStatus({ conditions: [{ type: 'Ready', status: 'False' }] });
  }

  /** Its node has failed. The API server is not told. */
  destroySandbox(): void {
    this.process?.kill();
    this.#host?.detach();
  }

  /** Updates the mounted ConfigMap to the chart's current values. */
  syncValues(): void {
    this.#container?.node.changeSettings(configOf(this.node.world.values).gateway as GatewayFile);
  }

  /** What `ringfence status` and the web UI would show. Undefined unless the gateway answers. */
  async overview(): Promise<Overview | undefined> {
    const { world } = this.node;
    const { process } = this;
    const state = this.#container?.node.adminState;
    if (state === undefined || !process?.isRunning) return undefined;
    const options = { admin: { address: '::', port: ADMIN_PORT }, takesToken: true };
    const answer = world.process.call(process, () => overviewOf(state, options));
    return Promise.race([answer, world.sleep(OVERVIEW_TIMEOUT_MS).then(() => undefined)]);
  }

  /** Runs `ringfence stage` in the pod, as `kubectl exec` does. */
  async runStageCommand(stage: string, flags: Omit<StageFlags, 'admin' | 'token'>): Promise<CommandResult> {
    const { world } = this.node;
    if (this.#host === undefined || this.process?.isDead !== false)
      return { isOk: false, output: 'the container is not running' };
    const command = new SimulatedProcess(world.scheduler, this.node, this.#host);
    const admin = `http://${this.#host.address}:${ADMIN_PORT}`;
    try {
      await world.process.call(command, () => setStage(stage, { ...flags, admin, token: WRITE_TOKEN }));
      return { isOk: true, output: command.output };
    } catch (error) {
      if (!(error instanceof CliError)) throw error;
      return { isOk: false, output: `${command.output}${error.message}` };
    } finally {
      command.kill();
    }
  }

  #setStatus(status: object): void {
    this.node.world.api.patch(this.key, { status });
  }
}

/** The file that the chart renders from its `gateway` values. */
export function configOf(gateway: object): Config {
  const file = {
    gateway,
    log: { format: 'json' },
    admin: { address: `[::]:${ADMIN_PORT}`, writeToken: WRITE_TOKEN },
    stateFile: `${STATE_DIRECTORY}/state.json`,
  };
  return parseConfig(JSON.stringify(file), 'ringfence.yaml', {});
}
