/** Requests and responses as values, so that routes can be tested without a socket, and the formats that all answers share. */
import type { Writable } from 'node:stream';
import { type Clock, wallTime } from '../../base/process/clock.ts';

/** Where commands look for the admin API without `--admin`. */
export const DEFAULT_ADMIN = 'http://127.0.0.1:9746';

/** Where the elected gateway asks another for its report, and how large its question may be: enough for the rosters of some 15,000 fences. */
export const REPORT_PATH = '/api/v1/report';
export const QUESTION_MAX_BYTES = 2 * 1024 * 1024;

export const JSON_TYPE = 'application/json; charset=utf-8';

export interface AdminRequest {
  readonly method: string;
  /** The path alone, starting with a slash. */
  readonly path: string;
  readonly query: URLSearchParams;
  /** The headers that a route reads. */
  readonly headers: {
    readonly accept?: string | undefined;
    readonly acceptEncoding?: string | undefined;
    readonly contentType?: string | undefined;
    readonly authorization?: string | undefined;
    readonly host?: string | undefined;
    readonly origin?: string | undefined;
  };
  readonly body: string;
  /** The client's address as text, without a zone. */
  readonly remoteAddress: string;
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
  /** In place of `body`: writes for as long as the client stays. */
  readonly stream?: (out: Writable) => void;
}

/** A JSON response. */
export function json(status: number, value: unknown, headers: Readonly<Record<string, string>> = {}): AdminResponse {
  return {
    status,
    contentType: JSON_TYPE,
    body: `${JSON.stringify(value, null, 1)}\n`,
    headers,
  };
}

/** A plain text response. */
export function text(status: number, body: string): AdminResponse {
  return { status, contentType: 'text/plain; charset=utf-8', body };
}

/** An error as every route answers it. */
export function failure(status: number, error: string, headers: Readonly<Record<string, string>> = {}): AdminResponse {
  return json(status, { error }, headers);
}

/** A time of `clock.now()` as every answer writes it: by the wall clock. */
export function time(clock: Clock, ms: number): string {
  return new Date(wallTime(clock, ms)).toISOString();
}

/** Null for what never happened: undefined or 0. */
export function timeOrNull(clock: Clock, ms: number | undefined): string | null {
  return ms === undefined || ms <= 0 ? null : time(clock, ms);
}
