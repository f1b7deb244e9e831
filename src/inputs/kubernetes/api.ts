/** A client for the Kubernetes API: single requests, and watches. */
import { readFile } from 'node:fs/promises';
import type { Agent, IncomingMessage } from 'node:http';
import type { Clock } from '../../base/process/clock.ts';
import { VERSION } from '../../base/process/version.ts';
import { ApiError, connectionError, statusError } from './api-error.ts';
import { createListReader } from './list-reader.ts';
import { fieldsOf } from './pod.ts';

/** The timeout for a whole answer, in ms. The server itself gives up after a minute. */
export const ANSWER_MAX_MS = 65_000;

/** The same for a write. The caller judges anew, and then writes again. */
const WRITE_MAX_MS = 10_000;

/** How long the server is asked to keep a watch open, s. A connection that died silently is noticed then at the latest. */
export const WATCH_SECONDS = 120;

/** How much longer than that a watch may stay open, in ms. */
export const WATCH_GRACE_MS = 10_000;

/** Bytes of an answer that are in memory at once. Lists and watches are read object by object, and the server stores none over 1.5 MB. */
export const ANSWER_MAX_BYTES = 32 * 1024 * 1024;

/** The idle time before TCP keep-alive probes, in ms. */
const KEEP_ALIVE_MS = 15_000;

/** How long an idle connection is kept for the next request, in ms. */
const UNUSED_MAX_MS = 5_000;

/** Where Kubernetes puts the credentials of a pod. */
export const ACCOUNT_FOLDER = '/var/run/secrets/kubernetes.io/serviceaccount';

/** The files are read again for each request, so that rotated ones apply. */
export interface ApiSettings {
  /** `https://HOST:PORT`, or `http://` for kubectl proxy; a path may follow. */
  readonly server: string;
  /** A Unix socket that leads to the server, as that of kubectl proxy does. */
  readonly socketPath?: string;
  /** The file with the bearer token. */
  readonly tokenFile?: string | undefined;
  /** The authorities that may sign the server's certificate; without it those that Node.js trusts. */
  readonly caFile?: string | undefined;
  /** A client certificate, which authenticates in place of a token. */
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
}

/** How a pod reaches the API server of its cluster; undefined outside of a pod. */
export function settingsInPod(env: NodeJS.ProcessEnv, folder: string = ACCOUNT_FOLDER): ApiSettings | undefined {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port = '443' } = env;
  if (host === undefined || host === '') return undefined;
  const server = `https://${host.includes(':') ? `[${host}]` : host}:${port}`;
  return { server, tokenFile: `${folder}/token`, caFile: `${folder}/ca.crt` };
}

export type Query = Readonly<Record<string, string>>;

export interface WatchEvent {
  /** `ADDED`, `MODIFIED`, `DELETED` or `BOOKMARK`. */
  readonly type: string;
  readonly object: unknown;
}

/** Failures reject with an ApiError. Once `signal` is aborted, every call ends soon, but may resolve or reject. */
export interface KubernetesApi {
  /** Resolves with the answer. `take` gets the objects of a list one by one as they arrive; the answer itself does not contain them. */
  get(path: string, query: Query, take: (object: unknown) => void, signal?: AbortSignal): Promise<unknown>;
  /**
   * Resolves once the server begins to answer. The events end after WATCH_SECONDS, and earlier when the connection breaks: the next watch
   * then delivers the events that were missed.
   */
  watch(path: string, query: Query, signal?: AbortSignal): Promise<AsyncIterable<WatchEvent>>;
}

export interface WritableApi extends KubernetesApi {
  /** Changes an object, and resolves with the answer. PATCH merges `body` into it. */
  send(method: Write['method'], path: string, body: unknown, signal?: AbortSignal): Promise<unknown>;
}

export interface PageReader {
  /** Resolves with the text at `path`, which may have a query and need not be JSON. Rejects with an ApiError, also if it exceeds a limit. */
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

