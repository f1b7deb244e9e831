/** A pod, as far as a gateway needs to know it: thousands are kept, so the rest of the API's object is dropped. */
import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import { formatAddress, parseAddress } from '../../core/protocol/address.ts';
import { type MeshSettings, readMeshSettings } from './mesh.ts';

export interface Pod {
  readonly uid: string;
  readonly namespace: string;
  readonly name: string;
  /** Undefined until the pod is scheduled. */
  readonly node: string | undefined;
  /** Set while the scheduler refuses a pod that a DaemonSet has made for `node`. `why` is the scheduler's message. */
  readonly unschedulable?: { readonly node: string; readonly why: string };
  readonly labels: Readonly<Record<string, string>>;
  /** Only the annotations that begin with ANNOTATION_PREFIX, without the prefix. */
  readonly annotations: Readonly<Record<string, string>>;
  /**
   * Its own addresses, as formatAddress writes them. Empty until the API knows them, which can take seconds; a finished pod's addresses may
   * belong to another pod by now.
   */
  readonly addresses: readonly string[];
  /** Whether it uses the network namespace of its node. */
  readonly hostNetwork: boolean;
  /** Set if it declares host ports, once its node's addresses are known. */
  readonly hostEndpoints?: readonly HostEndpoint[];
  /** Whether its containers have started. */
  readonly running: boolean;
  /** Set while it is ready, so that Services lead to it. */
  readonly ready?: true;
  /** Whether all its containers have ended and will not restart. */
  readonly finished: boolean;
  /** Whether its deletion has begun. */
  readonly leaving: boolean;
  /** Sidecars (init containers that go on running) included. */
  readonly containers: readonly Container[];
  /** The ports that the kubelet probes by HTTP or gRPC, if there are any. */
  readonly httpPorts?: readonly number[];
  readonly mesh?: MeshSettings;
  /** Set if it has AWAIT_CONTAINER. */
  readonly awaitsFence?: true;
  /** Set if a container may enter the network namespaces of other pods, as a gateway must. */
  readonly isPrivileged?: true;
}

/** An address of a node, and a host port that leads to one pod there. */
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
  /** Empty where it has none. */
  readonly name: string;
  readonly port: number;
}

/** The prefix of the annotations that configure the gateway for a pod or a namespace. */
export const ANNOTATION_PREFIX = 'ringfence.dev/';

/** The init container that holds an app back until its pod has a fence. */
export const AWAIT_CONTAINER = 'ringfence-await';

/** Reads an object of `/api/v1/pods`; undefined when it is not a pod. */
export function readPod(object: unknown): Pod | undefined {
  const { metadata, spec, status } = fieldsOf(object);
  const { uid, namespace, name, labels, annotations, deletionTimestamp } = fieldsOf(metadata);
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
  const hostEndpoints = readHostEndpoints(running, status);
  const unschedulable = readUnschedulable(affinity, conditions);
  const mesh = readMeshSettings(textsOf(labels), textsOf(annotations));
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
    ...(listOf(conditions).some(isReadyCondition) && { ready: true }),
    finished: phase === 'Succeeded' || phase === 'Failed',
    leaving: typeof deletionTimestamp === 'string',
    containers: running.map(readContainer),
    ...(httpPorts.length > 0 && { httpPorts }),
    ...(mesh && { mesh }),
    ...(listOf(initContainers).some((one) => fieldsOf(one)['name'] === AWAIT_CONTAINER) && { awaitsFence: true }),
    ...(running.some(isPrivileged) && { isPrivileged: true }),
  };
}

function isPrivileged(container: unknown): boolean {
  const { privileged, capabilities } = fieldsOf(fieldsOf(container)['securityContext']);
  return privileged === true || listOf(fieldsOf(capabilities)['add']).includes('SYS_ADMIN');
}

/** What a watch keeps of a pod's annotations. Some 30 are known, and a gateway needs none that is longer than a ring's name. */
export const ANNOTATIONS_MAX = { count: 64, bytes: 2_048 } as const;

/** Like `readPod`, for pods that are kept: Kubernetes allows 256 KiB of annotations in each. */
export function readKeptPod(object: unknown): Pod | undefined {
  const pod = readPod(object);
  const kept = Object.entries(pod?.annotations ?? {})
    .slice(0, ANNOTATIONS_MAX.count)
    // A slice of a string would keep the whole string in memory.
    .map(([key, text]) => [key, Buffer.from(text).toString('utf8', 0, ANNOTATIONS_MAX.bytes)]);
  return pod && { ...pod, annotations: Object.fromEntries(kept) };
}

/** The annotations that are ours, without their prefix. */
export function readAnnotations(annotations: unknown): Readonly<Record<string, string>> {
  const ours = Object.entries(textsOf(annotations)).filter(([key]) => key.startsWith(ANNOTATION_PREFIX));
  return Object.fromEntries(ours.map(([key, value]) => [key.slice(ANNOTATION_PREFIX.length), value]));
}

function isReadyCondition(condition: unknown): boolean {
  const { type, status } = fieldsOf(condition);
  return type === 'Ready' && status === 'True';
}

/** Until it is scheduled, the pod of a DaemonSet names its node only in its node affinity. */
function readUnschedulable(affinity: unknown, conditions: unknown): Pod['unschedulable'] {
  const refusal = listOf(conditions)
    .map(fieldsOf)
    .find(({ type, reason }) => type === 'PodScheduled' && reason === 'Unschedulable');
  if (refusal === undefined) return undefined;
  const required = fieldsOf(fieldsOf(affinity)['nodeAffinity'])['requiredDuringSchedulingIgnoredDuringExecution'];
  const [node] = listOf(fieldsOf(required)['nodeSelectorTerms'])
    .flatMap((term) => listOf(fieldsOf(term)['matchFields']).map(fieldsOf))
    .flatMap(({ key, operator, values }) => (key === 'metadata.name' && operator === 'In' ? listOf(values) : []));
  return typeof node === 'string' ? { node, why: textOf(refusal['message']) } : undefined;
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

/** Returns the address as formatAddress writes it, or an empty list if `ip` is not an address. */
export function readAddress(ip: unknown): readonly string[] {
  const bytes = typeof ip === 'string' ? parseAddress(ip) : undefined;
  return bytes === undefined ? [] : [formatAddress(bytes)];
}

/** Returns the fields of an object, or no fields for any other value. */
export function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {};
}

export function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

export function textOf(value: unknown): string {
  return typeof value === 'string' ? value : '';
}

export function textsOf(value: unknown): Readonly<Record<string, string>> {
  return Object.fromEntries(
    Object.entries(fieldsOf(value)).filter((entry): entry is [string, string] => typeof entry[1] === 'string'),
  );
}
