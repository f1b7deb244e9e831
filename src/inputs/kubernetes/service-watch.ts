/** Watches Services that have a ClusterIP and a selector, because an app may join its ring through such a Service. */
import { fieldsOf, listOf, textsOf } from './fields.ts';
import { createNamespacedWatch, type InNamespaces, pathsIn } from './namespaced-watch.ts';
import { readAddress } from './pod.ts';
import type { Collection, Watch } from './watch.ts';

export interface Service {
  readonly uid: string;
  readonly namespace: string;
  readonly name: string;
  /** The Service's ClusterIPs, one per address family, normalised by `canonicalAddress`. */
  readonly addresses: readonly string[];
  readonly selector: Readonly<Record<string, string>>;
  /** The Service's TCP ports. */
  readonly ports: readonly ServicePort[];
}

export interface ServicePort {
  readonly port: number;
  /** The pods' port: a number, or the name of a container port. */
  readonly target: number | string;
}

export function createServiceWatch({ namespaces, ...options }: InNamespaces): Watch<Service> {
  const collectionsIn = (some: readonly string[]): readonly Collection<Service>[] =>
    pathsIn(some, '/api/v1', 'services').map((path) => ({ path, query: {}, read: readService }));
  return createNamespacedWatch(namespaces, collectionsIn, { ...options, mayBeLarge: true });
}

/**
 * Parses an object from `/api/v1/services`, or returns undefined if it is not a Service. A Service that lacks a
 * ClusterIP or a selector is still returned, but with no addresses and no ports. That way, the watch notices when an
 * update removes a Service's ClusterIP or selector.
 */
export function readService(object: unknown): Service | undefined {
  const { metadata, spec } = fieldsOf(object);
  const { uid, namespace, name } = fieldsOf(metadata);
  if (typeof uid !== 'string' || typeof namespace !== 'string' || typeof name !== 'string') return undefined;
  const { clusterIP, clusterIPs, selector: labels, ports } = fieldsOf(spec);
  const selector = textsOf(labels);
  const addresses = [clusterIP, ...listOf(clusterIPs)].flatMap(readAddress);
  if (addresses.length === 0 || Object.keys(selector).length === 0)
    return { uid, namespace, name, addresses: [], selector: {}, ports: [] };
  return { uid, namespace, name, addresses: [...new Set(addresses)], selector, ports: listOf(ports).flatMap(readPort) };
}

function readPort(entry: unknown): readonly ServicePort[] {
  const { port, targetPort, protocol = 'TCP' } = fieldsOf(entry);
  if (typeof port !== 'number' || protocol !== 'TCP') return [];
  return [{ port, target: typeof targetPort === 'number' || typeof targetPort === 'string' ? targetPort : port }];
}
