/** The fields of a pod that a gateway needs. The rest is dropped, because thousands of pods are kept in memory. */
import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import type { PodResolver } from '../../core/policy/source.ts';
import { type FenceWaitFields, readFenceWaitFields } from './fence-wait.ts';
import { fieldsOf, listOf, textOf, textsOf } from './fields.ts';
import { type MeshSettings, readMeshSettings } from './mesh.ts';
import { readBindPort } from './port-flags.ts';

export interface Pod extends FenceWaitFields {
  readonly uid: string;
  readonly namespace: string;
  readonly name: string;
  /** Undefined until the pod is scheduled. */
  readonly node: string | undefined;
  /**
   * Set while this is a DaemonSet pod that the scheduler cannot place. `node` is the pod's intended node, and `why` is
   * the scheduler's message.
   */
  readonly unschedulable?: { readonly node: string; readonly why: string };
  readonly labels: Readonly<Record<string, string>>;
  /** Only the annotations that begin with ANNOTATION_PREFIX, without the prefix. */
  readonly annotations: Readonly<Record<string, string>>;
  /**
   * The pod's addresses, normalised by canonicalAddress. Empty until the API server reports them, which can take
   * seconds.
   * A finished pod's addresses may already belong to another pod.
   */
  readonly addresses: readonly string[];
  readonly hostNetwork: boolean;
  /**
   * The node addresses and host ports that forward to this pod. Set if the pod declares host ports and its node's
   * addresses are known.
   */
  readonly hostEndpoints?: readonly HostEndpoint[];
  /** When the pod was created, by the API server's clock. Set only if the pod waits for its fence. */
  readonly createdAt?: string;
  /** Whether its containers have started. */
  readonly running: boolean;
  /** Set while the pod is ready, which means that Services route to it. */
  readonly ready?: true;
  /** Set if the pod's node has stopped reporting. The pod stays listed for minutes, but its address may be reused. */
  readonly isNodeSilent?: true;
  /** Whether all its containers have terminated and will not restart. */
  readonly finished: boolean;
  /** Whether its deletion has begun. */
  readonly leaving: boolean;
  /** The pod's containers, including native sidecars (init containers that keep running). */
  readonly containers: readonly Container[];
  /** The ports that the kubelet probes by HTTP or gRPC, if there are any. */
  readonly httpPorts?: readonly number[];
  /** The gossip port that the app's command line sets. Most charts set it in a file instead. */
  readonly bindPort?: number;
  readonly mesh?: MeshSettings;
  /** Set if the pod has `hostAliases` or search domains of its own. */
  readonly resolver?: Omit<PodResolver, 'namespace'>;
  /** Set if a container may enter the network namespaces of other pods, as a gateway must. */
  readonly isPrivileged?: true;
}

/** A node address and a host port that forwards to one pod on that node. */
export interface HostEndpoint {
  readonly address: string;
  readonly port: number;
  readonly containerPort: number;
}

export interface Container {
  readonly name: string;
  readonly ports: readonly ContainerPort[];
}

export interface ContainerPort {
  /** Empty if the port has no name. */
  readonly name: string;
  readonly port: number;
}

/** The prefix of the annotations that configure the gateway for a pod or a namespace. */
export const ANNOTATION_PREFIX = 'ringfence.dev/';

