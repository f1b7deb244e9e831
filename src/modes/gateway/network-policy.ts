/**
 * Generates NetworkPolicies that allow a ring's members to gossip only with each other. The cluster's network enforces
 * the policies, as an additional layer of protection. A ring's name is derived from Kubernetes labels, and a policy
 * selects pods by the same labels. The policy therefore also covers future members. No I/O.
 */

import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { isCopy, NAME_LABELS, namesWithCopies, originalLabels } from '../../inputs/kubernetes/copies.ts';
import type { DeclaredPort, PodPorts } from '../../inputs/kubernetes/declared-ports.ts';
import { APP_NAME_LABEL } from './members/known-apps.ts';
import type { RingSurvey, SurveyedMember } from './members/survey.ts';

export interface NetworkPolicy {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace: string };
  readonly spec: {
    readonly podSelector: object;
    readonly policyTypes: readonly string[];
    readonly ingress: readonly { readonly from?: readonly object[]; readonly ports: readonly object[] }[];
  };
}

export interface RingPolicies {
  readonly cluster: string;
  /** The NetworkPolicy objects, one for each namespace of the ring. */
  readonly policies: readonly NetworkPolicy[];
  /** Why no policies could be generated. The text is printed after the ring's name. */
  readonly why: string | undefined;
}

export interface PolicyOptions {
  /** Omits the rule that keeps the members' other ports open. */
  readonly gossipOnly: boolean;
  /** All pods in the members' namespaces. A policy also selects pods that do not gossip, such as a release's caches. */
  readonly pods: readonly PodPorts[];
  /** The port on which fences query each other. A pod with a gateway's fence does not declare it. */
  readonly adminPort: number;
}

const PORT_MAX = 65_535;
const PROTOCOLS = ['TCP', 'UDP'];
/** The number of ports and ranges that the Amazon VPC CNI supports for one peer. */
const AWS_PORTS_MAX = 24;

export function policiesFor(
  rings: readonly RingSurvey[],
  gateway: GatewayFile,
  options: PolicyOptions,
): readonly RingPolicies[] {
  return rings.map((ring) => {
    const { cluster, members } = ring;
    const keys = selectorKeysOf(ring, rings, gateway);
    const noPolicies = (why: string) => ({ cluster, policies: [], why });
    if (members.some(({ pod }) => pod.hostNetwork)) {
      return noPolicies('has members with hostNetwork, which a NetworkPolicy cannot select');
    }
    const labels = commonLabels(members, keys);
    if (labels === undefined)
      return noPolicies(`cannot be selected by the labels of its pods (${keys.join(', ') || 'none'})`);
    const overlapping = rings.find((other) => other !== ring && sharesPods(other, members, labels));
    if (overlapping !== undefined) return noPolicies(`has the same labels as ${overlapping.cluster}`);
    const namespaces = [...new Set(members.map(({ pod }) => pod.namespace))].sort();
    const ports = [...new Set(members.map(({ port }) => port))].sort((a, b) => a - b);
    return {
      cluster,
      policies: namespaces.map((namespace) =>
        policy(namespace, namespaces, labels, podSelectorOf(labels, ring), ports, options),
      ),
      why: undefined,
    };
  });
}

/**
 * Returns the keys of the Kubernetes labels that select the ring's pods. These are the labels in the template for the
 * ring's name, plus the labels that distinguish the ring's app from other apps.
 */
function selectorKeysOf(ring: RingSurvey, rings: readonly RingSurvey[], gateway: GatewayFile): readonly string[] {
  const app = ring.members[0]?.origin.app;
  const keys = [...(app ?? gateway).cluster.matchAll(/\{([^}]+)\}/g)].flatMap(([, key = '']) =>
    key === 'namespace' || key === 'port' ? [] : key,
  );
  if (app !== undefined) return [...keys, ...[...app.selector.matchAll(/([^,]+)=/g)].map(([, key = '']) => key)];
  const labels = commonLabels(ring.members, keys) ?? {};
  const hasAppName = ({ members: [first] }: RingSurvey) =>
    first?.origin.app !== undefined || (first?.origin.hasAppName && !first.plan.rings?.[0]?.hasExplicitName);
  const sharesRelease = (other: RingSurvey) => hasAppName(other) && sharesPods(other, ring.members, labels);
  return keys.length > 0 && rings.some(sharesRelease) ? [...keys, APP_NAME_LABEL] : keys;
}

/** Undefined unless `keys` is not empty, and all members have the same value for each of those labels. */
function commonLabels(
  members: readonly SurveyedMember[],
  keys: readonly string[],
): Readonly<Record<string, string>> | undefined {
  const all = members.map(({ pod }) => originalLabels(pod.labels));
  const values = keys.map((key) => [key, all[0]?.[key]] as const);
  const isCommon = values.every(([key, value]) => value && all.every((labels) => labels[key] === value));
  return keys.length > 0 && isCommon ? (Object.fromEntries(values) as Record<string, string>) : undefined;
}

