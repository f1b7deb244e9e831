/** A client for a running fence's admin API, with a timeout and a size limit. Every error message is one line. */

import { CliError, commandError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { parseJson } from '../../../base/process/json.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import { errorSchema } from '../../../control/api/error.ts';
import { readResponse } from '../../../control/api/read.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import { isLoopback } from '../../../proxy/addresses.ts';
import {
  isWrongToken,
  NO_TOKEN_CONFIGURED,
  SIGNED_LIFE_MS,
  type Signer,
  signersOf,
  type WriteToken,
} from '../../../report/admin/auth.ts';
import { type AdminPath, fail, lineOf, readBounded, reasonOf, TIMEOUT_MS, targetOf } from './transport.ts';

export interface AdminCall extends AdminPath {
  /** Signs the request, and is never sent. If the server rejects a token as wrong, the next valid token is tried. */
  readonly token?: WriteToken | undefined;
  /** If set, it is sent as JSON in a POST request. Otherwise the request is a GET. */
  readonly body?: unknown;
  /** Whether the address was discovered rather than given by the user. It may then belong to anyone's pod by now. */
  readonly isDiscovered?: boolean;
  readonly timeoutMs?: number | undefined;
}

/** The API responded with a status other than 200. */
export class AdminRefusal extends CliError {
  override readonly name = 'AdminRefusal';
  readonly status: number;
  /** The parsed body. It is unvalidated, and may come from any program. */
  readonly answer: unknown;
  /** The body's `error` field. */
  readonly reason: string | undefined;
  /** The server's wall clock time, or NaN if the response does not have it. */
  readonly serverMs: number;
  constructor(url: URL, { status, headers }: Response, answer: unknown) {
    const reason = readResponse(errorSchema, answer)?.error;
    super(EXIT.failure, [lineOf(url, reason ?? `returned HTTP ${status}`)]);
    this.status = status;
    this.answer = answer;
    this.reason = reason;
    this.serverMs = Date.parse(headers.get('date') ?? '');
  }
}

/**
 * Resolves with the parsed body of a 200. Rejects with an AdminRefusal for any other status, and with a CliError if the
 * request fails.
 */
export async function callAdmin(call: AdminCall): Promise<unknown> {
  const signal = AbortSignal.timeout(Math.max(1, Math.round(call.timeoutMs ?? TIMEOUT_MS)));
  return sendSigned(call, (headers) => callOnce(call, headers, signal));
}

type Send<Result> = (headers: Readonly<Record<string, string>>) => Promise<Result>;

/** Calls `send` with each valid signature of `call`, for as long as it rejects with an AdminRefusal of the token. */
export async function sendSigned<Result>(call: AdminCall, send: Send<Result>): Promise<Result> {
  const url = targetOf(call);
  const target = { path: url.pathname, query: url.searchParams };
  // Whoever receives a read must not be able to repeat it at a gateway. A write names no audience, because NAT may hide
  // a member's address, and repeating it only passes the same command to other fences.
  const request =
    call.body === undefined
      ? { ...target, method: 'GET', audience: call.isDiscovered ? addressIn(url) : undefined }
      : { ...target, method: 'POST', body: JSON.stringify(call.body) };
  const signers = signersOf(call.token, request);
  for (const signer of signers) {
    try {
      return await sendInTime(call, signer, send);
    } catch (error) {
      if (isUnneededToken(call, error)) break;
      if (signer === signers.at(-1) || !(error instanceof AdminRefusal && isWrongToken(error.answer))) throw error;
    }
  }
  return send({});
}

/**
 * A workstation's wrong clock must not block an emergency command, so a refused request is signed again with the
 * server's time. A discovered address is not trusted with that, because it could ask for a signature for the future.
 */
async function sendInTime<Result>(call: AdminCall, signer: Signer, send: Send<Result>): Promise<Result> {
  const nowMs = Date.now();
  try {
    return await send({ authorization: signer.sign(nowMs) });
  } catch (error) {
    const isDenied = error instanceof AdminRefusal && error.status === 403;
    // The server's time is in whole seconds, so it can look closer than it is.
    const isSkewed = isDenied && Math.abs(error.serverMs - nowMs) > SIGNED_LIFE_MS / 2;
    if (!isSkewed || call.isDiscovered) throw error;
    return send({ authorization: signer.sign(error.serverMs) });
  }
}

function addressIn({ hostname }: URL): string {
  return hostname.replace(/^\[|\]$/g, '');
}

/**
 * Whether a rejected request should be repeated without a token. A token from the environment may be meant for another
 * fence, and a fence that has no token configured accepts changes from loopback. A token that the user passed with
 * `--token` is never dropped.
 */
function isUnneededToken(call: AdminCall, error: unknown): boolean {
  const isFromEnvironment = typeof call.token === 'object';
  const isLocal = isLoopback(addressIn(targetOf(call)));
  const isRefused = error instanceof AdminRefusal && error.reason === NO_TOKEN_CONFIGURED;
  return isRefused && isFromEnvironment && isLocal && !call.isDiscovered;
}

async function callOnce(
  call: AdminCall,
  signed: Readonly<Record<string, string>>,
  signal: AbortSignal,
): Promise<unknown> {
  const url = targetOf(call);
  const headers = new Headers({ accept: 'application/json', ...signed });
  const { timeoutMs = TIMEOUT_MS } = call;
  const body = call.body === undefined ? undefined : JSON.stringify(call.body);
  if (body !== undefined) headers.set('content-type', 'application/json');
  try {
    const response = await fetch(url, { headers, redirect: 'error', signal, ...(body && { method: 'POST', body }) });
    const answer = parseJson(await readBounded(response));
    if (response.status !== 200) throw new AdminRefusal(url, response, answer);
    if (answer === undefined) throw new Error('the response is not JSON: is this the admin API of a fence?');
    return answer;
  } catch (error) {
    if (error instanceof CliError) throw error;
    const isBrokenWrite = body !== undefined && isConnectionBroken(error);
    throw fail(url, isBrokenWrite ? BROKEN_WRITE_WHY : reasonOf(error, timeoutMs), error);
  }
}

const BROKEN_WRITE_WHY = 'the connection closed before the response, so the request may have been applied';

/** Whether `fetch` failed because an established connection was reset or closed. */
function isConnectionBroken(error: unknown): boolean {
  const cause = error instanceof Error ? (error.cause as NodeJS.ErrnoException | undefined) : undefined;
  return cause?.code === 'ECONNRESET' || cause?.code === 'UND_ERR_SOCKET';
}

/**
 * Fences cache the responses of other fences. This adds the query parameter that makes them refresh that cache before
 * they answer.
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

export function askEach<Target>(targets: Iterable<Target>, ask: (target: Target) => Promise<void>): Promise<void> {
  return inLanes(targets, LANES, ask);
}

/** The process has no fence that the flags select. */
export class NoFenceError extends CliError {
  override readonly name = 'NoFenceError';
  constructor(why: string, notes: readonly string[] = []) {
    super(EXIT.failure, [oneLine(`ringfence: ${why}`), ...notes]);
  }
}

export function noSuchFence(fence: string, names: readonly string[]): CliError {
  return new NoFenceError(`no fence named ${fence}; known fences: ${names.join(', ')}`);
}

/** `rings` holds the existing ring names, as the API shows them. `notes` are extra lines for the error. */
export function noSuchRing(ring: string, rings: readonly string[], notes: readonly string[] = []): CliError {
  const names = [...new Set(rings)].join(', ') || 'none';
  return new NoFenceError(`no ring named ${ring} here; known rings: ${names}`, notes);
}

export function severalRings(rings: readonly string[]): CliError {
  return commandError(`this process has several rings; choose one with --ring: ${[...new Set(rings)].join(', ')}`);
}
