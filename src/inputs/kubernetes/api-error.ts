/** Errors for failed requests to a Kubernetes API server, each with a one-line message. */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { fieldsOf } from './fields.ts';

/** The longest Retry-After that is honoured, so that an overloaded server cannot delay updates for long. */
const RETRY_AFTER_MAX_MS = 60_000;

/** How many characters of the server's own message are included. */
const MESSAGE_MAX_CHARS = 500;

interface Details {
  readonly status?: number;
  readonly retryAfterMs?: number;
  readonly exceededBytes?: number;
  readonly cause?: unknown;
}

export class ApiError extends Error {
  override readonly name = 'ApiError';
  /** The HTTP status, or undefined if there was no usable response. */
  readonly status: number | undefined;
  /** How long to wait before the next request. */
  readonly retryAfterMs: number;
  /** The size limit that the response exceeded, if that caused the error. */
  readonly exceededBytes: number | undefined;
  constructor(message: string, { status, retryAfterMs = 0, exceededBytes, cause }: Details = {}) {
    super(message, { cause });
    this.status = status;
    this.retryAfterMs = retryAfterMs;
    this.exceededBytes = exceededBytes;
  }
}

/** Returns the error for a network or TLS failure. `socket` is the request's connection, if it had one. */
export function connectionError(server: string, cause: unknown, socket?: Socket | null): ApiError {
  if (cause instanceof ApiError) return cause;
  const { code, message } = cause as NodeJS.ErrnoException;
  // Node.js sets this field whenever certificate verification fails.
  const { authorizationError } = (socket ?? {}) as Partial<TLSSocket>;
  if (authorizationError) return new ApiError(`${server} has an untrusted certificate: ${message}`, { cause });
  if (code === 'ENOTFOUND') return new ApiError(`${server} cannot be found: DNS has no such name`, { cause });
  if (code === 'ECONNREFUSED') return new ApiError(`${server} refuses connections`, { cause });
  return new ApiError(`${server} cannot be reached: ${message || code}`, { cause });
}

/** For a pod that cannot connect. Depending on the network plugin, a NetworkPolicy drops or rejects the connection. */
export function withPolicyHint({ message, cause }: ApiError): ApiError {
  const hint = "unless the API server is down, a NetworkPolicy that blocks this pod's egress is a likely cause";
  return new ApiError(`${message}: ${hint} (docs/install/networks.md)`, { cause });
}

/**
 * Returns the error for an unsuccessful HTTP status. `url` has no query. `body` should be a Kubernetes Status object,
 * but may be anything.
 */
export function statusError(
  url: string,
  status: number,
  body: unknown,
  retryAfter?: string,
  isWrite = false,
): ApiError {
  const { message, details } = fieldsOf(body);
  const { retryAfterSeconds } = fieldsOf(details);
  const words = typeof message === 'string' ? message.replace(/\p{C}+/gu, ' ').slice(0, MESSAGE_MAX_CHARS) : '';
  // The text for 403 in MEANINGS describes reads only. For a write, rely on the server's message, which identifies the
  // missing RBAC verb.
  const meaning = isWrite && status === 403 ? undefined : MEANINGS[status];
  const told = [`${url} returned HTTP ${status}`, meaning ?? '', words].filter((part) => part !== '');
  const seconds = Number(retryAfter ?? retryAfterSeconds);
  return new ApiError(told.join(': '), {
    status,
    retryAfterMs: seconds > 0 ? Math.min(seconds * 1_000, RETRY_AFTER_MAX_MS) : 0,
  });
}

/** For each HTTP status, what it means for a request to the API server, and what the user should do. */
const MEANINGS: Readonly<Record<number, string>> = {
  401: 'the token or certificate was rejected',
  403: 'a Role or ClusterRole must allow get, list and watch on this resource',
  404: 'the resource does not exist, or this is not a Kubernetes API server',
  410: 'the requested resource version has expired',
  429: 'the server is overloaded, or is rate-limiting requests',
};