/** Parses an object from `/api/v1/pods`. Returns undefined if it is not a pod. */
export function readPod(object: unknown): Pod | undefined {
  const { metadata, spec, status } = fieldsOf(object);
  const { uid, namespace, name, labels, annotations, creationTimestamp, deletionTimestamp } = fieldsOf(metadata);
  const { nodeName, affinity, hostNetwork, containers, initContainers } = fieldsOf(spec);
  const { phase, podIP, podIPs, conditions } = fieldsOf(status);
  if (typeof uid !== 'string' || typeof namespace !== 'string' || typeof name !== 'string') return undefined;
  const sidecars = listOf(initContainers).filter((one) => {
    const { restartPolicy } = fieldsOf(one);
    return restartPolicy === 'Always';
  });
  const addresses = [podIP, ...listOf(podIPs).map((entry) => fieldsOf(entry)['ip'])].flatMap(readAddress);
  const running = [...sidecars, ...listOf(containers)];
  const httpPorts = [...new Set(running.flatMap(readHttpPorts))];
  const bindPort = readBindPort(running);
  const hostEndpoints = readHostEndpoints(running, status);
  const unschedulable = readUnschedulable(affinity, conditions);
  const mesh = readMeshSettings(textsOf(labels), textsOf(annotations));
  const resolver = readResolver(spec);
  const waitFields = readFenceWaitFields(spec, status);
  return {
    uid,
    namespace,
    name,
    node: typeof nodeName === 'string' && nodeName !== '' ? nodeName : undefined,
    ...(unschedulable && { unschedulable }),
    labels: textsOf(labels),
    annotations: readAnnotations(annotations),
    addresses: [...new Set(addresses)],
    hostNetwork: hostNetwork === true,
    ...(hostEndpoints.length > 0 && { hostEndpoints }),
    running: phase === 'Running',
    ...(isTrue(conditions, 'Ready') && { ready: true }),
    ...(isMarkedUnready(spec, conditions) && { isNodeSilent: true }),
    finished: phase === 'Succeeded' || phase === 'Failed',
    leaving: typeof deletionTimestamp === 'string',
    containers: running.map(readContainer),
    ...(httpPorts.length > 0 && { httpPorts }),
    ...(bindPort !== undefined && { bindPort }),
    ...(mesh && { mesh }),
    ...(resolver && { resolver }),
    ...waitFields,
    ...(waitFields.awaitsFence && typeof creationTimestamp === 'string' && { createdAt: creationTimestamp }),
    ...(running.some(isPrivileged) && { isPrivileged: true }),
  };
}

function readResolver(spec: unknown): Pod['resolver'] {
  const { hostAliases, dnsConfig } = fieldsOf(spec);
  const lines = listOf(hostAliases)
    .map(fieldsOf)
    .map(({ ip, hostnames }) => [ip, ...listOf(hostnames)].map(textOf).join(' '));
  const searches = listOf(fieldsOf(dnsConfig)['searches']).map(textOf);
  return lines.length + searches.length === 0 ? undefined : { hostAliases: lines.join('\n'), searches };
}

function isPrivileged(container: unknown): boolean {
  const { privileged, capabilities } = fieldsOf(fieldsOf(container)['securityContext']);
  return privileged === true || listOf(fieldsOf(capabilities)['add']).includes('SYS_ADMIN');
}

/**
 * Limits on the annotations that are cached for each pod. Ringfence defines about 30 annotations, and the longest value
 * that a gateway needs is a ring's name.
 */
export const ANNOTATIONS_MAX = { count: 64, bytes: 2_048 } as const;

/**
 * Like `readPod`, but truncates the annotations. Use it for pods that stay in memory, because Kubernetes allows 256 KiB
 * of annotations per pod.
 */
export function readKeptPod(object: unknown): Pod | undefined {
  const pod = readPod(object);
  const kept = Object.entries(pod?.annotations ?? {})
    .slice(0, ANNOTATIONS_MAX.count)
    // Copy through a Buffer, because a string slice would keep the whole string in memory.
    .map(([key, text]) => [key, Buffer.from(text).toString('utf8', 0, ANNOTATIONS_MAX.bytes)]);
  return pod && { ...pod, annotations: Object.fromEntries(kept) };
}

/** Returns Ringfence's annotations, without their prefix. */
export function readAnnotations(annotations: unknown): Readonly<Record<string, string>> {
  const ours = Object.entries(textsOf(annotations)).filter(([key]) => key.startsWith(ANNOTATION_PREFIX));
  return Object.fromEntries(ours.map(([key, value]) => [key.slice(ANNOTATION_PREFIX.length), value]));
}

function isTrue(conditions: unknown, wanted: string): boolean {
  return listOf(conditions).some((condition) => {
    const { type, status } = fieldsOf(condition);
    return type === wanted && status === 'True';
  });
}

