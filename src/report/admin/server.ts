/**
 * The admin server: it serves the routes with node:http, and sets explicit limits on sizes, timeouts and connections.
 */

import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { type Clock, SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { endpointOf } from '../../proxy/addresses.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import { hasToken, type WriteToken } from './auth.ts';
import { boundConnections, ConnectionLimiter } from './connection-limiter.ts';
import { type AdminResponse, failure, QUESTION_MAX_BYTES, REPORT_PATH } from './http.ts';
import { OverviewFeed } from './overview/feed.ts';
import type { Story } from './overview/model.ts';
import { overviewOf } from './overview/overview.ts';
import { PEER_PATHS, route } from './routes.ts';
import type { ProcessState } from './state.ts';

/** The size limit of a request body. A stage request is far smaller. */
export const BODY_MAX_BYTES = 4 * 1024;
/**
 * The leader's request for a gateway's report (REPORT_PATH) can be large. The server reads at most this many large
 * requests at once. It can check a signature only after reading the whole request, so without a limit, anyone could
 * fill its memory.
 */
export const QUESTIONS_MAX = 8;
const questions = new ConnectionLimiter(QUESTIONS_MAX);
const HEADER_MAX_BYTES = 8 * 1024;
const HEADERS_TIMEOUT_MS = 5_000;
const REQUEST_TIMEOUT_MS = 10_000;
const KEEP_ALIVE_MS = 5_000;
export const ADMIN_CONNECTIONS_MAX = 128;

export interface AdminServer {
  readonly address: Endpoint;
  /** Stops the server and closes its open connections. */
  stop(): Promise<void>;
}

/** The server could not start. The message is one line for the user. */
export class AdminStartError extends Error {
  override readonly name = 'AdminStartError';
}

export interface AdminOptions {
  readonly address: Endpoint;
  readonly writeToken: WriteToken;
  /** The file descriptor of a socket that is already bound to `address`. The server takes it over. */
  readonly socket?: number;
  /**
   * If set, the server serves only the paths that other fences need (PEER_PATHS). The app in the same pod gets no more
   * access than those fences.
   */
  readonly isForPeers?: boolean;
  /** Returns what `ringfence demo` has done so far. The admin API includes it in its overview response. */
  readonly story?: () => Story;
  /** Overrides HEADERS_TIMEOUT_MS, for tests. */
  readonly headersTimeoutMs?: number;
}

/** Starts the admin API. On failure, rejects with an AdminStartError that includes the address. */
export async function startAdmin(view: ProcessState, options: AdminOptions): Promise<AdminServer> {
  const server = createAdminServer(view, options, SYSTEM_CLOCK);
  await listen(server, 'the admin API', options);
  return {
    address: boundAddress(server, options),
    stop: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
}

/** The server of the admin API, before it listens. */
export function createAdminServer(view: ProcessState, options: AdminOptions, clock: Clock): Server {
  const makeOverview = () =>
    overviewOf(view, {
      admin: boundAddress(server, options),
      takesToken: hasToken(options.writeToken),
      story: options.story?.(),
    });
  const feed = new OverviewFeed(makeOverview, clock);
  const server: Server = createServer(
    {
      maxHeaderSize: HEADER_MAX_BYTES,
      headersTimeout: options.headersTimeoutMs ?? HEADERS_TIMEOUT_MS,
      requestTimeout: REQUEST_TIMEOUT_MS,
      keepAliveTimeout: KEEP_ALIVE_MS,
      connectionsCheckingInterval: 1_000,
    },
    (request, response) => void handle(view, feed, options, clock, request, response),
  );
  boundConnections(server, ADMIN_CONNECTIONS_MAX);
  return server;
}

/** If the configured port was 0, the result has the port that the system chose. */
function boundAddress(server: Server, { address }: AdminOptions): Endpoint {
  const bound = server.address();
  return { address: address.address, port: bound !== null && typeof bound === 'object' ? bound.port : address.port };
}

/** Rejects with an AdminStartError whose message begins with `name`, such as "the admin API". */
export async function listen(
  server: Server,
  name: string,
  { address, socket }: Pick<AdminOptions, 'address' | 'socket'>,
): Promise<void> {
  // Errors of individual connections do not arrive here. An error of the listener, such as running out of file
  // descriptors, must not crash the process.
  server.on('error', () => {});
  // If no host is given, Node.js listens on [::], and falls back to 0.0.0.0 if the kernel has no IPv6.
  const host = address.address === '::' ? undefined : address.address;
  server.listen(socket === undefined ? { host, port: address.port } : { fd: socket });
  await once(server, 'listening').catch((cause: NodeJS.ErrnoException) => {
    const { code = 'unknown' } = cause;
    const why = LISTEN_ERRORS[code] ?? code;
    throw new AdminStartError(`${name} cannot listen on ${formatEndpoint(address)}: ${why}`, { cause });
  });
}

const LISTEN_ERRORS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the port is in use (EADDRINUSE)',
  EACCES: 'permission denied (EACCES)',
  EADDRNOTAVAIL: 'this host does not have that address (EADDRNOTAVAIL)',
};

async function handle(
  view: ProcessState,
  feed: OverviewFeed,
  options: AdminOptions,
  clock: Clock,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  request.on('error', () => response.destroy());
  response.on('error', () => response.destroy());
  let answer: AdminResponse;
  try {
    answer = await respond(view, feed, options, clock, request);
  } catch {
    answer = failure(500, 'internal error while handling the request');
  }
  if (response.destroyed) return;
  // A pipelined response that is queued behind another has no socket yet, so it would never notice that its client
  // disconnected.
  if (answer.stream !== undefined && response.socket === null) answer = failure(400, 'events cannot be pipelined');
  // The rest of an oversized body is not read, so the connection is closed after the response.
  const close = request.complete ? {} : { connection: 'close' };
  const body = answer.bytes ?? answer.body;
  response.writeHead(answer.status, {
    'content-security-policy': "default-src 'none'; frame-ancestors 'none'",
    ...answer.headers,
    ...close,
    'content-type': answer.contentType,
    ...(answer.stream === undefined ? { 'content-length': Buffer.byteLength(body) } : {}),
    'cache-control': 'no-store',
    'x-content-type-options': 'nosniff',
  });
  if (request.method === 'HEAD') response.end();
  else if (answer.stream === undefined) response.end(body);
  else answer.stream(response);
}

async function respond(
  view: ProcessState,
  feed: OverviewFeed,
  { writeToken, isForPeers = false }: AdminOptions,
  clock: Clock,
  request: IncomingMessage,
): Promise<AdminResponse> {
  const target = request.url ?? '/';
  if (!target.startsWith('/')) return failure(400, 'the request target must be a path');
  const mark = target.indexOf('?');
  const path = mark < 0 ? target : target.slice(0, mark);
  if (isForPeers && !PEER_PATHS.has(path)) return failure(404, 'this listener serves only requests from other fences');
  const query = new URLSearchParams(mark < 0 ? '' : target.slice(mark + 1));
  const isSmall = Number(request.headers['content-length']) <= BODY_MAX_BYTES;
  const isLargeQuestion = path === REPORT_PATH && view.report !== undefined && !isSmall;
  const maxBytes = isLargeQuestion ? QUESTION_MAX_BYTES : BODY_MAX_BYTES;
  const leave = isLargeQuestion ? questions.enter(request.socket) : undefined;
  const body = await readBody(request, maxBytes).finally(leave);
  if (body === undefined) return failure(413, `the request body exceeds ${maxBytes} bytes`);
  return route(
    view,
    {
      method: request.method ?? 'GET',
      path,
      query,
      headers: request.headers,
      body,
      remoteAddress: endpointOf(request.socket.remoteAddress ?? '', 0).address,
      localAddress: endpointOf(request.socket.localAddress ?? '', 0).address,
      isAtMember: isForPeers,
      wallMs: clock.wallNow(),
    },
    writeToken,
    feed,
  );
}

/** Reads the whole body, or resolves with undefined if it is too long. requestTimeout limits the wait. */
export function readBody(request: IncomingMessage, maxBytes: number): Promise<string | undefined> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    let size = 0;
    request.on('data', (chunk: Buffer) => {
      size += chunk.length;
      if (size > maxBytes) {
        request.pause();
        resolve(undefined);
      } else chunks.push(chunk);
    });
    request.on('end', () => resolve(Buffer.concat(chunks).toString('utf8')));
    request.on('close', () => reject(new Error('the request ended early')));
  });
}
