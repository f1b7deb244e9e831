/**
 * A member's gossip ports besides that of its ring, such as 9094 of Cortex's Alertmanager. They are reported, and the annotation `extra-ports` makes each a
 * ring of its own. They are not fenced automatically, because the members of such a ring may be outside the cluster. No I/O.
 */

import { escapeText } from '../../core/protocol/codec/text.ts';
import { fenceSchema } from '../../inputs/config/fence-schema.ts';
import { isAbout } from '../../inputs/config/gateway.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { FenceConfig, TransparentMode } from '../../inputs/config/resolve.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../inputs/kubernetes/pod.ts';
import { type AnnotationValues, readAnnotated } from './annotations.ts';
import { likelyGossipPorts } from './gossip-ports.ts';
import { COMPONENT_LABEL } from './known-apps.ts';
import type { Membership } from './membership.ts';
import { PORTS_PER_POD_MAX } from './ring-bounds.ts';

const ALERTMANAGER_PORT = 9094;
const CONSUL_WAN_PORT_NAME = /^serf-?wan/;

/** A port that looks like a gossip port, and that none of the pod's rings has. */
export interface UncoveredPort {
  readonly port: number;
  /** Unset for the default port of an Alertmanager component that does not list it. It counts only where the pod is seen to listen there. */
  readonly isListed: boolean;
  /** Consul's ring between datacenters. Leaving it without a fence is no mistake. */
  readonly isWan: boolean;
}

export function uncoveredPorts(pod: Pod, rings: readonly Pick<Membership, 'port'>[]): readonly UncoveredPort[] {
  const found = new Map<number, UncoveredPort>();
  if (pod.labels[COMPONENT_LABEL] === 'alertmanager')
    found.set(ALERTMANAGER_PORT, { port: ALERTMANAGER_PORT, isListed: false, isWan: false });
  for (const { name, port } of likelyGossipPorts(pod))
    found.set(port, { port, isListed: true, isWan: CONSUL_WAN_PORT_NAME.test(name) });
  return [...found.values()].filter(({ port }) => isFenceable(pod, port, rings)).slice(0, PORTS_PER_POD_MAX);
}

function isFenceable(pod: Pod, port: number, rings: readonly Pick<Membership, 'port'>[]): boolean {
  return !pod.httpPorts?.includes(port) && rings.every((ring) => ring.port !== port);
}

/**
 * The rings that `extra-ports` adds to the pod's `rings`. On a namespace the annotation reaches only the pods that seem to gossip on the port. A name that
 * would be too long for a cluster label makes no ring, so that port is still reported.
 */
export function extraRings(
  pod: Pod,
  { 'extra-ports': ports = [] }: AnnotationValues,
  rings: readonly Membership[],
  entries: GatewayFile['rings'],
): readonly Membership[] {
  const [first] = rings;
  if (first === undefined || ports.length === 0) return [];
  const likely = uncoveredPorts(pod, rings).map(({ port }) => port);
  const applies = (port: number) =>
    'extra-ports' in pod.annotations ? isFenceable(pod, port, rings) : likely.includes(port);
  return ports.filter(applies).flatMap((port): Membership | [] => {
    const cluster = `${namePrefix(port)}${first.cluster}`;
    if (!fenceSchema.shape.cluster.safeParse(cluster).success) return [];
    return { ...first, port, cluster, entries: entries.filter((entry) => isAbout(entry, cluster)), isExtra: true };
  });
}

export function isExtraFence({ cluster, mode }: FenceConfig): boolean {
  return cluster.startsWith(namePrefix((mode as TransparentMode).port));
}

function namePrefix(port: number): string {
  return `port-${port}.`;
}

/**
 * What an uncovered port means and how to fence it, as sentences without the last full stop. `annotated` are the ports in the annotation so far, and `how`
 * gives the step that sets the annotation.
 */
export function adviceOn(
  { port, isWan }: UncoveredPort,
  annotated: readonly number[] | undefined,
  how: (name: string, value: string) => string,
): string {
  const step = how(`${ANNOTATION_PREFIX}extra-ports`, [...new Set([...(annotated ?? []), port])].join());
  return isWan
    ? `That is Consul's WAN gossip, whose members may be in other clusters. Only if all of them run behind fences here, ${step}`
    : `While it is open, another cluster can join there. To fence it as a separate ring, ${step}`;
}

/** For gateways, escaped. The annotation of a namespace reaches all pods at once, and restarts none. */
export function adviceForGateway(
  { pod, ofNamespace }: { readonly pod: Pod; readonly ofNamespace: Pod['annotations'] },
  uncovered: UncoveredPort,
): string {
  const annotated = readAnnotated(pod.annotations, ofNamespace).values['extra-ports'];
  return adviceOn(uncovered, annotated, (name, value) =>
    'extra-ports' in pod.annotations
      ? onPodTemplate(name, value)
      : `run "kubectl annotate --overwrite namespace ${escapeText(pod.namespace)} ${name}=${value}"`,
  );
}

export function onPodTemplate(name: string, value: string): string {
  return `annotate the pod template with ${name}: "${value}"`;
}
