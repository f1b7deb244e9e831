/**
 * Finds a member's additional gossip ports, such as port 9094 of Cortex's Alertmanager. The gateway reports these
 * ports. It does not fence them automatically, because the peers on such a port may be outside the Kubernetes cluster.
 * The annotation `extra-ports` turns each port into a separate ring. No I/O.
 */

import { escapeText } from '../../../core/protocol/codec/text.ts';
import { fenceSchema } from '../../../inputs/config/fence-schema.ts';
import { isAbout } from '../../../inputs/config/gateway.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { FenceConfig, TransparentMode } from '../../../inputs/config/resolve.ts';
import { ALERTMANAGER_PORT, likelyGossipPorts } from '../../../inputs/kubernetes/gossip-ports.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../../inputs/kubernetes/pod.ts';
import { type AnnotationValues, parseAnnotations } from '../members/annotations.ts';
import { COMPONENT_LABEL } from '../members/known-apps.ts';
import type { Membership } from '../members/membership.ts';
import { PORTS_PER_POD_MAX } from '../members/ring-limits.ts';

const CONSUL_WAN_PORT_NAME = /^serf-?wan/;

/** A port that looks like a gossip port but belongs to none of the pod's rings. */
export interface UncoveredPort {
  readonly port: number;
  /**
   * Whether the pod's spec lists the port. If not, the port is a guess: Alertmanager's default port, for a pod labelled
   * as an Alertmanager component. The gateway reports such a port only after it has seen the pod listening there.
   */
  readonly isListed: boolean;
  /** Set if the annotation `port` replaces this listed port, so that the pod probably does not use it. */
  readonly isReplaced?: boolean;
  /** Whether this is Consul's WAN port, for gossip between datacenters. It is normal to leave that port unfenced. */
  readonly isWan: boolean;
}

export function uncoveredPorts(pod: Pod, rings: readonly Pick<Membership, 'port'>[]): readonly UncoveredPort[] {
  const found = new Map<number, UncoveredPort>();
  if (pod.labels[COMPONENT_LABEL] === 'alertmanager')
    found.set(ALERTMANAGER_PORT, { port: ALERTMANAGER_PORT, isListed: false, isWan: false });
  const isReplaced = isDeclaredPortReplaced(pod, rings);
  for (const { name, port } of likelyGossipPorts(pod))
    found.set(port, { port, isListed: true, isReplaced, isWan: CONSUL_WAN_PORT_NAME.test(name) });
  return [...found.values()].filter(({ port }) => isFenceable(pod, port, rings)).slice(0, PORTS_PER_POD_MAX);
}

/**
 * Whether the annotation `port` replaces the pod's only declared gossip port with an undeclared one. Some charts keep
 * declaring the default port after the app has moved (moved-port.ts).
 */
function isDeclaredPortReplaced(pod: Pod, rings: readonly Pick<Membership, 'port'>[]): boolean {
  const declared = pod.containers.flatMap(({ ports }) => ports.map(({ port }) => port));
  const likely = new Set(likelyGossipPorts(pod).map(({ port }) => port));
  return 'port' in pod.annotations && likely.size === 1 && rings.every(({ port }) => !declared.includes(port));
}

function isFenceable(pod: Pod, port: number, rings: readonly Pick<Membership, 'port'>[]): boolean {
  return !pod.httpPorts?.includes(port) && rings.every((ring) => ring.port !== port);
}

/**
 * Returns the rings that the annotation `extra-ports` adds to the pod's `rings`. If the annotation is set on the
 * namespace instead of the pod, a port gets a ring only if the pod appears to gossip on that port. If a ring's name
 * would be too long for a cluster label, the ring is not created, and its port is still reported as unfenced.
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
 * Explains that a gossip port has no fence, and how to add one. The text has no final full stop. `annotated` holds the
 * ports that the `extra-ports` annotation already lists. `instructionFor` returns the instruction for setting that
 * annotation.
 */
export function uncoveredPortAdvice(
  { port, isWan }: UncoveredPort,
  annotated: readonly number[] | undefined,
  instructionFor: (name: string, value: string) => string,
): string {
  const step = instructionFor(`${ANNOTATION_PREFIX}extra-ports`, [...new Set([...(annotated ?? []), port])].join());
  return isWan
    ? `That port carries Consul's WAN gossip, which may span clusters. Fence it only if every WAN member has a fence in this cluster. To do so, ${step}`
    : `Until that port has a fence, another cluster can join through it. To fence the port as a separate ring, ${step}`;
}

/**
 * Returns the escaped advice for a pod that a gateway fences. The advice prefers an annotation on the namespace,
 * because that applies to all pods at once and restarts none of them.
 */
export function adviceForGateway(
  { pod, namespaceAnnotations }: { readonly pod: Pod; readonly namespaceAnnotations: Pod['annotations'] },
  uncovered: UncoveredPort,
): string {
  const annotated = parseAnnotations(pod.annotations, namespaceAnnotations).values['extra-ports'];
  return uncoveredPortAdvice(uncovered, annotated, (name, value) =>
    'extra-ports' in pod.annotations
      ? podTemplateInstruction(name, value)
      : `run "kubectl annotate --overwrite namespace ${escapeText(pod.namespace)} ${name}=${value}"`,
  );
}

export function podTemplateInstruction(name: string, value: string): string {
  return `annotate the pod template with ${name}: "${value}"`;
}
