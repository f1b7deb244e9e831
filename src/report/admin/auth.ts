/**
 * Authorises requests to the admin API, and signs those of our own clients. A request qualifies by being signed with
 * the write token, by presenting that token, or by coming from a loopback address.
 */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto';
import type { ErrorResponse } from '../../control/api/error.ts';
import { isLoopback } from '../../proxy/addresses.ts';
import { type AdminRequest, type AdminResponse, failure, json } from './http.ts';
import { SIGNATURE_SCHEME, type SignedRequest, signedText } from './signed-text.ts';
import type { ProcessState } from './state.ts';

/**
 * Either a fixed token (an empty string means no token), or a source of tokens that can change while the process runs.
 */
export type WriteToken = string | { valid(): readonly string[] };

const WRONG_TOKEN = { error: 'wrong token', code: 'wrong_token' } as const;

/** Do not reword this error. It has no code, so clients recognise it by its text. */
export const NO_TOKEN_CONFIGURED = 'no write token is configured';

const TOKEN_REQUIRED = {
  error:
    'reading this requires the write token or a connection from localhost: use `kubectl ringfence`, `kubectl port-forward` or RINGFENCE_TOKEN',
  code: 'token_required',
} as const;

/** The maximum age of a signature, which is also the maximum clock skew. */
export const SIGNED_LIFE_MS = 30_000;

/** Ringfence 0.4.0 sends and accepts only these signatures, which cover neither the method nor the path. */
const BODY_SCHEME = 'Ringfence';
const SIGNATURE = new RegExp(`^(${SIGNATURE_SCHEME}|${BODY_SCHEME}) (\\d{1,15}) ([0-9a-f]{64})$`);

/**
 * Istio's sidecar forwards other pods' connections from this loopback address, so it does not prove that a client is
 * local. Istio's IPv6 counterpart, ::6, is not a loopback address and needs no exception.
 */
const MESH_SOURCE = /^(::ffff:)?127\.0\.0\.6$/i;

/** Whether a parsed response is the "wrong token" refusal, after which a client tries its next token. */
export function isWrongToken(answer: unknown): boolean {
  const { code } = (answer ?? {}) as Readonly<Record<string, unknown>>;
  return code === WRONG_TOKEN.code;
}

/** The tokens that are valid now, the newest first. */
export function validTokens(token: WriteToken = ''): readonly string[] {
  return (typeof token === 'string' ? [token] : token.valid()).filter((one) => one !== '');
}

export function hasToken(token: WriteToken | undefined): boolean {
  return validTokens(token).length > 0;
}

/** Returns the valid token that the request presents or is signed with. It does not check the age of a signature. */
export function tokenUsedBy(request: AdminRequest, writeToken: WriteToken): string | undefined {
  const { authorization = '' } = request.headers;
  const [, scheme, atMs] = SIGNATURE.exec(authorization) ?? [];
  const [, bearer = ''] = /^Bearer +(\S+)$/i.exec(authorization) ?? [];
  const isUsed = (token: string): boolean => {
    if (scheme === undefined) return sameSecret(bearer, token);
    if (scheme === BODY_SCHEME)
      return request.method === 'POST' && sameSecret(authorization, signBody(token, request.body, Number(atMs)));
    return ['', request.localAddress].some((audience) =>
      sameSecret(authorization, signRequest(token, { ...request, audience }, Number(atMs))),
    );
  };
  return validTokens(writeToken).find(isUsed);
}

/** Whether anyone who has seen the request could send its signature to another path. */
export function hasBodySignature({ headers }: AdminRequest): boolean {
  return SIGNATURE.exec(headers.authorization ?? '')?.[1] === BODY_SCHEME;
}

