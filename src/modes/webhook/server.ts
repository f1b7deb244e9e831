/**
 * The webhook's listeners: HTTPS for the API server, and plain HTTP for probes and metrics. All their limits are
 * defined here.
 *
 * After SIGTERM, a replica accepts requests for 5 s, and then has 10 s to finish them.
 */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createServer as createTlsServer, type Server as TlsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Certificates } from '../../inputs/config/secrets/certificates.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import { boundConnections, ConnectionLimiter } from '../../report/admin/connection-limiter.ts';
import { type AdminResponse, failure } from '../../report/admin/http.ts';
import { listen, readBody } from '../../report/admin/server.ts';

/** The size limit of a review. The API server accepts objects of up to 3 MiB, and a review adds little to that. */
export const REVIEW_MAX_BYTES = 4 * 1024 * 1024;
/**
 * The limit on the total size of the request bodies that the webhook is still receiving. A separate limit of the same
 * size applies to the bodies that the webhook is processing.
 */
export const BODIES_MAX_BYTES = 16 * 1024 * 1024;
/**
 * The maximum number of open connections. The API server opens one for each pod under review, and a ReplicaSet creates
 * up to 500 pods at once.
 */
export const WEBHOOK_CONNECTIONS_MAX = 1_024;
/** Also limits a TLS handshake. After this long, the API server has stopped waiting anyway. */
const REQUEST_TIMEOUT_MS = 10_000;
/**
 * How long an idle connection stays open. If the webhook closed a connection just as the API server sent a review on
 * it, the API server would not retry that review. So this value exceeds the API server's own idle timeout of 90 s.
 */
const KEEP_ALIVE_MS = 120_000;

const HTTP_OPTIONS = {
  headersTimeout: REQUEST_TIMEOUT_MS,
  requestTimeout: REQUEST_TIMEOUT_MS,
  keepAliveTimeout: KEEP_ALIVE_MS,
  connectionsCheckingInterval: 1_000,
} as const;

/** Request handlers, keyed by method and path, such as `GET /healthz`. */
export type Routes = Readonly<Record<string, (body: string) => AdminResponse | Promise<AdminResponse>>>;

export type ServingCertificate = Pick<Certificates, 'contents' | 'certificate'>;

export interface CertificateSource {
  /** Returns the certificate and key for the next connection. */
  value(): ServingCertificate;
  /** Returns why the API server would reject the certificate, if that is known. */
  whyNotReady(): string | undefined;
  start(): void;
  stop(): void;
}

interface ListenerOptions {
  /** The listener's name in error messages. */
  readonly name: string;
  readonly address: Endpoint;
  readonly routes: Routes;
  /** Returns the certificate and key for the next connection. If omitted, the listener uses plain HTTP. */
  readonly certificates?: () => ServingCertificate;
  /** Called for each error status and failed TLS handshake. */
  readonly onFailure?: (why: string) => void;
}

export interface WebhookListener {
  readonly address: Endpoint;
  /** Closes each connection after its next response, so that clients move to another replica. */
  drain(): void;
  /** Stops accepting connections, and gives open requests REQUEST_TIMEOUT_MS to finish. */
  stop(): Promise<void>;
}

/** A route throws this to respond with an error status. */
export class HttpError extends Error {
  override readonly name = 'HttpError';
  readonly status: number;
  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** Starts a listener. Rejects with an AdminStartError that includes the address. */
export async function startListener({
  name,
  address,
  routes,
  certificates,
  onFailure = () => {},
}: ListenerOptions): Promise<WebhookListener> {
  const server =
    certificates === undefined ? createServer(HTTP_OPTIONS) : createRotatingServer(certificates, onFailure);
  const route = createRouter(routes);
  let isDraining = false;
  boundConnections(server, WEBHOOK_CONNECTIONS_MAX);
  server.on('request', async (request: IncomingMessage, response: ServerResponse) => {
    const { status, contentType, body } = await route(request).catch((error: Error) => {
      onFailure(error.message);
      return failure(error instanceof HttpError ? error.status : 500, error.message);
    });
    const close = isDraining || !request.complete ? { connection: 'close' } : {};
    response.writeHead(status, { 'content-type': contentType, ...close }).end(body);
  });
  await listen(server, name, { address });
  return {
    address: { ...address, port: (server.address() as AddressInfo).port },
    drain() {
      isDraining = true;
    },
    async stop() {
      isDraining = true;
      const closed = new Promise((resolve) => server.close(resolve));
      await Promise.race([closed, sleep(REQUEST_TIMEOUT_MS, undefined, { ref: false })]);
      server.closeAllConnections();
    },
  };
}

function createRotatingServer(certificates: () => ServingCertificate, onFailure: (why: string) => void): TlsServer {
  const server = createTlsServer({ ...HTTP_OPTIONS, handshakeTimeout: REQUEST_TIMEOUT_MS });
  let used: ServingCertificate | undefined;
  // Install a renewed certificate just before each handshake. SNICallback cannot do this, because a client that dials
  // an IP address sends no server name.
  server.prependListener('connection', () => {
    if (used === certificates()) return;
    used = certificates();
    const [cert, key] = used.contents.map((bytes) => Buffer.from(bytes));
    server.setSecureContext({ cert, key });
  });
  server.on('tlsClientError', ({ code }: NodeJS.ErrnoException) => {
    // Ignore resets, because a TCP health check closes the connection without sending anything.
    if (code !== 'ECONNRESET')
      onFailure(`a TLS handshake failed (${code}): check that the caBundle signs the certificate`);
  });
  return server;
}

function createRouter(routes: Routes): (request: IncomingMessage) => Promise<AdminResponse> {
  const tooLong = () => new HttpError(413, `the body must not exceed ${REVIEW_MAX_BYTES} bytes`);
  const arriving = new ConnectionLimiter(BODIES_MAX_BYTES);
  let reservedBytes = 0;
  return async (request) => {
    const { method, url = '', headers } = request;
    const route = routes[`${method} ${url.split('?')[0]}`];
    if (route === undefined)
      throw new HttpError(404, `no such route; available routes: ${Object.keys(routes).join(', ')}`);
    if (method === 'GET') return route('');
    const bytes = Number(headers['content-length'] ?? REVIEW_MAX_BYTES);
    if (bytes > REVIEW_MAX_BYTES) throw tooLong();
    const body = await readBody(request, bytes).finally(arriving.enter(request.socket, bytes));
    if (body === undefined) throw tooLong();
    if (reservedBytes + bytes > BODIES_MAX_BYTES)
      throw new HttpError(503, `the bodies of open requests exceed ${BODIES_MAX_BYTES} bytes`);
    reservedBytes += bytes;
    try {
      return await route(body);
    } finally {
      reservedBytes -= bytes;
    }
  };
}
