/** Asks one pod for its member list and its label, through the API server's proxy to pods. */

import { instanceIds } from '../../core/gossip/gossip.ts';
import type { PageLimits, PageReader } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { APP_LABEL } from '../../modes/gateway/known-apps.ts';
import {
  type LabelSettings,
  type ListedMember,
  type MemberList,
  readAlertmanagerLabel,
  readAlertmanagerMembers,
  readDskitLabel,
  readDskitMembers,
} from './pages.ts';

export type AppName = 'dskit' | 'alertmanager';

export interface ReadPod extends MemberList {
  readonly kind: 'read';
  readonly app: AppName;
  /** The API server's path to the pod's HTTP port. */
  readonly server: string;
  readonly settings: LabelSettings | undefined;
}

export type Reading =
  | ReadPod
  /** The app runs without memberlist. */
  | { readonly kind: 'off' }
  | UnreadPod;

export interface UnreadPod {
  readonly kind: 'unread';
  /** A sentence about the pod, without its name. */
  readonly why: string;
  /** The pod has answered on each of its HTTP ports, and has no member list. */
  readonly hasNoPage: boolean;
  /** Set if the app lists itself at an address that is not its pod's. */
  readonly advertises?: Advertised;
}

export interface Advertised {
  readonly app: AppName;
  readonly address: string;
  /** Whether the app lists no other member. */
  readonly isAlone: boolean;
}

/** A list of 10,000 members has some 2.5 MB. Many pods are asked at a time, so a larger bound could fill the memory. */
const PAGE_LIMITS: PageLimits = { maxMs: 5_000, maxBytes: 4 * 1024 * 1024 };

/** The names that charts and operators give the port of an app's own pages. No other port is asked, so that no database gets an HTTP request. */
const HTTP_PORT_NAMES = ['http-metrics', 'prom-metrics', 'http', 'http2', 'web', 'http-web', 'metrics'];
const PORTS_MAX = 3;
/** Alertmanager's defaults. Kafka uses the same two, so they count only in a pod that is known as a member. */
const ALERTMANAGER_PORTS = { http: 9093, gossip: 9094 } as const;

interface App {
  readonly name: AppName;
  readonly membersPath: string;
  readMembers(text: string): MemberList | 'off' | undefined;
  /** The paths to try, where `pod` is that of the pod's object and `server` that of its HTTP port. */
  labelPaths(pod: string, server: string): readonly string[];
  readLabel(text: string): LabelSettings | undefined;
}

const DSKIT: App = {
  name: 'dskit',
  membersPath: '/memberlist',
  readMembers: readDskitMembers,
  // Those of Mimir, Loki and Cortex, of Tempo, and of Pyroscope. The whole configuration is much longer, so it is the last resort.
  labelPaths: (_pod, server) =>
    ['/config?mode=diff', '/status/config?mode=diff', '/api/v1/status/config', '/config', '/status/config'].map(
      (path) => `${server}${path}`,
    ),
  readLabel: readDskitLabel,
};

const ALERTMANAGER: App = {
  name: 'alertmanager',
  membersPath: '/api/v2/status',
  readMembers: readAlertmanagerMembers,
  labelPaths: (pod) => [pod],
  readLabel: readAlertmanagerLabel,
};

/** Once `deadline` is aborted, the pod counts as unread. `gossipPort` is undefined for a pod that may not be a member. */
export async function readPodPages(
  api: PageReader,
  pod: Pod,
  gossipPort: number | undefined,
  deadline: AbortSignal,
): Promise<Reading> {
  const usesAlertmanagerPort = gossipPort === ALERTMANAGER_PORTS.gossip;
  const isAlertmanager =
    usesAlertmanagerPort || pod.labels[APP_LABEL] === 'alertmanager' || 'alertmanager' in pod.labels;
  const ports = httpPortsOf(pod, usesAlertmanagerPort ? [ALERTMANAGER_PORTS.http] : []);
  const [likely, other] = isAlertmanager ? [ALERTMANAGER, DSKIT] : [DSKIT, ALERTMANAGER];
  const reading = await readAs(likely, { api, pod, ports, deadline });
  if (reading.kind !== 'unread' || !reading.hasNoPage || gossipPort === undefined) return reading;
  // A selector may have found the pod, and then its labels need not say which app it runs.
  const second = await readAs(other, { api, pod, ports, deadline });
  return second.kind === 'unread' && second.advertises === undefined ? reading : second;
}