/**
 * Whether a policy for `members` would also select pods of the ring `other`. The policy selects pods by `labels`, in
 * the namespaces of `members`. NetworkPolicies are additive, so such a policy would allow traffic between the two
 * rings.
 */
function sharesPods(
  other: RingSurvey,
  members: readonly SurveyedMember[],
  labels: Readonly<Record<string, string>>,
): boolean {
  const namespaces = new Set(members.map(({ pod }) => pod.namespace));
  return other.members.some(({ pod }) => namespaces.has(pod.namespace) && hasLabels(pod, labels));
}

function hasLabels(pod: Pick<PodPorts, 'labels'>, wanted: Readonly<Record<string, string>>): boolean {
  const labels = originalLabels(pod.labels);
  return Object.entries(wanted).every(([key, value]) => labels[key] === value);
}

/** If a rollout controller has copied the app, the selector covers the original and all of its copies. */
function podSelectorOf(matchLabels: Readonly<Record<string, string>>, { members, siblings }: RingSurvey): object {
  if (![...members, ...siblings].some(({ pod }) => isCopy(pod))) return { matchLabels };
  const matchExpressions = Object.entries(matchLabels).map(([key, value]) => ({
    key,
    operator: 'In',
    values: NAME_LABELS.includes(key) ? namesWithCopies(value) : [value],
  }));
  return { matchExpressions };
}

function policy(
  namespace: string,
  all: readonly string[],
  matchLabels: Readonly<Record<string, string>>,
  podSelector: object,
  ports: readonly number[],
  options: PolicyOptions,
): NetworkPolicy {
  const both = (port: number, endPort = port) =>
    PROTOCOLS.map((protocol) => ({ protocol, port, ...(endPort === port ? {} : { endPort }) }));
  const gossipRule = {
    from: all.map((name) => ({
      namespaceSelector: { matchLabels: { 'kubernetes.io/metadata.name': name } },
      podSelector,
    })),
    ports: ports.flatMap((port) => both(port)),
  };
  // Once a policy selects a pod, all traffic that no policy allows is denied. This rule keeps the other ports open.
  // Policies are additive, so it also opens the ports that a default-deny policy had closed.
  const ranges = otherPortRanges(ports).flatMap(([first, last]) => both(first, last));
  // A network plugin without endPort allows only the first port of a range, so also list each known port.
  const singles = knownPorts(namespace, matchLabels, options).filter(({ port }) => !ports.includes(port));
  const otherPortsRule = { ports: [...ranges, ...singles] };
  return {
    apiVersion: 'networking.k8s.io/v1',
    kind: 'NetworkPolicy',
    metadata: {
      name: `gossip-${Object.values(matchLabels)
        .join('-')
        .toLowerCase()
        .replace(/[^a-z0-9-]+/g, '-')}`
        .slice(0, 63)
        .replace(/-+$/, ''),
      namespace,
    },
    spec: {
      podSelector,
      policyTypes: ['Ingress'],
      ingress: options.gossipOnly ? [gossipRule] : [gossipRule, otherPortsRule],
    },
  };
}

/** Returns the admin port, and the TCP and UDP ports that the selected pods declare, sorted and without duplicates. */
function knownPorts(
  namespace: string,
  matchLabels: Readonly<Record<string, string>>,
  { pods, adminPort }: PolicyOptions,
): readonly DeclaredPort[] {
  const isSelected = (pod: PodPorts) => pod.namespace === namespace && hasLabels(pod, matchLabels);
  const known = pods.filter(isSelected).flatMap(({ ports }) => ports);
  if (adminPort !== 0) known.push({ protocol: 'TCP', port: adminPort });
  return PROTOCOLS.flatMap((protocol) => {
    const numbers = new Set(known.filter((one) => one.protocol === protocol).map(({ port }) => port));
    return [...numbers].sort((a, b) => a - b).map((port) => ({ protocol, port }));
  });
}

export function portLimitWarning({ spec }: NetworkPolicy): string | undefined {
  const { length } = spec.ingress.flatMap(({ ports }) => ports);
  if (length <= AWS_PORTS_MAX) return undefined;
  return `warning: this policy lists ${length} ports and ranges, but the Amazon VPC CNI supports ${AWS_PORTS_MAX}. There, delete the single ports that a range covers.`;
}

/** Returns the port ranges that `ports` does not cover. `ports` must be sorted. */
function otherPortRanges(ports: readonly number[]): readonly (readonly [number, number])[] {
  const ends = [0, ...ports, PORT_MAX + 1];
  return ends.slice(1).flatMap((end, i) => {
    const first = (ends[i] ?? 0) + 1;
    return first < end ? [[first, end - 1] as const] : [];
  });
}
