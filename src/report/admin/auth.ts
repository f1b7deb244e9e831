/**
 * Authorises write requests to the admin API. A request qualifies by presenting the write token, by being signed with
 * that token, or by coming from a loopback address.
 */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto';
import type { ErrorResponse } from '../../control/api/error.ts';
import { isLoopback } from '../../proxy/addresses.ts';
import { type AdminRequest, type AdminResponse, failure, json } from './http.ts';

/**
 * Either a fixed token (an empty string means no token), or a source of tokens that can change while the process runs.
 */
export type WriteToken = string | { valid(): readonly string[] };

/** Do not reword the error. Earlier Ringfence releases neither send nor read `code`, and compare this exact text. */
const WRONG_TOKEN = { error: 'wrong token', code: 'wrong_token' } as const;

/** Do not reword this error. Fences of Ringfence 0.1.0 send it without a code, so clients recognise it by its text. */
export const NO_TOKEN_CONFIGURED = 'no write token is configured';

/**
 * Istio's sidecar forwards other pods' connections from this loopback address, so it does not prove that a client is
 * local. Istio's IPv6 counterpart, ::6, is not a loopback address and needs no exception.
 */
const MESH_SOURCE = /^(::ffff:)?127\.0\.0\.6$/i;

/** Whether a parsed response is the "wrong token" refusal, after which a client tries its next token. */
export function isWrongToken(answer: unknown): boolean {
  const { code, error } = (answer ?? {}) as Readonly<Record<string, unknown>>;
  return code === WRONG_TOKEN.code || error === WRONG_TOKEN.error;
}

/** The tokens that are valid now, the newest first. */
export function validTokens(token: WriteToken = ''): readonly string[] {
  return (typeof token === 'string' ? [token] : token.valid()).filter((one) => one !== '');
}

export function hasToken(token: WriteToken | undefined): boolean {
  return validTokens(token).length > 0;
}

/** Returns the valid token that the request presents or is signed with. It does not check the age of a signature. */
export function tokenUsedBy({ headers, body }: AdminRequest, writeToken: WriteToken): string | undefined {
  const [, shown = ''] = /^Bearer +(\S+)$/i.exec(headers.authorization ?? '') ?? [];
  const [, atMs, seal = ''] = SIGNATURE.exec(headers.authorization ?? '') ?? [];
  return validTokens(writeToken).find((token) =>
    atMs === undefined
      ? sameSecret(shown, token)
      : timingSafeEqual(Buffer.from(seal, 'hex'), sealOf(token, atMs, body)),
  );
}

/** Returns the error response for a client that may not write, or undefined if the client is authorised. */
export function denyWrite(request: AdminRequest, writeToken: WriteToken): AdminResponse | undefined {
  const { headers, remoteAddress } = request;
  const type = (headers.contentType ?? '').split(';', 1)[0]?.trim().toLowerCase();
  // A page in a browser cannot send JSON to another origin without a CORS preflight, which this server never grants.
  if (type !== 'application/json') return failure(415, 'content-type must be application/json');
  const authorization = headers.authorization;
  if (authorization !== undefined) {
    if (!hasToken(writeToken)) return failure(403, NO_TOKEN_CONFIGURED);
    if (tokenUsedBy(request, writeToken) === undefined) return json<ErrorResponse>(403, WRONG_TOKEN);
    const fault = ageFault(authorization, request.wallMs);
    return fault === undefined ? undefined : failure(403, fault);
  }
  if (!isLoopback(remoteAddress) || MESH_SOURCE.test(remoteAddress))
    return failure(403, 'changing a stage requires the write token or a connection from localhost');
  // Guard against DNS rebinding. If an attacker's DNS name resolves to loopback, the browser still sends that name in
  // Host and Origin.
  if (!isLocalHost(headers.host) || (headers.origin !== undefined && !isLocalOrigin(headers.origin))) {
    return failure(403, 'without the write token, Host and Origin must be a loopback address or localhost');
  }
  return undefined;
}

/** Compares two secrets in constant time. They are hashed first, so that both have the same length. */
function sameSecret(a: string, b: string): boolean {
  const hash = (text: string) => createHash('sha256').update(text).digest();
  return timingSafeEqual(hash(a), hash(b));
}

function isLocalHost(host: string | undefined): boolean {
  const name = /^(?:\[([^\]]*)\]|([^:]*))(?::\d{1,5})?$/.exec(host ?? '');
  const bare = name?.[1] ?? name?.[2] ?? '';
  return bare.toLowerCase() === 'localhost' || isLoopback(bare);
}

function isLocalOrigin(origin: string): boolean {
  const match = /^https?:\/\/([^/]*)$/.exec(origin);
  return match !== null && isLocalHost(match[1]);
}

/** The maximum age of a signature, which is also the maximum clock skew. */
export const SIGNED_LIFE_MS = 30_000;

/**
 * Returns the authorization header for a stage request with `body`. The target's address comes from gossip, and may now
 * belong to another pod. So the header proves knowledge of the write token without revealing the token. Another pod
 * could only replay this one request, for 30 seconds. `nowMs` is wall clock time.
 */
export function signBody(token: string, body: string, nowMs: number): string {
  return `Ringfence ${nowMs} ${sealOf(token, String(nowMs), body).toString('hex')}`;
}

const SIGNATURE = /^Ringfence (\d{1,15}) ([0-9a-f]{64})$/;

/**
 * Returns an error if the signature has expired. Returns undefined if it is fresh, or if the header is not a signature.
 */
function ageFault(authorization: string, nowMs: number): string | undefined {
  const [, atMs] = SIGNATURE.exec(authorization) ?? [];
  if (atMs === undefined || Math.abs(nowMs - Number(atMs)) <= SIGNED_LIFE_MS) return undefined;
  return `the signature is too old, or the clocks differ: signed at ${new Date(Number(atMs)).toISOString()}, and the server's time is ${new Date(nowMs).toISOString()}`;
}

function sealOf(token: string, atMs: string, body: string): Buffer {
  return createHmac('sha256', token).update(`stage ${atMs}\n${body}`).digest();
}
