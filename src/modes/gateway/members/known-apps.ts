/**
 * The table of known apps, which lets the gateway discover their pods without configuration. Most of Grafana's charts
 * mark their member pods with MEMBER_LABEL. The table is for apps whose pods lack that Kubernetes label.
 * docs/install/platforms.md lists the charts and versions that the table was checked against. No I/O.
 */
import { memoize } from '../../../base/process/memoize.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import { originalLabels } from '../../../inputs/kubernetes/copies.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { matchesSelector } from '../../../inputs/kubernetes/selector.ts';
import { expandTemplate, gossipPorts } from './membership.ts';

export const APP_NAME_LABEL = 'app.kubernetes.io/name';
export const RELEASE_LABEL = 'app.kubernetes.io/instance';
export const COMPONENT_LABEL = 'app.kubernetes.io/component';
/** Gateways do not watch Loki's canary, which has a pod on every node and never gossips. */
export const UNWATCHED_COMPONENT = 'canary';

/** The Kubernetes label that the charts of Tempo, Loki, Mimir and Cortex put on most of their members. */
export const MEMBER_LABEL = { key: 'app.kubernetes.io/part-of', value: 'memberlist' } as const;

export interface KnownApp extends Pick<GatewayFile, 'ports' | 'cluster'> {
  /**
   * The value of APP_NAME_LABEL on the app's pods. The gateway watches the pods of all named KNOWN_APPS entries with a
   * single request. An entry without a name costs an additional watch.
   */
  readonly name?: string;
  /**
   * A selector for the members' Kubernetes labels other than APP_NAME_LABEL. The selector must require every label that
   * the `cluster` template uses.
   */
  readonly selector: string;
  /**
   * Set if the app usually runs without gossip, and Ringfence cannot tell whether a given pod gossips. Neither the pod
   * spec nor an HTTP status page shows that.
   */
  readonly mayNotGossip?: true;
  /**
   * Set if some of the app's components never open the gossip port. The pods of those components keep their fences, so
   * that the gateway can report them as idle (running, but not gossiping).
   */
  readonly hasIdlePods?: true;
  /** The revision of KNOWN_APPS in which this row was added. Unset for revision 1. */
  readonly since?: number;
}

/**
 * The template for a known app's ring name. It includes the app's name, so that two known apps in one Helm release get
 * separate rings. For the same reason, a known app does not share a ring with pods of its release that have
 * MEMBER_LABEL.
 */
export const APP_RING_TEMPLATE = `{${APP_NAME_LABEL}}.{${RELEASE_LABEL}}.{namespace}`;

/**
 * The first row that matches a pod applies. If a row's `ports` contains only port names and no numbers, a pod matches
 * only if it lists a port with such a name.
 */
