/**
 * An installation is off for as long as a certain Service exists in its namespace. `kubectl ringfence off` creates the
 * Service. The chart does not contain it, so neither an upgrade nor a GitOps sync removes it. Being a Service, it is
 * visible in DNS to the init container, which has no API credentials.
 */
import { fieldsOf, textOf } from './fields.ts';
import { createWatch, type Watch, type WatchOptions } from './watch.ts';

export interface InstallationName {
  readonly namespace: string;
  /** The name of the gateways' DaemonSet and Lease. */
  readonly release: string;
}

/** Why an installation has no fences. It is also the verdict of its GossipRings. */
export type OffReason = 'Off' | 'Uninstalled';

export function offServiceNameOf(release: string): string {
  return `${release}-off`;
}

export function servicesPathOf({ namespace }: InstallationName): string {
  return `/api/v1/namespaces/${encodeURIComponent(namespace)}/services`;
}

export function switchPathOf(installation: InstallationName): string {
  return `${servicesPathOf(installation)}/${offServiceNameOf(installation.release)}`;
}

/**
 * Returns the Service's manifest. It lacks the label `app.kubernetes.io/instance`, because Argo CD would prune an
 * object that has it. It needs a cluster IP, because a headless Service without endpoints has no DNS record.
 */
export function offServiceOf({ release }: InstallationName): object {
  const annotations = { 'kubernetes.io/description': 'Ringfence is off. To undo that, run: kubectl ringfence on' };
  return {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name: offServiceNameOf(release), annotations },
    spec: { ports: [{ name: 'unused', port: 9 }] },
  };
}

export interface OffWatch extends Omit<Watch<unknown>, 'objects'> {
  /** False until the API server has listed the Service. */
  isOff(): boolean;
}

export function createOffWatch(installation: InstallationName, options: WatchOptions): OffWatch {
  const name = offServiceNameOf(installation.release);
  const read = (object: unknown) => {
    const metadata = fieldsOf(fieldsOf(object)['metadata']);
    return metadata['name'] === name ? { uid: textOf(metadata['uid']) } : undefined;
  };
  const collection = { path: servicesPathOf(installation), query: { fieldSelector: `metadata.name=${name}` }, read };
  const { objects, ...watch } = createWatch([collection], options);
  return { ...watch, isOff: () => objects().length > 0 };
}
