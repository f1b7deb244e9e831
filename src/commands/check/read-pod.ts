/** Asks one pod for its member list and its label, through the API server's proxy to pods. */

import type { PageReader } from '../../inputs/kubernetes/api.ts';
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

export type Reading =
  | { readonly kind: 'read'; readonly members: readonly ListedMember[]; readonly settings: LabelSettings | undefined }
  /** The app runs without memberlist. */
  | { readonly kind: 'off' }
  /** `why` is a sentence about the pod, without its name. `hasNoPage`: the pod has answered on each of its HTTP ports, and has no member list. */
  | { readonly kind: 'unread'; readonly why: string; readonly hasNoPage: boolean };

/** How long one page may take, in ms. */
const PAGE_MAX_MS = 5_000;

/** The names that charts and operators give the port of an app's own pages. No other port is asked, so that no database gets an HTTP request. */
const HTTP_PORT_NAMES = ['http-metrics', 'prom-metrics', 'http', 'http2', 'web', 'http-web', 'metrics'];
const PORTS_MAX = 3;

interface App {
  readonly membersPath: string;
  readMembers(text: string): MemberList | undefined;
  /** The paths to try, where `pod` is that of the pod's object and `server` that of its HTTP port. */
  labelPaths(pod: string, server: string): readonly string[];
  readLabel(text: string): LabelSettings | undefined;
}

const DSKIT: App = {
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
  membersPath: '/api/v2/status',
  readMembers: readAlertmanagerMembers,
  labelPaths: (pod) => [pod],
  readLabel: readAlertmanagerLabel,
};

/** Once `deadline` is aborted, the pod counts as unread. */
export async function readPodPages(api: PageReader, pod: Pod, deadline: AbortSignal): Promise<Reading> {
  const app = pod.labels[APP_LABEL] === 'alertmanager' || 'alertmanager' in pod.labels ? ALERTMANAGER : DSKIT;
  const pods = `/api/v1/namespaces/${encodeURIComponent(pod.namespace)}/pods`;
  const name = encodeURIComponent(pod.name);
  const get = (path: string): Promise<string | ApiError> =>
    api.page(path, PAGE_MAX_MS, deadline).catch((error: ApiError) => error);

  let why: string | undefined;
  let hasNoPage = true;
  for (const port of httpPortsOf(pod)) {
    let server = `${pods}/${name}:${port}/proxy`;
    let page = await get(`${server}${app.membersPath}`);
    // That is how Go's servers answer plain HTTP on a port with TLS.
    if (page instanceof ApiError && page.status === 400) {
      server = `${pods}/https:${name}:${port}/proxy`;
      page = await get(`${server}${app.membersPath}`);
    }
    const members = page instanceof ApiError ? undefined : app.readMembers(page);
    if (members === 'off') return { kind: 'off' };
    // A reverse proxy, such as Loki's gateway, shows the page of another pod.
    if (members?.some(({ address }) => pod.addresses.includes(address))) {
      for (const path of app.labelPaths(`${pods}/${name}`, server)) {
        const text = await get(path);
        const settings = text instanceof ApiError ? undefined : app.readLabel(text);
        if (settings !== undefined) return { kind: 'read', members, settings };
      }
      return { kind: 'read', members, settings: undefined };
    }
    if (deadline.aborted) return { kind: 'unread', why: 'the time for the whole check was over', hasNoPage: false };
    hasNoPage &&= typeof page === 'string' || page.status === 401 || page.status === 404;
    why ??= whyUnread(`${app.membersPath} on port ${port}`, page, members !== undefined);
  }
  return { kind: 'unread', why: why ?? 'it lists no HTTP port', hasNoPage };
}

function httpPortsOf({ containers, httpPorts = [] }: Pod): readonly number[] {
  const listed = containers.flatMap(({ ports }) => ports);
  const named = HTTP_PORT_NAMES.flatMap((name) => listed.filter((one) => one.name === name).map(({ port }) => port));
  return [...new Set([...named, ...httpPorts])].slice(0, PORTS_MAX);
}

function whyUnread(what: string, page: string | ApiError, isList: boolean): string {
  if (isList) return `${what} does not list the pod's own address`;
  if (typeof page === 'string') return `${what} is not a member list`;
  if (page.status === 403) return `${what} is forbidden: your role needs the verb get on pods/proxy`;
  if (page.status === 404) return `it has no ${what}`;
  if (page.status !== undefined && page.status < 500) return `${what} answers ${page.status}`;
  return `the API server cannot reach ${what}: the app is down, or a NetworkPolicy, a firewall or a mesh is in the way`;
}
