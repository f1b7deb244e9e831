/** Stands for the scheduler and the kubelets: binds the pods of DaemonSets and jobs to nodes, and tells what became of them. */
import type { ApiServer } from './api-server.ts';
import type { KubernetesObject } from './tools.ts';

const POLL_MS = 200;

/** The address of each pod on the node `nN`, on loopback. */
export const addressOf = (node: string): string => `127.77.0.${node.slice(1)}`;

/**
 * Takes the pods of `namespace` until `stop`. `run` says how one ends: undefined where it runs on. Nodes that are not `up` get no pod, as if they were full.
 */
export function startKubelets(
  server: ApiServer,
  namespace: string,
  up: readonly string[],
  run: (pod: KubernetesObject) => Promise<'Succeeded' | 'Failed' | undefined>,
): { stop(): Promise<void> } {
  const taken = new Set<string>();
  const path = `/api/v1/namespaces/${namespace}/pods`;
  let isStopped = false;

  const take = async (pod: KubernetesObject): Promise<void> => {
    const { name } = pod.metadata;
    const own = pod.spec.affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution;
    const node: string = own?.nodeSelectorTerms[0].matchFields?.[0].values[0] ?? up[0];
    if (!up.includes(node)) return;
    const binding = { metadata: { name }, target: { kind: 'Node', name: node } };
    if (pod.spec.nodeName === undefined) await server.call('POST', `${path}/${name}/binding`, binding);
    const tell = (status: object) => server.call('PATCH', `${path}/${name}/status`, { status });
    const ip = addressOf(node);
    await tell({
      phase: 'Running',
      conditions: [{ type: 'Ready', status: 'True' }],
      podIP: ip,
      podIPs: [{ ip }],
    });
    const phase = await run(pod);
    if (phase !== undefined) await tell({ phase, conditions: [{ type: 'Ready', status: 'False' }] });
  };

  const loop = async (): Promise<void> => {
    const running: Promise<void>[] = [];
    while (!isStopped) {
      const { items } = (await server.call('GET', path)) as { items: KubernetesObject[] };
      for (const pod of items) {
        if (taken.has(pod.metadata.name)) continue;
        taken.add(pod.metadata.name);
        running.push(
          take(pod).catch((error: Error) => {
            // It may have been deleted since.
            if (!/"code":404/.test(error.message)) throw error;
          }),
        );
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
    await Promise.all(running);
  };
  const ended = loop();
  return {
    stop() {
      isStopped = true;
      return ended;
    },
  };
}

/** Adds a Linux node. It has no address, so the API server never dials it. */
export function addNode(server: ApiServer, name: string, { isDown = false, labels = {} } = {}): Promise<unknown> {
  return server.call('POST', '/api/v1/nodes', {
    metadata: { name, labels: { 'kubernetes.io/os': 'linux', ...labels } },
    status: {
      nodeInfo: { operatingSystem: 'linux', architecture: 'amd64' },
      conditions: [{ type: 'Ready', status: isDown ? 'Unknown' : 'True' }],
    },
  });
}

export interface RemoverRun {
  readonly pod: KubernetesObject;
  readonly node: string;
  readonly round: string;
  readonly isEphemeral: boolean;
  readonly atMs: number;
}

export const EXITED = { terminated: { exitCode: 0 } };

/** Gives each remover container the state that `outcomeOf` returns, or rejects its pod. Runs until `stop`. */
export function runRemovers(
  server: ApiServer,
  outcomeOf: (run: RemoverRun) => { state?: object; rejection?: string } = () => ({ state: EXITED }),
): { readonly runs: RemoverRun[]; stop(): Promise<void> } {
  const runs: RemoverRun[] = [];
  let isStopped = false;
  const visit = async (pod: KubernetesObject): Promise<void> => {
    const { metadata, spec, status } = pod;
    const isEphemeral = spec.ephemeralContainers !== undefined;
    if (!isEphemeral && metadata.labels?.['ringfence.dev/removal'] === undefined) return;
    const key = isEphemeral ? 'ephemeralContainerStatuses' : 'containerStatuses';
    const known = status[key] ?? [];
    const container = (spec.ephemeralContainers ?? spec.containers)[known.length];
    if (container === undefined || status.phase === 'Failed') return;
    const { name } = container;
    const run = { pod, node: spec.nodeName, round: name.split('-')[0], isEphemeral, atMs: performance.now() };
    runs.push(run);
    const { state, rejection } = outcomeOf(run);
    const next =
      rejection === undefined ? { [key]: [...known, { name, state }] } : { phase: 'Failed', reason: rejection };
    await server.call('PATCH', `/api/v1/namespaces/${metadata.namespace}/pods/${metadata.name}/status`, {
      status: next,
    });
  };
  const loop = async (): Promise<void> => {
    while (!isStopped) {
      for (const pod of ((await server.call('GET', '/api/v1/pods')) as KubernetesObject).items) await visit(pod);
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  };
  const ended = loop();
  return {
    runs,
    stop() {
      isStopped = true;
      return ended;
    },
  };
}
