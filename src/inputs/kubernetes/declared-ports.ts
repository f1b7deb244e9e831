/** Lists the ports that pods declare, with their protocols, which `Pod` does not keep. */
import type { KubernetesApi } from './api.ts';
import { fieldsOf, listOf, textOf, textsOf } from './fields.ts';
import { podsIn } from './pod-watch.ts';
import { listAll } from './watch.ts';

export interface DeclaredPort {
  readonly protocol: string;
  readonly port: number;
}

export interface PodPorts {
  readonly uid: string;
  readonly namespace: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly ports: readonly DeclaredPort[];
}

/** Lists all pods in `namespaces`. Rejects with an ApiError. */
export async function listPodPorts(api: KubernetesApi, namespaces: readonly string[]): Promise<readonly PodPorts[]> {
  // To podsIn, no namespaces means the whole cluster.
  if (namespaces.length === 0) return [];
  return listAll(api, podsIn(namespaces, {}, readPodPorts));
}

export function readPodPorts(object: unknown): PodPorts {
  const { metadata, spec } = fieldsOf(object);
  const { uid, namespace, labels } = fieldsOf(metadata);
  const { containers, initContainers } = fieldsOf(spec);
  const ports = [...listOf(initContainers), ...listOf(containers)]
    .flatMap((container) => listOf(fieldsOf(container)['ports']))
    .flatMap((declared) => {
      const { containerPort: port, protocol } = fieldsOf(declared);
      return typeof port === 'number' ? [{ protocol: textOf(protocol) || 'TCP', port }] : [];
    });
  return { uid: textOf(uid), namespace: textOf(namespace), labels: textsOf(labels), ports };
}
