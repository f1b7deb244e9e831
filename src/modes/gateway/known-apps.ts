/**
 * The apps whose members are found without a setting, although their pods lack the label of Grafana's charts. docs/install/platforms.md names the charts and
 * versions that the table was checked against. No I/O.
 */
import { memoize } from '../../base/process/memoize.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { matchesSelector } from '../../inputs/kubernetes/selector.ts';
import { fillIn, gossipPorts } from './membership.ts';

export const APP_LABEL = 'app.kubernetes.io/name';
export const RELEASE_LABEL = 'app.kubernetes.io/instance';
export const COMPONENT_LABEL = 'app.kubernetes.io/component';

/** The charts of Tempo, Loki, Mimir and Cortex put it on most of their members. */
export const MEMBER_LABEL = { key: 'app.kubernetes.io/part-of', value: 'memberlist' } as const;

export interface KnownApp extends Pick<GatewayFile, 'ports' | 'cluster'> {
  /** Its pods' value of APP_LABEL. Rows with a name share one watch, and each of the others needs its own. */
  readonly name?: string;
  /** The other labels of its members. It demands every label that `cluster` is made of. */
  readonly selector: string;
  /** The app mostly runs without gossip, and neither its pod nor a page shows whether it does. */
  readonly mayNotGossip?: true;
  /** Some of the app's components never open the gossip port. Their pods keep their fences, so that they count as idle. */
  readonly hasIdlePods?: true;
  /** The revision of the table that added the row. Unset for revision 1. */
  readonly since?: number;
}

/** It has the app's name in it, so that two apps of one release are two rings, and neither takes the name of a ring with MEMBER_LABEL. */
export const OF_RELEASE = `{${APP_LABEL}}.{${RELEASE_LABEL}}.{namespace}`;

/** The first row that fits a pod counts. A row whose `ports` has only names fits only pods that list such a port. */
export const KNOWN_APPS: readonly KnownApp[] = [
  // Tempo's operator.
  {
    name: 'tempo',
    selector: `${RELEASE_LABEL},tempo-gossip-member`,
    ports: ['http-memberlist'],
    cluster: OF_RELEASE,
    hasIdlePods: true,
  },
  // Tempo as one binary, which lists no gossip port. Every pod of tempo-distributed has a component.
  { name: 'tempo', selector: `${RELEASE_LABEL},!${COMPONENT_LABEL}`, ports: [7946], cluster: OF_RELEASE },
  // Loki's operator.
  {
    name: 'lokistack',
    selector: `${RELEASE_LABEL},loki.grafana.com/gossip`,
    ports: ['gossip-ring'],
    cluster: OF_RELEASE,
    hasIdlePods: true,
  },
  { name: 'pyroscope', selector: RELEASE_LABEL, ports: ['*memberlist*'], cluster: OF_RELEASE, hasIdlePods: true },
  {
    selector: 'alertmanager,app.kubernetes.io/managed-by=prometheus-operator',
    ports: ['mesh-*'],
    cluster: 'alertmanager.{alertmanager}.{namespace}',
  },
  { name: 'alertmanager', selector: RELEASE_LABEL, ports: ['clusterpeer-*'], cluster: OF_RELEASE },
  // Bitnami's chart of Prometheus.
  {
    name: 'prometheus',
    selector: `${RELEASE_LABEL},${COMPONENT_LABEL}=alertmanager`,
    ports: ['*-cluster'],
    cluster: `alertmanager.{${RELEASE_LABEL}}.{namespace}`,
  },
  // Grafana's alerting. Its chart always lists the port, and Grafana opens it only if it has ha_peers.
  { name: 'grafana', selector: RELEASE_LABEL, ports: ['gossip-*'], cluster: OF_RELEASE, mayNotGossip: true },
  // Its chart lists no gossip port, has no label for the release, and allows one release in a namespace.
  { name: 'weaviate', selector: 'app=weaviate', ports: [7000], cluster: 'weaviate.{namespace}' },
  // Only the ring of the datacenter. The one between datacenters has members in other clusters.
  { selector: 'app=consul,release', ports: ['serflan-*'], cluster: 'consul.{release}.{namespace}' },
  // Grafana's jsonnet, whose members join the Service gossip-ring of their namespace.
  {
    selector: 'gossip_ring_member=true',
    ports: ['gossip-ring'],
    cluster: 'gossip-ring.{namespace}',
    hasIdlePods: true,
  },
  {
    selector: 'loki_gossip_member=true',
    ports: ['gossip-ring'],
    cluster: 'loki.gossip-ring.{namespace}',
    hasIdlePods: true,
  },
  // Tempo's jsonnet lists no gossip port. Tempo's operator and Bitnami's chart set the same label, but name a release.
  {
    selector: `tempo-gossip-member=true,!${RELEASE_LABEL}`,
    ports: [7946],
    cluster: 'tempo.gossip-ring.{namespace}',
    hasIdlePods: true,
    since: 2,
  },
  // Bitnami's charts. The port decides, because Mimir's query-frontend lists it and lacks the chart's gossip label.
  ...['grafana-loki', 'grafana-mimir', 'grafana-tempo'].map(
    (name): KnownApp => ({
      name,
      selector: RELEASE_LABEL,
      ports: ['http-memberlist'],
      cluster: OF_RELEASE,
      hasIdlePods: true,
      since: 2,
    }),
  ),
  // VictoriaMetrics' operator.
  { name: 'vmalertmanager', selector: RELEASE_LABEL, ports: ['mesh-*'], cluster: OF_RELEASE, since: 2 },
  // With one replica Alertmanager's chart lists no gossip port, but Alertmanager still listens on its default.
  { name: 'alertmanager', selector: RELEASE_LABEL, ports: [9094], cluster: OF_RELEASE, since: 2 },
];

