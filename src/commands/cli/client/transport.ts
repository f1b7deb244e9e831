/**
 * The HTTP side of the admin API's clients: URLs, limits and one-line error messages. It loads no schema, because
 * `ringfence await` uses it in the init container of every pod.
 */

import { CliError, EXIT, oneLine, usageError } from '../../../base/process/exit.ts';
import { readUpTo } from '../../../base/process/files.ts';
import { DEFAULT_ADMIN } from '../../../report/admin/http.ts';

/** The default timeout. It is short because the API responds from memory. */
export const TIMEOUT_MS = 5_000;

/** Large enough for the response from a gateway with 100 fences in a ring of 300 members. */
export const ANSWER_MAX_BYTES = 32 * 1024 * 1024;

export interface AdminPath {
  readonly admin: string;
  readonly path: string;
}

/**
 * Calls a plain-text health endpoint, as a kubelet probe does. Resolves with the reason for a failure, or undefined on
 * success.
 */
export async function probeAdmin(call: AdminPath): Promise<string | undefined> {
  const url = targetOf(call);
  try {
    const response = await fetch(url, { redirect: 'error', signal: AbortSignal.timeout(TIMEOUT_MS) });
    const lines = (await readBounded(response)).trim().split('\n');
    if (response.status === 200) return undefined;
    return response.status === 503 ? lines.join('; ') : `${url.pathname} returned HTTP ${response.status}`;
  } catch (error) {
    return reasonOf(error, TIMEOUT_MS);
  }
}

/** Returns the URL of a call. Throws a CliError if `admin` is not an HTTP URL. */
export function targetOf({ admin, path }: AdminPath): URL {
  const base = URL.parse(admin);
  if (base === null || !/^https?:$/.test(base.protocol))
    throw usageError(`--admin must be an http URL such as ${DEFAULT_ADMIN}`);
  return new URL(path, base);
}

export function fail(url: URL, why: string, cause?: unknown): CliError {
  return new CliError(EXIT.failure, [lineOf(url, why)], { cause });
}

export function lineOf(url: URL, why: string): string {
  return `ringfence: ${url.origin}${url.pathname}: ${oneLine(why)}`;
}

export async function readBounded(response: Response): Promise<string> {
  const body = response.body === null ? '' : await readUpTo(response.body, ANSWER_MAX_BYTES);
  if (body === undefined) throw new Error(`the response is larger than ${ANSWER_MAX_BYTES} bytes`);
  return body.toString();
}

export function reasonOf(error: unknown, timeoutMs: number): string {
  if (!(error instanceof Error)) return String(error);
  if (error.name === 'TimeoutError') return `no response within ${Math.round(timeoutMs)} ms`;
  const { cause } = error;
  if (!(cause instanceof Error)) return error.message;
  const code = (cause as NodeJS.ErrnoException).code;
  return code === 'ECONNREFUSED' ? 'connection refused: is the fence running?' : cause.message || String(code);
}
