/**
 * NetworkPolicies that let a ring's members gossip only with each other: a further layer, which the cluster's network enforces. No I/O. A policy selects a
 * ring by the labels that its name is made of, so that it covers later members too.
 */

import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { APP_LABEL } from './known-apps.ts';
import type { Member, RingSurvey } from './survey.ts';

export interface RingPolicies {
  readonly cluster: string;
  /** Objects for the API server, one for each namespace of the ring. */
  readonly policies: readonly object[];
  /** Why there are none, as words that follow the ring's name. */
  readonly why: string | undefined;
}

const PORT_LAST = 65_535;

export function policiesFor(rings: readonly RingSurvey[], gateway: GatewayFile): readonly RingPolicies[] {
  return rings.map((ring) => {
    const { cluster, members } = ring;
    const keys = keysOf(ring, rings, gateway);
    const leave = (why: string) => ({ cluster, policies: [], why });
    if (members.some(({ pod }) => pod.hostNetwork)) {
      return leave('has members on the network of their node, which no policy can name');
    }
    const labels = labelsOf(members, keys);
    if (labels === undefined)
      return leave(`cannot be selected by the labels of its pods (${keys.join(', ') || 'none'})`);
    const overlapping = rings.find((other) => other !== ring && sharesPods(other, members, labels));
    if (overlapping !== undefined) return leave(`has the same labels as ${overlapping.cluster}`);
    const namespaces = [...new Set(members.map(({ pod }) => pod.namespace))].sort();
    const ports = [...new Set(members.map(({ port }) => port))].sort((a, b) => a - b);
    return {
      cluster,
      policies: namespaces.map((namespace) => policy(namespace, namespaces, labels, ports)),
      why: undefined,
    };
  });
}

/** The labels that the ring's name is made of, and those that tell its app from the others. */
function keysOf(ring: RingSurvey, rings: readonly RingSurvey[], gateway: GatewayFile): readonly string[] {
  const app = ring.members[0]?.origin.app;
  const keys = [...(app ?? gateway).cluster.matchAll(/\{([^}]+)\}/g)].flatMap(([, key = '']) =>
    key === 'namespace' || key === 'port' ? [] : key,
  );
  if (app !== undefined) return [...keys, ...[...app.selector.matchAll(/([^,]+)=/g)].map(([, key = '']) => key)];
  const labels = labelsOf(ring.members, keys) ?? {};
  const hasAppName = ({ members: [first] }: RingSurvey) =>
    first?.origin.app !== undefined || (first?.origin.hasAppName && !first.plan.rings?.[0]?.isWritten);
  const sharesRelease = (other: RingSurvey) => hasAppName(other) && sharesPods(other, ring.members, labels);
  return keys.length > 0 && rings.some(sharesRelease) ? [...keys, APP_LABEL] : keys;
}

/** The labels `keys` with the values that all members have; undefined where they differ, or there are none. */
function labelsOf(members: readonly Member[], keys: readonly string[]): Readonly<Record<string, string>> | undefined {
  const values = keys.map((key) => [key, members[0]?.pod.labels[key]] as const);
  const isCommon = values.every(([key, value]) => value && members.every(({ pod }) => pod.labels[key] === value));
  return keys.length > 0 && isCommon ? (Object.fromEntries(values) as Record<string, string>) : undefined;
}

/** Whether a policy for these labels in the namespaces of `members` would hold for pods of `other`, too. What several policies allow adds up. */
function sharesPods(other: RingSurvey, members: readonly Member[], labels: Readonly<Record<string, string>>): boolean {
  const namespaces = new Set(members.map(({ pod }) => pod.namespace));
  return other.members.some(
    ({ pod }) =>
      namespaces.has(pod.namespace) && Object.entries(labels).every(([key, value]) => pod.labels[key] === value),
  );
}

function policy(
  namespace: string,
  all: readonly string[],
  matchLabels: Readonly<Record<string, string>>,
  ports: readonly number[],
): object {
  const both = (port: number, endPort = port) =>
    ['TCP', 'UDP'].map((protocol) => ({ protocol, port, ...(endPort === port ? {} : { endPort }) }));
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
      podSelector: { matchLabels },
      policyTypes: ['Ingress'],
      ingress: [
        {
          from: all.map((name) => ({
            namespaceSelector: { matchLabels: { 'kubernetes.io/metadata.name': name } },
            podSelector: { matchLabels },
          })),
          ports: ports.flatMap((port) => both(port)),
        },
        // A pod with a policy is closed to all that no policy allows, so this rule keeps the other ports open.
        { ports: gapsOf(ports).flatMap(([first, last]) => both(first, last)) },
      ],
    },
  };
}

/** The ranges of ports between `ports`, which are sorted. */
function gapsOf(ports: readonly number[]): readonly (readonly [number, number])[] {
  const ends = [0, ...ports, PORT_LAST + 1];
  return ends.slice(1).flatMap((end, i) => {
    const first = (ends[i] ?? 0) + 1;
    return first < end ? [[first, end - 1] as const] : [];
  });
}