/** The chart puts this number on the gateways' pods, so that gateways can tell which rows the others lack (other-gateways.ts). */
export const TABLE_REVISION = Math.max(...KNOWN_APPS.map(({ since = 1 }) => since));

/** The values of APP_LABEL in the charts that set MEMBER_LABEL, and in these rows. */
export function namesOf(rows: readonly KnownApp[]): readonly string[] {
  return [...new Set(['cortex', 'loki', 'mimir', ...rows.flatMap(({ name }) => name ?? [])])].sort();
}

export const KNOWN_NAMES = namesOf(KNOWN_APPS);

export function hasMemberLabel({ labels }: Pick<Pod, 'labels'>): boolean {
  return labels[MEMBER_LABEL.key] === MEMBER_LABEL.value;
}

/** The row of the table that fits the pod. A gateway asks about all pods at every change of one. */
export const knownAppOf = memoize((pod: Pod): KnownApp | undefined => {
  const fits = ({ name, selector, ports }: KnownApp) =>
    (name === undefined || pod.labels[APP_LABEL] === name) &&
    matchesSelector(selector, pod.labels) &&
    gossipPorts(pod, ports).length > 0;
  return KNOWN_APPS.find(fits);
});

/** The same text for pods of one app in one release and namespace. Undefined for a pod that names no release. */
export function installationOf({ namespace, labels }: Pick<Pod, 'namespace' | 'labels'>): string | undefined {
  const release = labels[RELEASE_LABEL];
  return release ? `${namespace}/${release}/${labels[APP_LABEL] ?? ''}` : undefined;
}

/** Like `installationOf`, but also for the known apps that name no release. Undefined for other pods without one. */
export const appIdOf = memoize((pod: Pod): string | undefined => {
  const installation = installationOf(pod);
  const app = installation === undefined ? knownAppOf(pod) : undefined;
  const ring = app && fillIn(app.cluster, pod, 0);
  return typeof ring === 'string' ? ring : installation;
});
