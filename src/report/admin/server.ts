/** The admin server: node:http around the routes, with every bound named. */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { type Clock, SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import { hasToken, type WriteToken } from './auth.ts';
import { type AdminResponse, failure, QUESTION_MAX_BYTES, REPORT_PATH } from './http.ts';
import { OverviewFeed } from './overview/feed.ts';
import type { Story } from './overview/model.ts';
import { overviewOf } from './overview/overview.ts';
import { boundConnections, Room } from './room.ts';
import { PEER_PATHS, route } from './routes.ts';
import type { ProcessState } from './state.ts';

/** A request for a stage is far smaller than this. */
export const BODY_MAX_BYTES = 4 * 1024;
/** Large questions that are read at a time. Their signature can be checked only afterwards, so anybody could fill memory with them. */
export const QUESTIONS_MAX = 8;
const questions = new Room(QUESTIONS_MAX);
const HEADER_MAX_BYTES = 8 * 1024;
const HEADERS_TIMEOUT_MS = 5_000;
const REQUEST_TIMEOUT_MS = 10_000;
const KEEP_ALIVE_MS = 5_000;
export const CONNECTIONS_MAX = 128;

export interface AdminServer {
  /** Where it listens. */
  readonly address: Endpoint;
  /** Ends it, open connections included. */
  stop(): Promise<void>;
}

/** Why the API could not open, for one line to the operator. */
export class AdminStartError extends Error {
  override readonly name = 'AdminStartError';
}

export interface AdminOptions {
  readonly address: Endpoint;
  readonly writeToken: WriteToken;
  /** A socket that is bound to `address` already, which the server takes over. */
  readonly socket?: number;
  /** Answers only what other fences ask. The app in the same pod gets no more access than they do. */
  readonly isForPeers?: boolean;
  /** What the demo has done so far, for the overview. */
  readonly story?: () => Story;
  /** HEADERS_TIMEOUT_MS; for tests a shorter one. */
  readonly headersTimeoutMs?: number;
}

/** Opens the admin API. Rejects with an AdminStartError that names the address. */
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
  boundConnections(server, CONNECTIONS_MAX);
  return server;
}

/** The configured address, with the port that the system chose if that was 0. */
function boundAddress(server: Server, { address }: AdminOptions): Endpoint {
  const bound = server.address();
  return { address: address.address, port: bound !== null && typeof bound === 'object' ? bound.port : address.port };
}

/** Rejects with an AdminStartError that begins with `name`. */
export function listen(
  server: Server,
  name: string,
  { address, socket }: Pick<AdminOptions, 'address' | 'socket'>,
): Promise<void> {
  const where = formatEndpoint(address);
  return new Promise((resolve, reject) => {
    const fail = (error: NodeJS.ErrnoException) => {
      const code = error.code ?? 'unknown';
      reject(
        new AdminStartError(`${name} cannot listen on ${where}: ${LISTEN_ERRORS[code] ?? code}`, {
          cause: error,
        }),
      );
    };
    server.once('error', fail);
    // Without a host node listens on [::] too, and falls back to 0.0.0.0 where the kernel has no IPv6.
    const host = address.address === '::' ? undefined : address.address;
    server.listen(socket === undefined ? { host, port: address.port } : { fd: socket }, () => {
      server.off('error', fail);
      // Errors of single connections do not arrive here; one of the listener (out of descriptors) ends nothing.
      server.on('error', () => {});
      resolve();
    });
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
  // A response that waits behind another has no socket yet, and would never learn that its client left.
  if (answer.stream !== undefined && response.socket === null) answer = failure(400, 'events cannot be pipelined');
  // What is left of a body that was too long is not read: the connection ends with the answer.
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
  const {
    accept,
    'accept-encoding': acceptEncoding,
    'content-type': contentType,
    authorization,
    host,
    origin,
  } = request.headers;
  return route(
    view,
    {
      method: request.method ?? 'GET',
      path,
      query,
      headers: { accept, acceptEncoding, contentType, authorization, host, origin },
      body,
      // Clients on loopback may change a stage, but in a pod loopback belongs to the app.
      remoteAddress: isForPeers ? '' : (request.socket.remoteAddress ?? '').replace(/%.*$/, ''),
      wallMs: clock.wallNow(),
    },
    writeToken,
    feed,
  );
}

/** The whole body, or undefined when it is too long. requestTimeout bounds the wait. */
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
