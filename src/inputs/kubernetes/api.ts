/** A client for the Kubernetes API: single requests, and watches. */

import { readFile } from 'node:fs/promises';
import type { Agent, ClientRequest, IncomingMessage } from 'node:http';
import { pipeline, type Readable } from 'node:stream';
import { createGunzip } from 'node:zlib';
import type { Clock } from '../../base/process/clock.ts';
import { parseJson } from '../../base/process/json.ts';
import { VERSION } from '../../base/process/version.ts';
import { ApiError, connectionError, statusError, withPolicyHint } from './api-error.ts';
import { fieldsOf } from './fields.ts';
import { createListReader } from './list-reader.ts';

/** The timeout for a complete response. The server's own timeout is one minute. */
export const ANSWER_MAX_MS = 65_000;

/** The timeout for opening a connection. It reveals a firewall that drops packets, long before ANSWER_MAX_MS. */
export const CONNECT_MAX_MS = 10_000;

/** The timeout for a write. After a timeout, the caller re-evaluates its state and retries. */
const WRITE_MAX_MS = 10_000;

/** How long the server is asked to keep a watch open. This also limits how long a dead connection goes unnoticed. */
export const WATCH_SECONDS = 120;

/** How long a watch may stay open beyond WATCH_SECONDS before the client aborts it. */
export const WATCH_GRACE_MS = 10_000;

/**
 * The limit on buffered response bytes. Lists and watches are parsed one object at a time, and the server stores no
 * object larger than 1.5 MB.
 */
export const BUFFERED_MAX_BYTES = 32 * 1024 * 1024;

const KEEP_ALIVE_MS = 15_000;

/** How long an idle connection is kept for reuse. */
const UNUSED_MAX_MS = 5_000;

/** Where Kubernetes mounts a pod's service account credentials. */
export const ACCOUNT_FOLDER = '/var/run/secrets/kubernetes.io/serviceaccount';

/** How to reach the API server. The files are read for each request, so that rotated credentials take effect. */
export interface ApiSettings {
  /** `https://HOST:PORT`, or `http://` for kubectl proxy; a path may follow. */
  readonly server: string;
  /** A Unix socket through which to reach the server, such as that of kubectl proxy. */
  readonly socketPath?: string;
  readonly tokenFile?: string | undefined;
  /** The CAs that may sign the server's certificate. Defaults to the CAs that Node.js trusts. */
  readonly caFile?: string | undefined;
  /** A client certificate, which authenticates in place of a token. */
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
  /** Whether the client runs in a pod, where NetworkPolicies apply to its connections. */
  readonly isInPod?: boolean;
}

/** Returns the in-cluster settings for the API server, or undefined outside a pod. */
export function settingsInPod(env: NodeJS.ProcessEnv, folder: string = ACCOUNT_FOLDER): ApiSettings | undefined {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port = '443' } = env;
  if (host === undefined || host === '') return undefined;
  const server = `https://${host.includes(':') ? `[${host}]` : host}:${port}`;
  return { server, tokenFile: `${folder}/token`, caFile: `${folder}/ca.crt`, isInPod: true };
}

export type Query = Readonly<Record<string, string>>;

export interface WatchEvent {
  /** `ADDED`, `MODIFIED`, `DELETED` or `BOOKMARK`. */
  readonly type: string;
  readonly object: unknown;
}

/** Failures reject with an ApiError. Once `signal` is aborted, every call ends soon, but may resolve or reject. */
export interface KubernetesApi {
  /**
   * Resolves with the response. A list's objects are passed to `take` as they arrive, and are omitted from the result.
   */
  get(path: string, query: Query, take: (object: unknown) => void, signal?: AbortSignal): Promise<unknown>;
  /**
   * Starts a watch, and resolves once the response starts. The stream of events ends after WATCH_SECONDS, or earlier if
   * the connection breaks. The next watch delivers any events that were missed.
   */
  watch(path: string, query: Query, signal?: AbortSignal): Promise<AsyncIterable<WatchEvent>>;
}

export interface WritableApi extends KubernetesApi {
  /** Sends a write request, and resolves with the response. `path` may include a query. PATCH is a JSON merge patch. */
  send(method: Write['method'], path: string, body: unknown, signal?: AbortSignal): Promise<unknown>;
}

export interface PageReader {
  /**
   * Resolves with the response text for `path`. The path may include a query, and the response does not have to be
   * JSON. Rejects with an ApiError if the request fails or exceeds one of `limits`.
   */
  page(path: string, limits: PageLimits, signal?: AbortSignal): Promise<string>;
}

export interface PageLimits {
  readonly maxMs: number;
  readonly maxBytes: number;
}