interface Asking {
  readonly api: PageReader;
  readonly pod: Pod;
  readonly ports: readonly number[];
  readonly deadline: AbortSignal;
}

async function readAs(app: App, { api, pod, ports, deadline }: Asking): Promise<Reading> {
  const pods = `/api/v1/namespaces/${encodeURIComponent(pod.namespace)}/pods`;
  const name = encodeURIComponent(pod.name);
  const get = (path: string): Promise<string | ApiError> =>
    api.page(path, PAGE_LIMITS, deadline).catch((error: ApiError) => error);

  let why: string | undefined;
  let hasNoPage = true;
  for (const port of ports) {
    let server = `${pods}/${name}:${port}/proxy`;
    let page = await get(`${server}${app.membersPath}`);
    // That is how Go's servers answer plain HTTP on a port with TLS.
    if (page instanceof ApiError && page.status === 400) {
      server = `${pods}/https:${name}:${port}/proxy`;
      page = await get(`${server}${app.membersPath}`);
    }
    const list = page instanceof ApiError ? undefined : app.readMembers(page);
    if (list === 'off') return { kind: 'off' };
    // A reverse proxy, such as Loki's gateway, shows the page of another pod.
    if (list?.members.some(({ address }) => pod.addresses.includes(address))) {
      let settings: LabelSettings | undefined;
      for (const path of app.labelPaths(`${pods}/${name}`, server)) {
        const text = await get(path);
        settings = text instanceof ApiError ? undefined : app.readLabel(text);
        if (settings !== undefined) break;
      }
      return { kind: 'read', app: app.name, server, ...list, settings };
    }
    const self = list && selfIn(list, pod);
    if (self !== undefined) {
      const advertises = { app: app.name, address: self.address, isAlone: list?.members.length === 1 };
      return {
        kind: 'unread',
        why: `it advertises ${self.address}, which its pod does not have`,
        hasNoPage: false,
        advertises,
      };
    }
    if (deadline.aborted) return { kind: 'unread', why: TIME_IS_OVER, hasNoPage: false };
    hasNoPage &&= typeof page === 'string' || page.status === 401 || page.status === 404;
    const what = `${app.membersPath} on port ${port}`;
    why ??= list ? `${what} does not list the pod's own address` : whyUnread(what, page, 'a member list');
  }
  return { kind: 'unread', why: why ?? 'it lists no HTTP port', hasNoPage };
}

/** dskit's page does not say which member wrote it, but by default a member is named after its pod. */
function selfIn({ members, ownName }: MemberList, pod: Pod): ListedMember | undefined {
  return members.find(({ name }) => name === ownName || instanceIds(name).includes(pod.name));
}

function httpPortsOf({ containers, httpPorts = [] }: Pod, defaults: readonly number[]): readonly number[] {
  const listed = containers.flatMap(({ ports }) => ports);
  const named = HTTP_PORT_NAMES.flatMap((name) => listed.filter((one) => one.name === name).map(({ port }) => port));
  return [...new Set([...named, ...httpPorts, ...defaults])].slice(0, PORTS_MAX);
}

export const TIME_IS_OVER = 'the time for the whole check was over';

/** Why the page `what` is not the `expected` one. */
export function whyUnread(what: string, page: string | ApiError, expected: string): string {
  if (typeof page === 'string')
    return /^\s*</.test(page)
      ? `${what} answers in HTML, as a login page or an old release does`
      : `${what} is not ${expected}`;
  const { status, exceededBytes } = page;
  if (exceededBytes !== undefined) return `${what} is larger than ${exceededBytes / 1024 / 1024} MiB`;
  if (status === 403) return `${what} is forbidden: your role needs the verb get on pods/proxy`;
  if (status === 404) return `it has no ${what}`;
  if (status === 401) return `${what} demands a login (401)`;
  if (status !== undefined && status >= 300 && status < 400) return `${what} redirects (${status}), perhaps to a login`;
  if (status !== undefined && status < 500) return `${what} answers ${status}`;
  return `the API server cannot reach ${what}: the app is down, or a NetworkPolicy, a firewall or a mesh is in the way`;
}