/** Returns the error response for a client that may not write, or undefined if the client is authorised. */
export function denyWrite(request: AdminRequest, writeToken: WriteToken): AdminResponse | undefined {
  const { headers } = request;
  const type = (headers['content-type'] ?? '').split(';', 1)[0]?.trim().toLowerCase();
  // A page in a browser cannot send JSON to another origin without a CORS preflight, which this server never grants.
  if (type !== 'application/json') return failure(415, 'content-type must be application/json');
  if (headers.authorization !== undefined) return denyCredential(request, writeToken);
  if (!isLocal(request))
    return failure(403, 'changing a stage requires the write token or a connection from localhost');
  // Guard against DNS rebinding. If an attacker's DNS name resolves to loopback, the browser still sends that name in
  // Host and Origin.
  if (!isLocalHost(headers.host) || (headers.origin !== undefined && !isLocalOrigin(headers.origin))) {
    return failure(403, 'without the write token, Host and Origin must be a loopback address or localhost');
  }
  return undefined;
}

/**
 * Resolves with the error response for a client that may not read what a gateway knows about its tenants, or with
 * undefined if the client is authorised. A sidecar or a host serves one tenant, so anyone may read from it.
 */
export async function denyRead(
  view: Pick<ProcessState, 'gateway' | 'isOwnGateway'>,
  request: AdminRequest,
  writeToken: WriteToken,
): Promise<AdminResponse | undefined> {
  if ((view.gateway === undefined && !request.isAtMember) || isLocal(request)) return undefined;
  const denied =
    request.headers.authorization === undefined
      ? json<ErrorResponse>(403, TOKEN_REQUIRED)
      : denyCredential(request, writeToken);
  return denied === undefined || (await view.isOwnGateway?.(request.remoteAddress)) ? undefined : denied;
}

function denyCredential(request: AdminRequest, writeToken: WriteToken): AdminResponse | undefined {
  if (!hasToken(writeToken)) return failure(403, NO_TOKEN_CONFIGURED);
  if (tokenUsedBy(request, writeToken) === undefined) return json<ErrorResponse>(403, WRONG_TOKEN);
  const [, , atMs] = SIGNATURE.exec(request.headers.authorization ?? '') ?? [];
  if (atMs === undefined || Math.abs(request.wallMs - Number(atMs)) <= SIGNED_LIFE_MS) return undefined;
  return failure(
    403,
    `the signature is too old, or the clocks differ: signed at ${new Date(Number(atMs)).toISOString()}, and the server's time is ${new Date(request.wallMs).toISOString()}`,
  );
}

/** Inside a fenced pod, the app has a loopback address, but must get no more access than any other client. */
function isLocal({ remoteAddress, isAtMember }: AdminRequest): boolean {
  return !isAtMember && isLoopback(remoteAddress) && !MESH_SOURCE.test(remoteAddress);
}

/** Compares two secrets in constant time. They are hashed first, so that both have the same length. */
export function sameSecret(a: string, b: string): boolean {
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

/** One way to sign a request. */
export interface Signer {
  readonly token: string;
  /** Returns the authorization header. `atMs` is wall clock time. */
  sign(atMs: number): string;
}

/**
 * Returns the signatures that a client tries in turn, for as long as the server responds with "wrong token". That is
 * also how 0.4.0 refuses a write with a signature that it does not know. Its own are weaker, so they come last.
 */
export function signersOf(writeToken: WriteToken | undefined, request: SignedRequest): readonly Signer[] {
  const { method, body = '' } = request;
  const tokens = validTokens(writeToken);
  const ofRequest = tokens.map((token): Signer => ({ token, sign: (atMs) => signRequest(token, request, atMs) }));
  const ofBody = tokens.map((token): Signer => ({ token, sign: (atMs) => signBody(token, body, atMs) }));
  return method === 'POST' ? [...ofRequest, ...ofBody] : ofRequest;
}

/** Returns an authorization header that proves knowledge of the write token without revealing it. */
export function signRequest(token: string, request: SignedRequest, atMs: number): string {
  return `${SIGNATURE_SCHEME} ${atMs} ${sealOf(token, signedText(request, atMs))}`;
}

export function signBody(token: string, body: string, atMs: number): string {
  return `${BODY_SCHEME} ${atMs} ${sealOf(token, `stage ${atMs}\n${body}`)}`;
}

function sealOf(token: string, text: string): string {
  return createHmac('sha256', token).update(text).digest('hex');
}