export const KNOWN_APPS: readonly KnownApp[] = [
  // Tempo's operator.
  {
    name: 'tempo',
    selector: `${RELEASE_LABEL},tempo-gossip-member`,
    ports: ['http-memberlist'],
    cluster: APP_RING_TEMPLATE,
    hasIdlePods: true,
  },
  // Single-binary Tempo, which lists no gossip port. The pods of tempo-distributed do not match, because they all have
  // a component label.
  { name: 'tempo', selector: `${RELEASE_LABEL},!${COMPONENT_LABEL}`, ports: [7946], cluster: APP_RING_TEMPLATE },
  // Loki's operator.
  {
    name: 'lokistack',
    selector: `${RELEASE_LABEL},loki.grafana.com/gossip`,
    ports: ['gossip-ring'],
    cluster: APP_RING_TEMPLATE,
    hasIdlePods: true,
  },
  {
    name: 'pyroscope',
    selector: RELEASE_LABEL,
    ports: ['*memberlist*'],
    cluster: APP_RING_TEMPLATE,
    hasIdlePods: true,
  },
  {
    selector: 'alertmanager,app.kubernetes.io/managed-by=prometheus-operator',
    ports: ['mesh-*'],
    cluster: 'alertmanager.{alertmanager}.{namespace}',
  },
  { name: 'alertmanager', selector: RELEASE_LABEL, ports: ['clusterpeer-*'], cluster: APP_RING_TEMPLATE },
  // Bitnami's Prometheus chart.
  {
    name: 'prometheus',
    selector: `${RELEASE_LABEL},${COMPONENT_LABEL}=alertmanager`,
    ports: ['*-cluster'],
    cluster: `alertmanager.{${RELEASE_LABEL}}.{namespace}`,
  },
  // Grafana's alerting. The chart always lists the port, but Grafana opens it only if ha_peers is set.
  { name: 'grafana', selector: RELEASE_LABEL, ports: ['gossip-*'], cluster: APP_RING_TEMPLATE, mayNotGossip: true },
  // Weaviate's chart lists no gossip port, sets no release label, and allows only one release per namespace.
  { name: 'weaviate', selector: 'app=weaviate', ports: [7000], cluster: 'weaviate.{namespace}' },
  // Only Consul's LAN ring. Its WAN ring, between datacenters, has members in other clusters.
  { selector: 'app=consul,release', ports: ['serflan-*'], cluster: 'consul.{release}.{namespace}' },
  // Apps deployed with Grafana's jsonnet. Their members join through the Service `gossip-ring` in their namespace.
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
  // Tempo deployed with jsonnet. Its pod specs list no gossip port. Tempo's operator and Bitnami's chart also set
  // `tempo-gossip-member`, but their pods have a release label and so do not match this row.
  {
    selector: `tempo-gossip-member=true,!${RELEASE_LABEL}`,
    ports: [7946],
    cluster: 'tempo.gossip-ring.{namespace}',
    hasIdlePods: true,
    since: 2,
  },
  // Bitnami's charts. These rows find members by their gossip port instead of by the chart's gossip label, because
  // Mimir's query-frontend lists the port but lacks that label.
  ...['grafana-loki', 'grafana-mimir', 'grafana-tempo'].map(
    (name): KnownApp => ({
      name,
      selector: RELEASE_LABEL,
      ports: ['http-memberlist'],
      cluster: APP_RING_TEMPLATE,
      hasIdlePods: true,
      since: 2,
    }),
  ),
  // VictoriaMetrics' operator.
  { name: 'vmalertmanager', selector: RELEASE_LABEL, ports: ['mesh-*'], cluster: APP_RING_TEMPLATE, since: 2 },
  // With a single replica, Alertmanager's chart lists no gossip port, but Alertmanager still listens on its default
  // port.
  { name: 'alertmanager', selector: RELEASE_LABEL, ports: [9094], cluster: APP_RING_TEMPLATE, since: 2 },
];

/**
 * The latest revision of KNOWN_APPS. The Helm chart puts this number in a label on each gateway pod, so that each
 * gateway knows which rows the other gateways lack (other-gateways.ts).
 */
export const TABLE_REVISION = Math.max(...KNOWN_APPS.map(({ since = 1 }) => since));

/** The values of APP_NAME_LABEL in the charts that set MEMBER_LABEL. Some of their members lack that label. */
export const NAMES_WITH_SIBLINGS: readonly string[] = ['cortex', 'loki', 'mimir', 'tempo'];

export function appNamesOf(rows: readonly KnownApp[]): readonly string[] {
  return [...new Set([...NAMES_WITH_SIBLINGS, ...rows.flatMap(({ name }) => name ?? [])])].sort();
}

export const KNOWN_NAMES = appNamesOf(KNOWN_APPS);

/** Returns the app's name, without the suffix of a rollout controller's copy. */
export function appNameIn(labels: Pod['labels']): string | undefined {
  return originalLabels(labels)[APP_NAME_LABEL];
}

export function hasMemberLabel({ labels }: Pick<Pod, 'labels'>): boolean {
  return labels[MEMBER_LABEL.key] === MEMBER_LABEL.value;
}

/** Memoised, because a gateway calls it for every pod whenever any pod changes. */
export const knownAppOf = memoize((pod: Pod): KnownApp | undefined => {
  const labels = originalLabels(pod.labels);
  const matches = ({ name, selector, ports }: KnownApp) =>
    (name === undefined || labels[APP_NAME_LABEL] === name) &&
    matchesSelector(selector, labels) &&
    gossipPorts(pod, ports).length > 0;
  return KNOWN_APPS.find(matches);
});

/** The same for all pods of one app, Helm release and namespace. Undefined for a pod without a release label. */
export function releaseAppKeyOf({ namespace, labels }: Pick<Pod, 'namespace' | 'labels'>): string | undefined {
  const release = labels[RELEASE_LABEL];
  return release ? `${namespace}/${release}/${appNameIn(labels) ?? ''}` : undefined;
}

/** The same for all pods of one deployed app. Without a release label, it is the ring name from KNOWN_APPS. */
export const appIdOf = memoize((pod: Pod): string | undefined => {
  const installation = releaseAppKeyOf(pod);
  const app = installation === undefined ? knownAppOf(pod) : undefined;
  const ring = app && expandTemplate(app.cluster, pod, 0);
  return typeof ring === 'string' ? ring : installation;
});