  /** Resolves with an answer that tells of success. */
  const open = async (url: string, query: Query, signal: AbortSignal, write?: Write): Promise<IncomingMessage> => {
    const credentials = await readCredentials(settings);
    // Loaded here, because most processes never use the API.
    const http = server.startsWith('http:') ? await import('node:http') : await import('node:https');
    agent ??= new http.Agent({ keepAlive: true, timeout: UNUSED_MAX_MS });
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const request = http.request(
        `${url}?${new URLSearchParams(query)}`,
        { agent, signal, socketPath: settings.socketPath, method: write?.method, ...credentials },
        resolve,
      );
      request.setSocketKeepAlive(true, KEEP_ALIVE_MS);
      request.on('error', (error) => reject(connectionError(server, error, request.socket)));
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
    if (statusCode === 200 || (write !== undefined && statusCode === 201)) return response;
    const body = parseJson(await readBody(url, response));
    throw statusError(url, statusCode, body, headers['retry-after'], write !== undefined);
  };

  return {
    async get(path, query, take, signal) {
      const url = `${server}${path}`;
      const limit = createLimit(clock, signal);
      try {
        limit.set(ANSWER_MAX_MS, `${url} gave no complete answer within ${ANSWER_MAX_MS / 1_000} s`);
        const reader = createListReader(take);
        for await (const chunk of await open(url, query, limit.signal)) {
          if (reader.push(chunk) > ANSWER_MAX_BYTES) throw tooLong(url, ANSWER_MAX_BYTES);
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
      const [path, query] = pathWithQuery.split('?');
      const url = `${server}${path}`;
      const limit = createLimit(clock, signal);
      try {
        limit.set(maxMs, `${url} did not answer within ${maxMs / 1_000} s`);
        const response = await open(url, Object.fromEntries(new URLSearchParams(query)), limit.signal);
        return await readBody(url, response, maxBytes);
      } catch (error) {
        throw connectionError(server, limit.signal.aborted ? limit.signal.reason : error);
      } finally {
        limit.end();
      }
    },
    async send(method, path, body, signal) {
      const url = `${server}${path}`;
      const limit = createLimit(clock, signal);
      try {
        limit.set(WRITE_MAX_MS, `${url} did not answer within ${WRITE_MAX_MS / 1_000} s`);
        return parseJson(
          await readBody(url, await open(url, {}, limit.signal, { method, body: JSON.stringify(body) })),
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
        limit.set(ANSWER_MAX_MS, `${url} did not begin to answer within ${ANSWER_MAX_MS / 1_000} s`);
        const watchQuery = { watch: 'true', allowWatchBookmarks: 'true', timeoutSeconds: String(WATCH_SECONDS) };
        const response = await open(url, { ...query, ...watchQuery }, limit.signal);
        limit.set(WATCH_SECONDS * 1_000 + WATCH_GRACE_MS, `${url} did not end a watch`);
        return readEvents(url, response, limit.end);
      } catch (error) {
        limit.end();
        throw limit.signal.aborted ? limit.signal.reason : connectionError(server, error);
      }
    },
  };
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

/** Reads the credential files, and returns them as options of a request. */
async function readCredentials({ tokenFile, caFile, certFile, keyFile }: ApiSettings) {
  const [token, ca, cert, key] = await Promise.all([tokenFile, caFile, certFile, keyFile].map(readText));
  if (token !== undefined && !/^[\x21-\x7e]+\s*$/.test(token)) throw new ApiError(`${tokenFile} holds no token`);
  return {
    headers: {
      accept: 'application/json',
      'user-agent': `ringfence/${VERSION}`,
      ...(token === undefined ? {} : { authorization: `Bearer ${token.trim()}` }),
    },
    // Wrapped in a list, so that an empty file trusts nobody instead of falling back to the authorities of Node.js.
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

async function readBody(url: string, response: AsyncIterable<Buffer>, maxBytes = ANSWER_MAX_BYTES): Promise<string> {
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
      if (size > ANSWER_MAX_BYTES) throw tooLong(url, ANSWER_MAX_BYTES);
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

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function notKubernetes(url: string): ApiError {
  return new ApiError(`${url} does not answer as a Kubernetes API server does`);
}

function tooLong(url: string, maxBytes: number): ApiError {
  return new ApiError(`${url} gave an answer of more than ${maxBytes / 1024 / 1024} MiB`, { exceededBytes: maxBytes });
}
