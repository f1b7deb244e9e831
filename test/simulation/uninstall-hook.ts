/** Runs the real uninstall hook against the simulated gateways and API server. */

import { type HookStep, runHookStep } from '../../src/commands/cli/uninstall/hook.ts';
import { ApiClient } from './model/api-client.ts';
import { WRITE_TOKEN } from './model/gateway.ts';
import { Host } from './model/network.ts';
import { SimulatedProcess } from './model/process.ts';
import type { World } from './model/world.ts';

const ENV = { RELEASE: 'ringfence', IMAGE: 'ringfence:test' };

export async function runHook(world: World, step: HookStep, env: Readonly<Record<string, string>> = {}) {
  const { node } = world.gateway('1');
  const host = new Host(world.network, node.allocateAddress(), node);
  const job = new SimulatedProcess(world.scheduler, node, host);
  const lines: string[] = [];
  const log = (line: string) => void lines.push(line);
  const installation = {
    api: new ApiClient(job, node),
    namespace: 'ringfence',
    name: 'ringfence',
    token: WRITE_TOKEN,
    log,
  };
  const code = await world.process.call(job, () => runHookStep(step, installation, { ...ENV, ...env }));
  job.kill();
  host.detach();
  return { code, lines };
}

/** Reports a remover pod as ready on each node, as the chart's DaemonSet does once the node has no rules. */
export function finishRemovers(world: World, nodes: readonly string[]): void {
  const labels = { 'app.kubernetes.io/name': 'ringfence-remover', 'app.kubernetes.io/instance': 'ringfence' };
  for (const nodeName of nodes) {
    world.api.create('pods', {
      metadata: { namespace: 'ringfence', name: `remover-${nodeName}`, labels },
      spec: { nodeName },
      status: { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] },
    });
  }
}