interface Write {
  readonly method: 'POST' | 'PUT' | 'PATCH' | 'DELETE';
  readonly body: string;
}

export function createApi(settings: ApiSettings, clock: Clock): WritableApi & PageReader {
  const server = settings.server.replace(/\/+$/, '');
  let agent: Agent | undefined;

  /** Sends a request and resolves with the response's body. Rejects unless the status indicates success. */
  const open = async (url: string, query: Query, signal: AbortSignal, write?: Write): Promise<Readable> => {
    const credentials = await readCredentials(settings);
    // Import the HTTP module only now, because most Ringfence processes never use the Kubernetes API.
    const http = server.startsWith('http:') ? await import('node:http') : await import('node:https');
    agent ??= new http.Agent({ keepAlive: true, timeout: UNUSED_MAX_MS });
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const request = http.request(
        `${url}?${new URLSearchParams(query)}`,
        { agent, signal, socketPath: settings.socketPath, method: write?.method, ...credentials },
        resolve,
      );
      request.setSocketKeepAlive(true, KEEP_ALIVE_MS);
      const isConnected = limitConnectTime(request, server, clock);
      request.on('error', (cause) => {
        const error = connectionError(server, cause, request.socket);
        reject(settings.isInPod && !isConnected() ? withPolicyHint(error) : error);
      });
      if (write !== undefined) {
        request.setHeader(
          'content-type',
          write.method === 'PATCH' ? 'application/merge-patch+json' : 'application/json',
        );
        request.setHeader('content-length', Buffer.byteLength(write.body));
      }
      request.end(write?.body);
    });
    const { statusCode = 0, headers } = response;
    // A failure of the pipeline reaches the reader as an error of its last stream.
    const body = headers['content-encoding'] === 'gzip' ? pipeline(response, createGunzip(), () => {}) : response;
    if (statusCode === 200 || (write !== undefined && statusCode === 201)) return body;
    throw statusError(
      url,
      statusCode,
      parseJson(await readBody(url, body)),
      headers['retry-after'],
      write !== undefined,
    );
  };

  return {
    async get(path, query, take, signal) {
      const url = `${server}${path}`;
      const limit = createLimit(clock, signal);
      try {
        limit.set(ANSWER_MAX_MS, `${url} did not send a complete response within ${ANSWER_MAX_MS / 1_000} s`);
        const reader = createListReader(take);
        for await (const chunk of await open(url, query, limit.signal)) {
          if (reader.push(chunk) > BUFFERED_MAX_BYTES) throw tooLong(url, BUFFERED_MAX_BYTES);
        }
        return reader.end();
      } catch (error) {
        if (error instanceof SyntaxError) throw notKubernetes(url);
        throw limit.signal.aborted ? limit.signal.reason : connectionError(server, error);
      } finally {
        limit.end();
      }
    },
    async page(pathWithQuery, { maxMs, maxBytes }, signal) {
      const { url, query } = splitQuery(server, pathWithQuery);
      const limit = createLimit(clock, signal);
      try {
        limit.set(maxMs, `${url} did not respond within ${maxMs / 1_000} s`);
        const response = await open(url, query, limit.signal);
        return await readBody(url, response, maxBytes);
      } catch (error) {
        throw connectionError(server, limit.signal.aborted ? limit.signal.reason : error);
      } finally {
        limit.end();
      }
    },
    async send(method, pathWithQuery, body, signal) {
      const { url, query } = splitQuery(server, pathWithQuery);
      const limit = createLimit(clock, signal);
      try {
        limit.set(WRITE_MAX_MS, `${url} did not respond within ${WRITE_MAX_MS / 1_000} s`);
        return parseJson(
          await readBody(url, await open(url, query, limit.signal, { method, body: JSON.stringify(body) })),
        );
      } catch (error) {
        throw limit.signal.aborted ? limit.signal.reason : connectionError(server, error);
      } finally {
        limit.end();
      }
    },
    async watch(path, query, signal) {
      const url = `${server}${path}`;
      const limit = createLimit(clock, signal);
      try {
        limit.set(ANSWER_MAX_MS, `${url} did not start to respond within ${ANSWER_MAX_MS / 1_000} s`);
        const watchQuery = { watch: 'true', allowWatchBookmarks: 'true', timeoutSeconds: String(WATCH_SECONDS) };
        const response = await open(url, { ...query, ...watchQuery }, limit.signal);
        limit.set(
          WATCH_SECONDS * 1_000 + WATCH_GRACE_MS,
          `${url} did not close a watch after the requested timeout had passed`,
        );
        return readEvents(url, response, limit.end);
      } catch (error) {
        limit.end();
        throw limit.signal.aborted ? limit.signal.reason : connectionError(server, error);
      }
    },
  };
}

