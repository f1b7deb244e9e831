/** Queries one pod for its member list and its cluster label. */

import { instanceIds } from '../../core/gossip/gossip.ts';
import type { PageLimits } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { appNameIn } from '../../modes/gateway/members/known-apps.ts';
import { isPeerAt, mayPeerBeAt } from './endpoints.ts';
import {
  type LabelSettings,
  type ListedMember,
  type MemberList,
  readAlertmanagerLabel,
  readAlertmanagerMembers,
  readCortexAlertmanagerMembers,
  readDskitLabel,
  readDskitMembers,
} from './pages.ts';
import { type Page, type PodClient, type PodSession, UnreachableError } from './pod-client.ts';
import type { Peer } from './rings.ts';

export type AppKind = 'dskit' | 'alertmanager' | 'cortex_alertmanager';

/**
 * Why a pod is queried. `sibling`: the pod is in the same release as the members, but might not be a member itself.
 * `second_port`: the pod gossips in several rings, and this query is not for the ring on its main gossip port.
 */
export type Role = 'member' | 'sibling' | 'second_port';

export interface ReadPod extends MemberList {
  readonly kind: 'read';
  readonly app: AppKind;
  readonly httpPort: number;
  /**
   * The entries in the member list that represent this pod. There is at least one, and there can be more after a
   * restart.
   */
  readonly selves: readonly ListedMember[];
  readonly settings: LabelSettings | undefined;
}

export type Reading =
  | ReadPod
  /** The app has not started memberlist. Tempo's query-frontend, for example, never does. */
  | { readonly kind: 'off' }
  | UnreadPod;

export interface UnreadPod {
  readonly kind: 'unread';
  /** The reason, without the pod's name. */
  readonly why: string;
  /** Whether the pod responded on all of its HTTP ports, but served no member list. */
  readonly hasNoPage: boolean;
  /** Set if the pod has HTTP ports and all of them returned 404. */
  readonly isNotFound?: boolean;
}

/**
 * The limits for reading one page. A list of 10,000 members takes about 2.5 MB. Many pods are queried concurrently, so
 * a higher limit could exhaust memory.
 */
const PAGE_LIMITS: PageLimits = { maxMs: 5_000, maxBytes: 4 * 1024 * 1024 };

/**
 * The port names that charts and operators use for an app's status pages. Unrelated ports are not queried, so that no
 * database receives an HTTP request.
 */
const HTTP_PORT_NAMES = ['http-metrics', 'prom-metrics', 'http', 'http2', 'web', 'http-web', 'metrics'];
const PORTS_MAX = 3;
/**
 * Alertmanager's default ports. Kafka uses the same two ports. So the check assumes that they belong to Alertmanager
 * only if the pod is known to be a member.
 */
export const ALERTMANAGER_PORTS = { http: 9093, gossip: 9094 } as const;

interface App {
  readonly name: AppKind;
  readonly membersPath: string;
  readMembers(text: string): MemberList | 'off' | undefined;
  readLabel(session: PodSession, asking: Asking): Promise<LabelSettings | undefined>;
}

/**
 * The configuration endpoints of Mimir, Loki and Cortex, then Tempo, then Pyroscope. `mode=diff` returns only the
 * settings that differ from the defaults. The full configuration is much longer, so it is tried last.
 */
const CONFIG_PATHS = [
  '/config?mode=diff',
  '/status/config?mode=diff',
  '/api/v1/status/config',
  '/config',
  '/status/config',
];

const DSKIT: App = {
  name: 'dskit',
  membersPath: '/memberlist',
  readMembers: readDskitMembers,
  async readLabel(session) {
    for (const path of CONFIG_PATHS) {
      const page = await session.get(path, PAGE_LIMITS);
      const settings = page instanceof ApiError ? undefined : readDskitLabel(page);
      if (settings !== undefined) return settings;
    }
    return undefined;
  },
};

const ALERTMANAGER: App = {
  name: 'alertmanager',
  membersPath: '/api/v2/status',
  readMembers: readAlertmanagerMembers,
  async readLabel(_session, { client, peer, deadline }) {
    const manifest = await client.manifest(peer.pod, PAGE_LIMITS, deadline);
    return manifest instanceof ApiError ? undefined : readAlertmanagerLabel(manifest);
  },
};

const CORTEX_ALERTMANAGER: App = {
  name: 'cortex_alertmanager',
  membersPath: '/multitenant_alertmanager/status',
  readMembers: readCortexAlertmanagerMembers,
  // Cortex has no setting for the cluster label of its Alertmanager's ring.
  readLabel: async () => ({ label: '', isVerified: true }),
};

/** Reads the pod's member list and cluster label. If `deadline` is aborted first, the result has the kind `unread`. */
export async function readPodPages(client: PodClient, peer: Peer, role: Role, deadline: AbortSignal): Promise<Reading> {
  const { pod, port } = peer;
  const usesAlertmanagerPort = role === 'member' && port === ALERTMANAGER_PORTS.gossip;
  const ports = httpPortsOf(pod, usesAlertmanagerPort ? [ALERTMANAGER_PORTS.http] : []);
  const [likely, ...others] = appsToTry(peer, role);
  const asking = { client, peer, ports, deadline };
  const first = await readAs(likely, asking);
  if (first.kind !== 'unread' || !first.hasNoPage) return first;
  for (const app of others) {
    const reading = await readAs(app, asking);
    if (reading.kind !== 'unread') return reading;
  }
  return first;
}

