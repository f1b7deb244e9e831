/** Determines which rings a pod is a member of: its gossip ports, and the ring name for each. No I/O. */

import { matchesName } from '../../../core/policy/admission.ts';
import { fenceSchema } from '../../../inputs/config/fence-schema.ts';
import { isAbout } from '../../../inputs/config/gateway.ts';
import { DEFAULT_CLUSTER, type GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import { ANNOTATION_PREFIX, type ContainerPort, type Pod } from '../../../inputs/kubernetes/pod.ts';
import type { PodAnnotations } from './annotations.ts';

/** A pod's membership in one ring. Each gossip port belongs to a separate ring. */
export interface Membership {
  readonly port: number;
  readonly cluster: string;
  /**
   * Set if the ring's name was configured explicitly. An explicit name is always the ring's cluster label, even if the
   * apps set a different label.
   */
  readonly hasExplicitName?: boolean;
  /** Set if the ring's port comes from the annotation `extra-ports` (extra-ports.ts). */
  readonly isExtra?: true;
  /** The entries of `gateway.rings` that apply to the ring. */
  readonly entries: GatewayFile['rings'];
}

/** Why a pod's port or ring name cannot be determined. The text is printed after the pod's name. */
export interface Failure {
  readonly why: string;
}

/** `settings` holds the names of the settings that a Failure may advise the user to change. */
export function findMemberships(
  pod: Pod,
  { values: annotated, errors }: PodAnnotations,
  gateway: Pick<GatewayFile, 'ports' | 'cluster' | 'rings'> & { readonly isKnownApp?: boolean },
  settings = { cluster: 'gateway.cluster', ports: 'gateway.ports' },
): readonly Membership[] | Failure {
  const error = errors.get('cluster') ?? errors.get('port');
  if (error !== undefined) return { why: error };
  const candidatePorts = annotated.port ?? gossipPorts(pod, gateway.ports);
  // Skip ports that have HTTP or gRPC probes. At `accept` or higher a fence would reject the probes, and the kubelet
  // would take the pod out of service.
  const ports = candidatePorts.filter((port) => !pod.httpPorts?.includes(port));
  if (ports.length === 0 && candidatePorts.length > 0) {
    return {
      why: `serves HTTP on port ${candidatePorts.join(' and ')}, according to its probes: gossip inside HTTP/2, such as Alloy's, cannot be fenced`,
    };
  }
  if (ports.length === 0) {
    return {
      why: `declares no port that matches gateway.ports: add its gossip port to that setting, or set ${ANNOTATION_PREFIX}port`,
    };
  }
  const found = new Map<string, Membership>();
  for (const port of ports) {
    const name = expandTemplate(annotated.cluster ?? gateway.cluster, pod, port);
    if (typeof name !== 'string') return name;
    const entries = gateway.rings.filter((entry) => isAbout(entry, name));
    const renamed = entries.findLast((entry) => entry.cluster !== undefined)?.cluster;
    const cluster = renamed === undefined ? name : expandTemplate(renamed, pod, port);
    if (typeof cluster !== 'string') return cluster;
    const problem = fenceSchema.shape.cluster.safeParse(cluster).error?.issues[0];
    if (problem !== undefined) return { why: `has a ring name that is not a valid cluster label: ${problem.message}` };
    const same = found.get(cluster);
    if (same !== undefined) {
      const rings = `two rings with the same name (${cluster}), on ports ${same.port} and ${port}`;
      return {
        why: `is a member of ${rings}: add {port} to ${settings.cluster}, or list only one port in ${settings.ports}`,
      };
    }
    const hasExplicitName =
      (annotated.cluster ?? renamed) !== undefined || (!gateway.isKnownApp && gateway.cluster !== DEFAULT_CLUSTER);
    found.set(cluster, { port, cluster, entries, ...(hasExplicitName && { hasExplicitName }) });
  }
  return [...found.values()];
}

/** A pod need not list its ports, so if none matches, the numeric entries of `portPatterns` are used anyway. */
export function gossipPorts(pod: Pod, portPatterns: GatewayFile['ports']): readonly number[] {
  const listed = listedPorts(pod, portPatterns);
  return listed.length > 0 ? listed : [...new Set(portPatterns.filter((one) => typeof one === 'number'))];
}

export function listedPorts(pod: Pod, portPatterns: GatewayFile['ports']): readonly number[] {
  const listed = pod.containers.flatMap(({ ports }) =>
    ports.filter((one) => isGossipPort(one, portPatterns)).map(({ port }) => port),
  );
  return [...new Set(listed)];
}

export function isGossipPort({ name, port }: ContainerPort, portPatterns: GatewayFile['ports']): boolean {
  return portPatterns.some((one) => (typeof one === 'number' ? one === port : matchesName(one, name)));
}

/** Replaces the placeholders in `template` with the pod's namespace, the port, and the pod's Kubernetes labels. */
export function expandTemplate(template: string, pod: Pod, port: number): string | Failure {
  const missing: string[] = [];
  const text = template.replace(/\{([^}]+)\}/g, (_, key: string) => {
    if (key === 'namespace') return pod.namespace;
    if (key === 'port') return `${port}`;
    const value = Object.hasOwn(pod.labels, key) ? pod.labels[key] : undefined;
    if (value === undefined || value === '') missing.push(key);
    return value ?? '';
  });
  if (missing.length === 0) return text;
  const labels = `the pod label${missing.length === 1 ? '' : 's'} ${missing.join(' and ')}`;
  return {
    why: `lacks ${labels}, which the ring name template ${template} needs: set the ring's name with ${ANNOTATION_PREFIX}cluster`,
  };
}
