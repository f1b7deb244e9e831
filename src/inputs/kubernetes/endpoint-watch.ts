/**
 * The pods behind Services with a gossip port, from their EndpointSlices. That is how a gateway knows the rings that it does not guard: it costs the API
 * server as much as kube-proxy does, where a watch of all pods on every node would cost many times more.
 */
import { type ContainerPort, fieldsOf, listOf, type Pod, readAddress, textOf, textsOf } from './pod.ts';
import { type Collection, createWatch, type Watch, type WatchOptions } from './watch.ts';

export type PodAddresses = Pick<Pod, 'namespace' | 'name' | 'addresses'> & Partial<Pick<Pod, 'node'>>;

/** A Service has several slices when it has many pods, or two address families. */
export interface EndpointSlice {
  readonly uid: string;
  /** `namespace/name`. */
  readonly service: string;
  /** Ready or not. */
  readonly pods: readonly PodAddresses[];
}

type IsGossipPort = (port: ContainerPort) => boolean;

interface EndpointWatchOptions extends WatchOptions {
  /** Empty: the whole cluster. */
  readonly namespaces: readonly string[];
  readonly isGossipPort: IsGossipPort;
}

const API = '/apis/discovery.k8s.io/v1';

export function createEndpointWatch({
  namespaces,
  isGossipPort,
  ...options
}: EndpointWatchOptions): Watch<EndpointSlice> {
  const named = [...new Set(namespaces)].map((name) => `${API}/namespaces/${encodeURIComponent(name)}`);
  const collections = (named.length === 0 ? [API] : named).map(
    (start): Collection<EndpointSlice> => ({
      path: `${start}/endpointslices`,
      query: {},
      read: (object) => readEndpointSlice(object, isGossipPort),
    }),
  );
  return createWatch(collections, options);
}

/**
 * Returns undefined for an object that is not a slice of a Service. A slice without a gossip port is read without pods, so that it replaces
 * what was known while it had one.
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
