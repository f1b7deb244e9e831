/** A client for a running fence's admin API, with a timeout and a size limit. Every error message is one line. */

import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import { isLoopback } from '../../../proxy/addresses.ts';
import {
  isWrongToken,
  NO_TOKEN_CONFIGURED,
  signBody,
  validTokens,
  type WriteToken,
} from '../../../report/admin/auth.ts';
import { DEFAULT_ADMIN } from '../../../report/admin/http.ts';

/** The default timeout. It is short because the API responds from memory. */
const TIMEOUT_MS = 5_000;

/**
 * The response size limit. It is large enough for the response from a gateway with 100 fences in a ring of 300 members.
 */
export const ANSWER_MAX_BYTES = 32 * 1024 * 1024;

export interface AdminCall {
  readonly admin: string;
  readonly path: string;
  /** If the server rejects a token as wrong, the next valid token is tried. */
  readonly token?: WriteToken | undefined;
  /** If set, it is sent as JSON in a POST request. Otherwise the request is a GET. */
  readonly body?: unknown;
  /**
   * Whether to sign the body with the token instead of sending the token. Use this for addresses that were discovered
   * rather than given by the user.
   */
  readonly signs?: boolean;
  /** Defaults to TIMEOUT_MS. */
  readonly timeoutMs?: number | undefined;
}

/** The API responded with a status other than 200. */
export class AdminRefusal extends CliError {
  override readonly name = 'AdminRefusal';
  readonly status: number;
  /** The parsed body. It is unvalidated, and may come from any program. */
  readonly answer: unknown;
  constructor(status: number, answer: unknown, line: string) {
    super(EXIT.failure, [line]);
    this.status = status;
    this.answer = answer;
  }
}

/**
 * Resolves with the parsed body of a 200. Rejects with an AdminRefusal for any other status, and with a CliError if the
 * request fails.
 */
export async function callAdmin(call: AdminCall): Promise<unknown> {
  const signal = AbortSignal.timeout(Math.max(1, Math.round(call.timeoutMs ?? TIMEOUT_MS)));
  const tokens = validTokens(call.token);
  for (const token of tokens.slice(0, -1)) {
    try {
      return await callOnce(call, token, signal);
    } catch (error) {
      if (!(error instanceof AdminRefusal && isWrongToken(error.answer))) throw error;
    }
  }
  try {
    return await callOnce(call, tokens.at(-1) ?? '', signal);
  } catch (error) {
    if (!isUnneededToken(call, error)) throw error;
    return callOnce(call, '', signal);
  }
}

/**
 * Whether a rejected request should be repeated without a token. A token from the environment may be meant for another
 * fence, and a fence that has no token configured accepts changes from loopback. A token that the user passed with
 * `--token` is never dropped.
 */
function isUnneededToken(call: AdminCall, error: unknown): boolean {
  const isFromEnvironment = typeof call.token === 'object';
  const isLocal = isLoopback(targetOf(call).hostname.replace(/^\[|\]$/g, ''));
  const isRefused = error instanceof AdminRefusal && fieldsOf(error.answer)['error'] === NO_TOKEN_CONFIGURED;
  return isRefused && isFromEnvironment && isLocal && call.signs !== true;
}

async function callOnce(call: AdminCall, token: string, signal: AbortSignal): Promise<unknown> {
  const url = targetOf(call);
  const headers = new Headers({ accept: 'application/json' });
  const { signs = false, timeoutMs = TIMEOUT_MS } = call;
  const body = call.body === undefined ? undefined : JSON.stringify(call.body);
  if (token !== '') headers.set('authorization', signs ? signBody(token, body ?? '', Date.now()) : `Bearer ${token}`);
  if (body !== undefined) headers.set('content-type', 'application/json');
  const init: RequestInit = { headers, redirect: 'error', signal };
  if (body !== undefined) Object.assign(init, { method: 'POST', body });
  try {
    const response = await fetch(url, init);
    const answer = parse(await readBounded(response));
    if (response.status === 200) return answer;
    const reason = (answer as { error?: unknown } | null)?.error;
    const why = typeof reason === 'string' ? reason : `returned HTTP ${response.status}`;
    throw new AdminRefusal(response.status, answer, lineOf(url, why));
  } catch (error) {
    if (error instanceof CliError) throw error;
    throw fail(
      url,
      body !== undefined && isConnectionBroken(error) ? BROKEN_WRITE_WHY : reasonOf(error, timeoutMs),
      error,
    );
  }
}

