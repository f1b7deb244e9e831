/**
 * Represents requests and responses as plain objects, so that routes can be tested without a socket. This module also
 * defines the formats that all responses share.
 */
import type { IncomingHttpHeaders } from 'node:http';
import type { Writable } from 'node:stream';
import { type Clock, wallTime } from '../../base/process/clock.ts';
import type { ErrorResponse } from '../../control/api/error.ts';

/** The address of the admin API that commands use without `--admin`. */
export const DEFAULT_ADMIN = 'http://127.0.0.1:9746';

/**
 * The path at which the leader requests a gateway's report, and the size limit of that request. The request lists the
 * fences of every ring that has pods on the gateway's node. The limit fits about 15,000 fences.
 */
export const REPORT_PATH = '/api/v1/report';
export const QUESTION_MAX_BYTES = 2 * 1024 * 1024;

export const JSON_TYPE = 'application/json; charset=utf-8';

export interface AdminRequest {
  readonly method: string;
  /** The path alone, starting with a slash. */
  readonly path: string;
  readonly query: URLSearchParams;
  readonly headers: Pick<
    IncomingHttpHeaders,
    'accept' | 'accept-encoding' | 'content-type' | 'authorization' | 'host' | 'origin'
  >;
  readonly body: string;
  /** The client's IP address, without an IPv6 zone such as `%eth0`. */
  readonly remoteAddress: string;
  /** The IP address that the client connected to. */
  readonly localAddress?: string;
  /** Whether a gateway has received the request inside a fenced pod. */
  readonly isAtMember?: boolean;
  /** When the request arrived, by the wall clock. */
  readonly wallMs: number;
}

export interface AdminResponse {
  readonly status: number;
  readonly contentType: string;
  readonly body: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Binary content, in place of `body`. */
  readonly bytes?: Uint8Array;
  /** A streaming alternative to `body`. It writes until the client disconnects. */
  readonly stream?: (out: Writable) => void;
}

/** `Body` is the response's type from the contract (control/api). It is never inferred, so callers must name it. */
export function json<Body = never>(
  status: number,
  value: NoInfer<Body>,
  headers: Readonly<Record<string, string>> = {},
): AdminResponse {
  return { status, contentType: JSON_TYPE, body: `${JSON.stringify(value, null, 1)}\n`, headers };
}

export function text(status: number, body: string): AdminResponse {
  return { status, contentType: 'text/plain; charset=utf-8', body };
}

/** Builds an error response in the format that all routes use. */
export function failure(status: number, error: string, headers: Readonly<Record<string, string>> = {}): AdminResponse {
  return json<ErrorResponse>(status, { error }, headers);
}

/** Formats a `clock.now()` time as an ISO 8601 wall clock time. */
export function time(clock: Clock, ms: number): string {
  return new Date(wallTime(clock, ms)).toISOString();
}

/** Like `time`, but returns null for undefined or 0, which mean never. */
export function timeOrNull(clock: Clock, ms: number | undefined): string | null {
  return ms === undefined || ms <= 0 ? null : time(clock, ms);
}