function splitQuery(server: string, pathWithQuery: string): { readonly url: string; readonly query: Query } {
  const [path, query] = pathWithQuery.split('?');
  return { url: `${server}${path}`, query: Object.fromEntries(new URLSearchParams(query)) };
}

/** Returns a function that tells whether the request has connected. */
function limitConnectTime(request: ClientRequest, server: string, clock: Clock): () => boolean {
  let isConnected = false;
  request.once('socket', (socket) => {
    isConnected = !socket.connecting;
    if (isConnected) return;
    const cancel = clock.after(CONNECT_MAX_MS, () =>
      request.destroy(new ApiError(`${server} did not accept a connection within ${CONNECT_MAX_MS / 1_000} s`)),
    );
    socket.once('close', cancel).once('connect', () => {
      isConnected = true;
      cancel();
    });
  });
  return () => isConnected;
}

/** Aborts a request when its caller's signal does, or when it times out. */
function createLimit(clock: Clock, caller: AbortSignal | undefined) {
  const controller = new AbortController();
  const { signal } = controller;
  let cancel = () => {};
  const follow = () => controller.abort(caller?.reason);
  if (caller?.aborted) follow();
  caller?.addEventListener('abort', follow);
  return {
    signal,
    set(ms: number, why: string): void {
      cancel();
      cancel = clock.after(ms, () => controller.abort(new ApiError(why)));
    },
    end(): void {
      cancel();
      caller?.removeEventListener('abort', follow);
    },
  };
}

async function readCredentials({ tokenFile, caFile, certFile, keyFile }: ApiSettings) {
  const [token, ca, cert, key] = await Promise.all([tokenFile, caFile, certFile, keyFile].map(readText));
  if (token !== undefined && !/^[\x21-\x7e]+\s*$/.test(token)) throw new ApiError(`${tokenFile} contains no token`);
  return {
    headers: {
      accept: 'application/json',
      'accept-encoding': 'gzip',
      'user-agent': `ringfence/${VERSION}`,
      ...(token === undefined ? {} : { authorization: `Bearer ${token.trim()}` }),
    },
    // Wrap the CA in an array. An empty CA file then means that no CA is trusted, rather than the default CAs of
    // Node.js.
    ...(ca === undefined ? {} : { ca: [ca] }),
    ...(cert === undefined || key === undefined ? {} : { cert, key }),
  };
}

async function readText(file: string | undefined): Promise<string | undefined> {
  if (file === undefined) return undefined;
  try {
    return await readFile(file, 'utf8');
  } catch (cause) {
    throw new ApiError(`cannot read ${file} (${(cause as NodeJS.ErrnoException).code})`, { cause });
  }
}

async function readBody(url: string, response: AsyncIterable<Buffer>, maxBytes = BUFFERED_MAX_BYTES): Promise<string> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of response) {
    size += chunk.length;
    if (size > maxBytes) throw tooLong(url, maxBytes);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString('utf8');
}

/** Parses one event per line. */
async function* readEvents(
  url: string,
  response: AsyncIterable<Buffer>,
  onEnd: () => void,
): AsyncGenerator<WatchEvent, void> {
  let line: Buffer[] = [];
  let size = 0;
  try {
    for await (const chunk of untilBroken(response)) {
      let from = 0;
      for (let end = chunk.indexOf('\n'); end >= 0; end = chunk.indexOf('\n', from)) {
        line.push(chunk.subarray(from, end));
        const event = parseJson(Buffer.concat(line).toString('utf8'));
        line = [];
        size = 0;
        from = end + 1;
        yield readEvent(url, event);
      }
      line.push(chunk.subarray(from));
      size += chunk.length - from;
      if (size > BUFFERED_MAX_BYTES) throw tooLong(url, BUFFERED_MAX_BYTES);
    }
  } finally {
    onEnd();
  }
}

async function* untilBroken(response: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void> {
  try {
    yield* response;
  } catch {
    // The server, the network or the caller ended the watch. All of these are normal.
  }
}

function readEvent(url: string, event: unknown): WatchEvent {
  const { type, object } = fieldsOf(event);
  if (typeof type !== 'string') throw notKubernetes(url);
  if (type !== 'ERROR') return { type, object };
  const { code } = fieldsOf(object);
  throw statusError(url, typeof code === 'number' ? code : 500, object);
}

function notKubernetes(url: string): ApiError {
  return new ApiError(`${url} does not seem to be a Kubernetes API server`);
}

function tooLong(url: string, maxBytes: number): ApiError {
  return new ApiError(`${url} returned more than ${maxBytes / 1024 / 1024} MiB`, { exceededBytes: maxBytes });
}
