/** Reads HTTP pages from pods through the API server's proxy, or through a port-forward if the proxy is blocked. */

import type { PageLimits, PageReader } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { PortForwarder, Tunnel } from './port-forward.ts';

/**
 * Limits on port-forwards. Each port-forward is a kubectl process. If `failures` port-forwards in a namespace fail to
 * start and none has succeeded, the check tries no more in that namespace.
 */
export const FORWARDS_MAX = { open: 8, total: 1_000, failures: 8 } as const;

export type Route = 'proxy' | 'port-forward';

/** A pod's HTTP server, and how it was reached. */
export interface PodServer {
  readonly pod: Pod;
  readonly port: number;
  readonly isTls: boolean;
  readonly route: Route;
}

/** The text of a page, or the error that prevented reading it. */
export type Page = string | ApiError;

/** Neither the API server's proxy nor a port-forward reached the app. */
export class UnreachableError extends ApiError {
  readonly isProxyForbidden: boolean;
  constructor(ofProxy: ApiError | undefined, ofForward: ApiError | undefined) {
    super(ofForward?.message ?? '');
    this.isProxyForbidden = ofProxy?.status === 403;
  }
}

export interface PodSession {
  get(path: string, limits: PageLimits): Promise<Page>;
  /** `route` and `isTls` are known once the app has responded to a request. */
  server(): PodServer;
}

export function podPath({ namespace, name }: Pod, scheme = ''): string {
  return `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${scheme}${encodeURIComponent(name)}`;
}

export function proxyPath({ pod, port, isTls }: PodServer): string {
  return `${podPath(pod, isTls ? 'https:' : '')}:${port}/proxy`;
}

export class PodClient {
  readonly #api: PageReader;
  readonly #tunnels: TunnelPool;
  /**
   * The routes that have worked, by namespace and port. Firewalls and RBAC treat pods with the same namespace and port
   * alike.
   */
  readonly #working = new Map<string, Set<Route>>();

  constructor(api: PageReader, forwarder: PortForwarder) {
    this.#api = api;
    this.#tunnels = new TunnelPool(forwarder);
  }

  manifest(pod: Pod, limits: PageLimits, deadline: AbortSignal): Promise<Page> {
    return this.#api.page(podPath(pod), limits, deadline).catch((error: ApiError) => error);
  }

  /**
   * Runs `work` with a session to one port of a pod. The session's requests share one port-forward, and must be
   * sequential. Only a limited number of port-forwards can be open. `work` must therefore not open a second session,
   * which could wait forever for the first one's slot.
   */
  async visit<T>(pod: Pod, port: number, deadline: AbortSignal, work: (session: PodSession) => Promise<T>): Promise<T> {
    const key = `${pod.namespace}:${port}`;
    const working = this.#working.getOrInsert(key, new Set());
    let server: PodServer = { pod, port, isTls: false, route: 'proxy' };
    let hasAnswered = false;
    let tunnel: Promise<Tunnel> | undefined;

    const request = (path: string, limits: PageLimits): Promise<Page> => {
      if (server.route === 'proxy')
        return this.#api.page(`${proxyPath(server)}${path}`, limits, deadline).catch((error: ApiError) => error);
      tunnel ??= this.#tunnels.open(pod, port, deadline);
      return tunnel.then((open) => open.page(path, server.isTls, limits, deadline)).catch((error: ApiError) => error);
    };
    const closeTunnel = async () => {
      (await tunnel?.catch(() => undefined))?.close();
      tunnel = undefined;
    };
    const findRoute = async (path: string, limits: PageLimits): Promise<Page> => {
      // If the API server's proxy is blocked, trying it can cost a timeout for each pod. Try the proxy last if only
      // port-forwards have worked so far.
      const isBlocked = working.has('port-forward') && !working.has('proxy');
      const routes: readonly Route[] = isBlocked ? ['port-forward', 'proxy'] : ['proxy', 'port-forward'];
      const errors = new Map<Route, ApiError>();
      for (const route of routes) {
        server = { pod, port, isTls: false, route };
        let page = await request(path, limits);
        // A Go server responds with status 400 to a plain HTTP request on a TLS port. So retry with TLS.
        if (page instanceof ApiError && page.status === 400) {
          // After the 400 response, the server may reset the connection. A reset terminates the port-forward, so do not
          // reuse it.
          if (route === 'port-forward') await closeTunnel();
          server = { ...server, isTls: true };
          page = await request(path, limits);
        }
        if (typeof page === 'string' || isFromApp(page, route)) {
          hasAnswered = true;
          working.add(route);
          return page;
        }
        errors.set(route, page);
      }
      return new UnreachableError(errors.get('proxy'), errors.get('port-forward'));
    };

    try {
      return await work({
        get: (path, limits) => (hasAnswered ? request(path, limits) : findRoute(path, limits)),
        server: () => server,
      });
    } finally {
      await closeTunnel();
    }
  }
}

/**
 * Whether an error came from the app rather than the API server. The API server returns 403 if RBAC forbids its proxy,
 * and 5xx or no response if it cannot reach the pod.
 */
function isFromApp({ status, exceededBytes }: ApiError, route: Route): boolean {
  if (status === undefined) return exceededBytes !== undefined;
  return route === 'port-forward' || (status !== 403 && status < 500);
}

/** Keeps port-forwards within FORWARDS_MAX. */
class TunnelPool {
  readonly #forwarder: PortForwarder;
  readonly #waiting: (() => void)[] = [];
  readonly #namespaces = new Map<string, { hasStarted: boolean; readonly failures: ApiError[] }>();
  #open = 0;
  #total = 0;

  constructor(forwarder: PortForwarder) {
    this.#forwarder = forwarder;
  }

  async open(pod: Pod, port: number, deadline: AbortSignal): Promise<Tunnel> {
    const history = this.#namespaces.getOrInsert(pod.namespace, { hasStarted: false, failures: [] });
    await this.#acquire();
    try {
      deadline.throwIfAborted();
      if (!history.hasStarted && history.failures.length >= FORWARDS_MAX.failures) throw history.failures[0];
      if (++this.#total > FORWARDS_MAX.total)
        throw new ApiError(`the check reached its limit of ${FORWARDS_MAX.total} port-forwards`);
      const tunnel = await this.#forwarder.open(pod, port, deadline).catch((error: ApiError) => {
        history.failures.push(error);
        throw error;
      });
      history.hasStarted = true;
      return {
        page: (...request) => tunnel.page(...request),
        close: () => {
          tunnel.close();
          this.#release();
        },
      };
    } catch (error) {
      this.#release();
      throw error;
    }
  }

  async #acquire(): Promise<void> {
    if (this.#open < FORWARDS_MAX.open) this.#open++;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
  }

  /** Passes the slot directly to the next waiter, so that a new caller cannot take it first. */
  #release(): void {
    const next = this.#waiting.shift();
    if (next === undefined) this.#open--;
    else next();
  }
}
