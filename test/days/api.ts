/** The API server through one `kubectl proxy`. A process for each question would take the CPU that the members need. */
import { mkdtempSync, rmSync } from 'node:fs';
import { type IncomingMessage, request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { Test } from 'tap';
import { type Cluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { type Signal, signalContainer } from '../kubernetes/rig/nodes/signals.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';

const ANSWER_WITHIN_MS = 15_000;

/** Rejects unless the request succeeds. A PATCH is a merge patch. */
export type Api = <T = KubernetesObject>(
  method: 'GET' | 'POST' | 'PATCH' | 'DELETE',
  path: string,
  body?: object,
) => Promise<T>;

export async function openApi(t: Test, cluster: Cluster): Promise<Api> {
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-api-'));
  const socketPath = join(folder, 'socket');
  const proxy = cluster.start(
    'sh',
    '-c',
    'kubectl proxy --unix-socket "$0" >/dev/null 2>&1 & read _; kill $!',
    socketPath,
  );
  t.teardown(() => {
    proxy.stdin.end();
    rmSync(folder, { recursive: true });
  });
  const api: Api = async (method, path, body) => {
    const headers = { 'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' };
    const options = { socketPath, method, path, headers, signal: AbortSignal.timeout(ANSWER_WITHIN_MS) };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request(options, resolve).on('error', reject).end(JSON.stringify(body));
    });
    const answer = await text(response);
    if ((response.statusCode ?? 0) >= 300) throw new Error(`${method} ${path}: ${answer.trim()}`);
    return JSON.parse(answer);
  };
  await waitUntil('the proxy answers', () => api('GET', '/version').then(() => []));
  return api;
}

export const podsPath = (namespace: string): string => `/api/v1/namespaces/${namespace}/pods`;

export async function listPods(api: Api, namespace: string): Promise<readonly KubernetesObject[]> {
  return (await api<{ items: KubernetesObject[] }>('GET', podsPath(namespace))).items;
}

export const isRunning = ({ metadata, status }: KubernetesObject): boolean =>
  metadata.deletionTimestamp === undefined && status.containerStatuses?.[0].ready === true;

export const nodeOf = ({ spec }: KubernetesObject): 1 | 2 => (spec.nodeName === 'node1' ? 1 : 2);

export const containerOf = ({ status }: KubernetesObject): string =>
  status.containerStatuses?.[0].containerID?.replace('containerd://', '') ?? '';

export function signal(cluster: Cluster, pod: KubernetesObject, name: Signal): Promise<void> {
  return signalContainer(cluster, nodeOf(pod), containerOf(pod), name);
}