const BROKEN_WRITE_WHY = 'the connection closed before the response, so the request may have been applied';

/** Whether `fetch` failed because an established connection was reset or closed. */
function isConnectionBroken(error: unknown): boolean {
  const cause = error instanceof Error ? (error.cause as NodeJS.ErrnoException | undefined) : undefined;
  return cause?.code === 'ECONNRESET' || cause?.code === 'UND_ERR_SOCKET';
}

/**
 * Calls a plain-text health endpoint, as a kubelet probe does. Resolves with the reason for a failure, or undefined on
 * success.
 */
export async function probeAdmin(call: Pick<AdminCall, 'admin' | 'path'>): Promise<string | undefined> {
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

/**
 * Fences cache the responses of other fences. This adds the query parameter that makes them refresh that cache before
 * they answer. Older Ringfence releases ignore the parameter.
 */
export function withRecheck(path: string): string {
  return `${path}${path.includes('?') ? '&' : '?'}recheck=true`;
}

/** The message of an error from `callAdmin`, without the URL. */
export function whyUnanswered(error: unknown): string {
  return (error as Error).message.replace(/^ringfence: \S+: /, '');
}

/** The URL of the admin API at `address`, assuming that it uses the same port as `admin`. */
export function adminAt(address: string, admin: string): string {
  return `http://${formatEndpoint({ address, port: Number(new URL(admin).port || 80) })}`;
}

/** How many admin APIs are queried concurrently. This stays below the default limit on open files. */
const LANES = 256;

export async function askEach<Target>(
  targets: Iterable<Target>,
  ask: (target: Target) => Promise<void>,
): Promise<void> {
  await inLanes(targets, LANES, ask);
}

/** Returns the URL of a call. Throws a CliError if `admin` is not an HTTP URL. */
export function targetOf({ admin, path }: AdminCall): URL {
  const base = URL.canParse(admin) ? new URL(admin) : undefined;
  if (base === undefined || !/^https?:$/.test(base.protocol)) {
    throw new CliError(EXIT.usage, [`ringfence: --admin must be an http URL such as ${DEFAULT_ADMIN}`]);
  }
  return new URL(path, base);
}

export function fail(url: URL, why: string, cause?: unknown): CliError {
  return new CliError(EXIT.failure, [lineOf(url, why)], { cause });
}

function lineOf(url: URL, why: string): string {
  return `ringfence: ${url.origin}${url.pathname}: ${oneLine(why)}`;
}

async function readBounded(response: Response): Promise<string> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of (response.body ?? []) as AsyncIterable<Uint8Array>) {
    size += chunk.length;
    if (size > ANSWER_MAX_BYTES) throw new Error(`the response is larger than ${ANSWER_MAX_BYTES} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString('utf8');
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw new Error('the response is not JSON: is this the admin API of a fence?');
  }
}

export function reasonOf(error: unknown, timeoutMs: number): string {
  if (!(error instanceof Error)) return String(error);
  if (error.name === 'TimeoutError') return `no response within ${Math.round(timeoutMs)} ms`;
  const { cause } = error;
  if (!(cause instanceof Error)) return error.message;
  const code = (cause as NodeJS.ErrnoException).code;
  return code === 'ECONNREFUSED' ? 'connection refused: is the fence running?' : cause.message || String(code);
}

/**
 * The maximum number of rows that the client reads from a list in a response. A fence never sends this many. The client
 * validates responses field by field, because they may come from another Ringfence version or another program.
 */
const ROWS_MAX = 2_000;

export type Fields = Readonly<Record<string, unknown>>;

export function fieldsOf(value: unknown): Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value) ? (value as Fields) : {};
}

export function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value.slice(0, ROWS_MAX) : [];
}

/** Returns a string or number as terminal-safe text, or undefined for any other value. */
export function textOf(value: unknown): string | undefined {
  return typeof value === 'string' || typeof value === 'number' ? oneLine(String(value)) : undefined;
}

/** One obstacle that blocks a stage change. */
interface AgainstLine {
  /** Whether the stage change would cut the member off. Undefined if the response does not say. */
  readonly cuts: boolean | undefined;
  readonly text: string;
}

/**
 * Formats the obstacles to a stage change (the API's `against` field) as lines such as "tempo-ingester-3 10.0.3.7:
 * drops labelled pings". /api/v1/status sends them as preformatted strings. Rows of any other shape are dropped.
 */
export function againstLines(rows: unknown): readonly AgainstLine[] {
  return listOf(rows).flatMap((value): AgainstLine[] => {
    if (typeof value === 'string') return [{ cuts: undefined, text: oneLine(value) }];
    const { cuts, name, address, text } = fieldsOf(value);
    const who = [textOf(name), textOf(address)].filter((part) => part !== undefined).join(' ');
    const what = textOf(text);
    if (what === undefined) return [];
    return [{ cuts: cuts === true, text: who === '' ? what : `${who}: ${what}` }];
  });
}

export function noSuchFence(fence: string, names: readonly string[]): CliError {
  return new CliError(EXIT.failure, [oneLine(`ringfence: no fence named ${fence}; known fences: ${names.join(', ')}`)]);
}

/** `rings` holds the existing ring names, as the API shows them. `notes` are extra lines for the error. */
export function noSuchRing(ring: string, rings: readonly unknown[], notes: readonly string[] = []): CliError {
  const names = [...new Set(rings.map(String))].join(', ') || 'none';
  return new CliError(EXIT.failure, [
    oneLine(`ringfence: no ring named ${ring} here; known rings: ${names}`),
    ...notes,
  ]);
}

/**
 * Returns the path of /api/v1/adoption. If `fence` is set, the path asks for that fence only. This keeps the response
 * small, because the response lists up to a thousand members per fence.
 */
export function adoptionPath(fence: string | undefined): string {
  return `/api/v1/adoption${fence === undefined ? '' : `?fence=${encodeURIComponent(fence)}`}`;
}

/**
 * Returns the fences in a response from /api/v1/adoption, filtered by `only` if it is set. Returns undefined if the
 * response has another shape.
 */
export function adoptionFences(answer: unknown, only: string | undefined): readonly Fields[] | undefined {
  const { fences } = fieldsOf(answer);
  if (!Array.isArray(fences)) return undefined;
  const read = listOf(fences).map(fieldsOf);
  if (read.some(({ name, stage }) => typeof name !== 'string' || typeof stage !== 'string')) return undefined;
  return read.filter(({ name }) => only === undefined || name === only);
}

/**
 * Queries /api/v1/adoption. Resolves with the response and its fences, filtered by `only` if it is set. Rejects with a
 * CliError.
 */
export async function askAdoption(
  call: AdminCall,
  only?: string,
): Promise<{ readonly answer: Fields; readonly fences: readonly Fields[] }> {
  const answer = await callAdmin(call);
  const fences = adoptionFences(answer, only);
  if (fences === undefined)
    throw new CliError(EXIT.failure, ['ringfence: the response to /api/v1/adoption did not come from a fence']);
  return { answer: fieldsOf(answer), fences };
}

/** Sorts fences so that those whose app has not gossiped yet come last, because they know no members. */
export function informedFirst(a: Fields, b: Fields): number {
  return Number(a['member'] === null) - Number(b['member'] === null);
}