/** The node controller changes only `Ready`. Without readiness gates, a kubelet keeps the two conditions equal. */
function isMarkedUnready(spec: unknown, conditions: unknown): boolean {
  const hasGates = listOf(fieldsOf(spec)['readinessGates']).length > 0;
  return !hasGates && isTrue(conditions, 'ContainersReady') && !isTrue(conditions, 'Ready');
}

/** The node that a DaemonSet's pod runs on, or waits for. */
export function nodeNameOf({ node, unschedulable, name }: Pod): string {
  return node ?? unschedulable?.node ?? `the node of ${name}`;
}

function readUnschedulable(affinity: unknown, conditions: unknown): Pod['unschedulable'] {
  const refusal = listOf(conditions)
    .map(fieldsOf)
    .find(({ type, reason }) => type === 'PodScheduled' && reason === 'Unschedulable');
  const node = refusal && intendedNodeOf(affinity);
  return node === undefined ? undefined : { node, why: textOf(refusal?.['message']) };
}

/** Until a DaemonSet's pod is scheduled, only its affinity names its node. */
export function intendedNodeOf(affinity: unknown): string | undefined {
  const required = fieldsOf(fieldsOf(affinity)['nodeAffinity'])['requiredDuringSchedulingIgnoredDuringExecution'];
  const [node] = listOf(fieldsOf(required)['nodeSelectorTerms'])
    .flatMap((term) => listOf(fieldsOf(term)['matchFields']).map(fieldsOf))
    .flatMap(({ key, operator, values }) => (key === 'metadata.name' && operator === 'In' ? listOf(values) : []));
  return typeof node === 'string' ? node : undefined;
}

function readContainer(container: unknown): Container {
  const { name, ports } = fieldsOf(container);
  return {
    name: textOf(name),
    ports: listOf(ports).flatMap((one) => {
      const { name: portName, containerPort } = fieldsOf(one);
      return typeof containerPort === 'number' ? [{ name: textOf(portName), port: containerPort }] : [];
    }),
  };
}

function readHostEndpoints(containers: readonly unknown[], status: unknown): readonly HostEndpoint[] {
  const { hostIP, hostIPs } = fieldsOf(status);
  const nodeIps = [hostIP, ...listOf(hostIPs).map((entry) => fieldsOf(entry)['ip'])];
  // A port that is declared for both TCP and UDP is kept once.
  const endpoints = new Map<string, HostEndpoint>();
  for (const declared of containers.flatMap((container) => listOf(fieldsOf(container)['ports']))) {
    const { hostPort: port, containerPort, hostIP: boundIp } = fieldsOf(declared);
    if (typeof port !== 'number' || port === 0 || typeof containerPort !== 'number') continue;
    const isOnAllAddresses = ['', '0.0.0.0', '::'].includes(textOf(boundIp));
    for (const address of (isOnAllAddresses ? nodeIps : [boundIp]).flatMap(readAddress)) {
      if (!isHostLocal(address)) endpoints.set(`${address} ${port}`, { address, port, containerPort });
    }
  }
  return [...endpoints.values()];
}

function readHttpPorts(container: unknown): readonly number[] {
  return ['startupProbe', 'readinessProbe', 'livenessProbe'].flatMap((key) => {
    const { httpGet, grpc } = fieldsOf(fieldsOf(container)[key]);
    const { port } = fieldsOf(httpGet ?? grpc);
    if (typeof port !== 'string') return typeof port === 'number' ? port : [];
    return readContainer(container).ports.find(({ name }) => name === port)?.port ?? [];
  });
}

/** Returns the address, normalised by canonicalAddress, or an empty list if `ip` is not an address. */
export function readAddress(ip: unknown): readonly string[] {
  const address = typeof ip === 'string' ? canonicalAddress(ip) : undefined;
  return address === undefined ? [] : [address];
}

/** Whether the pod's app has yet to start. After a reboot, init containers run again while the phase stays Running. */
export function isInitializing({ running, finished, fenceWait }: Pod): boolean {
  return !finished && (!running || fenceWait !== undefined);
}
