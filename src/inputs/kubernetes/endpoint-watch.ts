/**
 * Watches EndpointSlices to find the pods behind each Service that has a gossip port. This is how a gateway learns
 * about rings that it does not fence. The watch puts as much load on the API server as kube-proxy does. Watching all
 * pods from every node would cost many times more.
 */
import { fieldsOf, listOf, textOf, textsOf } from './fields.ts';
import { createNamespacedWatch, type InNamespaces, pathsIn } from './namespaced-watch.ts';
import { type ContainerPort, type Pod, readAddress } from './pod.ts';
import type { Collection, Watch } from './watch.ts';

export type PodAddresses = Pick<Pod, 'namespace' | 'name' | 'addresses'> & Partial<Pick<Pod, 'node'>>;

/** A Service has several slices when it has many pods, or two address families. */
export interface EndpointSlice {
  readonly uid: string;
  /** `namespace/name`. */
  readonly service: string;
  /** Includes pods that are not ready. */
  readonly pods: readonly PodAddresses[];
}

type IsGossipPort = (port: ContainerPort) => boolean;

interface EndpointWatchOptions extends InNamespaces {
  readonly isGossipPort: IsGossipPort;
}

const API = '/apis/discovery.k8s.io/v1';

export function createEndpointWatch({
  namespaces,
  isGossipPort,
  ...options
}: EndpointWatchOptions): Watch<EndpointSlice> {
  const read = (object: unknown) => readEndpointSlice(object, isGossipPort);
  const collectionsIn = (some: readonly string[]): readonly Collection<EndpointSlice>[] =>
    pathsIn(some, API, 'endpointslices').map((path) => ({ path, query: {}, read }));
  return createNamespacedWatch(namespaces, collectionsIn, { ...options, mayBeLarge: true });
}

/**
 * Parses an EndpointSlice. Returns undefined if the object is not an EndpointSlice of a Service. A slice without a
 * gossip port is still returned, but with no pods. An earlier version of that slice may have had a gossip port, and
 * must be replaced.
 */
export function readEndpointSlice(object: unknown, isGossipPort: IsGossipPort): EndpointSlice | undefined {
  const { metadata, ports, endpoints } = fieldsOf(object);
  const { uid, namespace, labels } = fieldsOf(metadata);
  const service = textsOf(labels)['kubernetes.io/service-name'];
  if (typeof uid !== 'string' || typeof namespace !== 'string' || service === undefined) return undefined;
  const listed = listOf(ports).map(fieldsOf);
  const isGossip = ({ name, port }: Readonly<Record<string, unknown>>) =>
    isGossipPort({ name: textOf(name), port: Number(port) });
  const pods = listed.some(isGossip) ? listOf(endpoints).flatMap((one) => readEndpoint(one, namespace)) : [];
  return { uid, service: `${namespace}/${service}`, pods };
}

function readEndpoint(endpoint: unknown, namespace: string): readonly PodAddresses[] {
  const { targetRef, addresses, nodeName: node } = fieldsOf(endpoint);
  const { kind, name } = fieldsOf(targetRef);
  if (kind !== 'Pod' || typeof name !== 'string') return [];
  return [
    { namespace, name, addresses: listOf(addresses).flatMap(readAddress), ...(typeof node === 'string' && { node }) },
  ];
}