/** Most likely first. A member found by a selector may have no labels that identify its app. */
function appsToTry({ pod, port }: Peer, role: Role): readonly [App, ...App[]] {
  const isAlertmanager = appNameIn(pod.labels) === 'alertmanager' || 'alertmanager' in pod.labels;
  if (role === 'sibling') return [isAlertmanager ? ALERTMANAGER : DSKIT];
  // Skip dskit's memberlist status page, because it describes only the pod's main gossip port.
  if (role === 'second_port') return [CORTEX_ALERTMANAGER, ALERTMANAGER];
  if (isAlertmanager || port === ALERTMANAGER_PORTS.gossip) return [ALERTMANAGER, CORTEX_ALERTMANAGER, DSKIT];
  return [DSKIT, ALERTMANAGER];
}

interface Asking {
  readonly client: PodClient;
  readonly peer: Peer;
  readonly ports: readonly number[];
  readonly deadline: AbortSignal;
}

async function readAs(app: App, asking: Asking): Promise<Reading> {
  const { client, peer, ports, deadline } = asking;
  const failures: UnreadPod[] = [];
  for (const port of ports) {
    const reading = await client.visit(peer.pod, port, deadline, (session) => readPort(app, session, asking));
    if (reading.kind !== 'unread') return reading;
    if (deadline.aborted) return { kind: 'unread', why: TIME_IS_OVER, hasNoPage: false };
    failures.push(reading);
  }
  return {
    kind: 'unread',
    why: failures[0]?.why ?? 'the pod spec lists no HTTP port',
    hasNoPage: failures.every(({ hasNoPage }) => hasNoPage),
    isNotFound: failures.length > 0 && failures.every(({ isNotFound }) => isNotFound),
  };
}

async function readPort(app: App, session: PodSession, asking: Asking): Promise<Reading> {
  const page = await session.get(app.membersPath, PAGE_LIMITS);
  const { port } = session.server();
  const list = page instanceof ApiError ? undefined : app.readMembers(page);
  if (list === 'off') return { kind: 'off' };
  // A reverse proxy, such as Loki's gateway, serves another pod's page. Accept a member list only if it contains the
  // queried pod.
  const selves = list === undefined ? [] : selvesIn(list, asking.peer);
  if (list !== undefined && selves.length > 0) {
    const settings = await app.readLabel(session, asking);
    return { kind: 'read', app: app.name, httpPort: port, ...list, selves, settings };
  }
  const what = `${app.membersPath} on port ${port}`;
  return {
    kind: 'unread',
    why: list ? `${what} does not list the pod's own address` : whyUnread(what, page, 'a member list'),
    hasNoPage: typeof page === 'string' || page.status === 401 || page.status === 404,
    isNotFound: page instanceof ApiError && page.status === 404,
  };
}

/**
 * Finds the pod's own entries in its member list. dskit's page does not say which member served it, so this first looks
 * for the pod's address. If the pod advertises another address, it can still be found by name, because by default a
 * member is named after its pod.
 */
function selvesIn({ members, ownName }: MemberList, peer: Peer): readonly ListedMember[] {
  const byEndpoint = members.filter((member) => isPeerAt(peer, member));
  if (byEndpoint.length > 0) return byEndpoint;
  const byName = members.filter(({ name }) => name === ownName || instanceIds(name).includes(peer.pod.name));
  return byName.length > 0 ? byName : members.filter((member) => mayPeerBeAt(peer, member));
}

function httpPortsOf({ containers, httpPorts = [] }: Pod, defaults: readonly number[]): readonly number[] {
  const listed = containers.flatMap(({ ports }) => ports);
  const named = HTTP_PORT_NAMES.flatMap((name) => listed.filter((one) => one.name === name).map(({ port }) => port));
  return [...new Set([...named, ...httpPorts, ...defaults])].slice(0, PORTS_MAX);
}

export const TIME_IS_OVER = 'the check ran out of time';

/**
 * Explains why a request did not return the expected page. `what` names the requested resource, and `expected`
 * describes the expected content, such as "a member list".
 */
export function whyUnread(what: string, page: Page, expected: string): string {
  if (typeof page === 'string')
    return /^\s*</.test(page)
      ? `${what} returned HTML, which suggests a login page or an old release`
      : `${what} is not ${expected}`;
  if (page instanceof UnreachableError) {
    const ofProxy = page.isProxyForbidden
      ? `${what} is forbidden: you lack the RBAC permission get on pods/proxy`
      : `the API server cannot reach ${what}: the app is down, or a NetworkPolicy, firewall or service mesh blocks the request`;
    return `${ofProxy}. A port-forward failed too: ${page.message}`;
  }
  const { status, exceededBytes } = page;
  if (exceededBytes !== undefined) return `${what} is larger than ${exceededBytes / 1024 / 1024} MiB`;
  if (status === 404) return `it has no ${what}`;
  if (status === 401) return `${what} requires a login (401)`;
  if (status !== undefined && status >= 300 && status < 400) return `${what} redirects (${status}), perhaps to a login`;
  return status === undefined ? `${what} did not respond` : `${what} returned HTTP ${status}`;
}
