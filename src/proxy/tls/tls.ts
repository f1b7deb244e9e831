/**
 * Terminates TLS at the fence, so that the fence can read and enforce the cluster label inside. The fence accepts one
 * TLS connection from the client, and opens another to the destination. It does so for inbound and outbound connections
 * at every stage, because even `observe` must read the label to count it.
 *
 * The fence verifies certificates as the Go members do (dskit crypto/tls, Alertmanager's exporter-toolkit):
 * - As a server, it verifies the client's certificate if one is required.
 * - When it dials a peer, it requests the configured server name, or else the one that the app requested. It verifies
 *   the certificate against that name.
 * - When it dials the app, it uses an address. So it verifies only the app's certificate chain, plus the server name if
 *   one is configured.
 *
 * The fence does not pass a remote peer's SNI on to the app. Go refuses names with a trailing dot, so a remote peer
 * could otherwise make the app appear unreachable.
 */
import type { Socket } from 'node:net';
import type { TrafficClass } from '../../core/policy/counters.ts';
import type { Direction } from '../../core/policy/decide.ts';
import type { LimitedReason } from '../../core/policy/reason.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { MalformedReason } from '../../core/protocol/reason.ts';
import type { AcceptedStream, Endpoint, FenceContext, StreamSettings } from '../contract.ts';
import { judge, refuseUnread, refuseUnreadStream } from '../judge.ts';
import { inspectHead } from '../tcp/payload.ts';
import { PROGRESS, type SlotProgress } from '../tcp/slots.ts';
import { reset } from '../tcp/socket.ts';
import type { Connection } from '../tcp/streams.ts';
import { causeOf, dialTls, type ServerCheck, serveTls, type TlsCause, type TlsTerms } from './tls-socket.ts';

/** TLS record type "handshake": the first byte of every TLS connection. */
const TLS_HANDSHAKE = 22;

/**
 * The idle time before TCP keep-alive probes, the same as in Go's dialer. When a peer dies, keep-alive is the only
 * mechanism that closes Alertmanager's packet connections to that peer.
 */
const KEEP_ALIVE_MS = 15_000;

const NO_BYTES = new Uint8Array(0);

export interface TlsConnectionParts {
  readonly context: FenceContext;
  readonly settings: StreamSettings;
  readonly terms: TlsTerms;
  /**
   * Creates the handler for the decrypted content. `socket` is the TLS socket to the client. `stream.dial` opens a TLS
   * connection to the destination.
   */
  inner(socket: Socket, stream: AcceptedStream<Socket>): Connection;
}

export class TlsConnection implements Connection {
  readonly #parts: TlsConnectionParts;
  readonly #raw: Socket;
  readonly #stream: AcceptedStream<Socket>;
  #inner: Connection | undefined;
  #done: (() => void) | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** Whether the fence itself aborted the handshake, in which case it is not reported as the other side's failure. */
  #isCut = false;

  /** `raw` must be paused, as Streams.accept requires. */
  constructor(parts: TlsConnectionParts, raw: Socket, stream: AcceptedStream<Socket>) {
    this.#parts = parts;
    this.#raw = raw;
    this.#stream = stream;
  }

  start(onDone: () => void): void {
    const raw = this.#raw;
    this.#done = onDone;
    raw.setKeepAlive(true, KEEP_ALIVE_MS);
    raw.on('close', () => {
      clearTimeout(this.#timer);
      if (this.#inner === undefined) this.#finish();
    });
    // A connection that never sends a byte is only checking that the port is open. Close it without counting a
    // rejection.
    this.#timer = setTimeout(() => raw.destroy(), this.#parts.settings.limits.headerTimeoutMs);
    raw.once('end', () => {
      if (this.#inner === undefined && raw.bytesRead === 0) raw.destroy();
    });
    raw.once('data', (chunk: Buffer) => {
      raw.pause();
      if (chunk[0] === TLS_HANDSHAKE) this.#handshake(chunk);
      else this.#plaintext(chunk);
    });
    raw.resume();
  }

  progress(): SlotProgress {
    return this.#inner?.progress() ?? PROGRESS.idle;
  }

  cut(reason?: LimitedReason): void {
    if (this.#inner !== undefined) {
      this.#inner.cut(reason);
      return;
    }
    if (reason !== undefined) refuseUnreadStream(this.#parts.context, this.#stream, reason);
    this.#isCut = true;
    reset(this.#raw);
  }

  #finish(): void {
    this.#done?.();
    this.#done = undefined;
  }

  #handshake(first: Buffer): void {
    const { terms, settings } = this.#parts;
    const raw = this.#raw;
    raw.unshift(first);
    let late = false;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      late = true;
      reset(raw);
    }, settings.limits.headerTimeoutMs);
    serveTls(
      raw,
      terms,
      (tls) => {
        clearTimeout(this.#timer);
        this.#inner = this.#parts.inner(tls, this.#inside(tls.servername || ''));
        this.#inner.start(() => this.#finish());
      },
      (cause) => this.#acceptFailed(late ? 'timed out' : cause),
    );
  }

  /**
   * Returns a copy of the accepted stream whose `dial` opens TLS to the other side. `sni` is the name that the client
   * requested.
   */
  #inside(sni: string): AcceptedStream<Socket> {
    const { terms } = this.#parts;
    const { direction, peer } = this.#stream;
    return {
      ...this.#stream,
      dial: (to) => {
        const raw = this.#stream.dial(to).setKeepAlive(true, KEEP_ALIVE_MS);
        // If the app dialled a ClusterIP, the fence may have redirected the stream to a pod (`to`). Still verify the
        // certificate against the address that the app dialled, as the app would without a fence. Checking the pod's
        // address would be less secure, because another pod that reuses the address can have a certificate for it.
        const tls = dialTls(raw, terms, serverCheck(terms, direction, sni, peer.address));
        tls.on('error', (error) => this.#dialFailed(causeOf(error), to ?? peer));
        return tls;
      },
    };
  }

  /**
   * Reports that the fence dialled the app or a peer, and the TLS handshake failed. Either the fence did not accept the
   * server, or the server did not accept the fence. TCP errors are ignored here, because the `Exchange` class reports
   * them.
   */
  #dialFailed(cause: TlsCause, peer: Endpoint): void {
    if (!isTlsCause(cause)) return;
    const { context } = this.#parts;
    const { direction } = this.#stream;
    const side = direction === 'inbound' ? 'the app' : `the peer ${formatEndpoint(peer)}`;
    context.onFault({ code: `tls_failed_${direction}`, message: `TLS with ${side} failed: ${cause}` });
    if (direction === 'outbound') this.#reject('tls_handshake_failed', peer);
  }

  /** Reports that the client could not complete a TLS handshake with the fence. */
  #acceptFailed(cause: TlsCause): void {
    if (this.#isCut) return;
    const { direction, peer } = this.#stream;
    this.#reject('tls_handshake_failed', peer);
    const side = direction === 'outbound' ? 'the app' : `the peer ${formatEndpoint(peer)}`;
    this.#parts.context.onFault({
      code: `tls_handshake_failed_${direction}`,
      message: `${side} could not open a TLS connection to this fence: ${cause}`,
    });
  }

  /**
   * Counts a failed TLS handshake. The fence could not read the connection's cluster label, so the label state is
   * `opaque`.
   */
  #reject(reason: LimitedReason, peer: Endpoint): void {
    const { direction } = this.#stream;
    const bytes = this.#raw.bytesRead;
    const frame = { direction, transport: 'tls', kind: 'stream', labelState: 'opaque', peer, bytes } as const;
    refuseUnread(this.#parts.context, frame, reason);
  }

  /**
   * Resets a plaintext connection, even at `observe`. The other side expects TLS, so it could not read the plaintext.
   */
  #plaintext(head: Uint8Array): void {
    const { context } = this.#parts;
    const { direction, peer } = this.#stream;
    const state: MalformedReason = 'stream_unknown_type';
    const where: TrafficClass = { direction, transport: 'unknown', kind: 'stream' };
    const decision = judge(context, { ...where, state, peer, label: NO_BYTES, bytes: head.length, handshake: true });
    // At `observe` the verdict is `pass`, but the connection is reset anyway, so count the reset here.
    if (decision.verdict === 'pass') context.counters.cut(where, state);
    const source = { ...where, atMs: context.now(), peer, label: NO_BYTES, answer: false };
    inspectHead(context.payload, { ...source, labelState: 'malformed', rejected: decision.verdict === 'reject' }, head);
    reset(this.#raw);
  }
}

/**
 * Whether a cause comes from OpenSSL, Node.js TLS or certificate verification, as opposed to a connection error such as
 * ECONNREFUSED.
 */
function isTlsCause(cause: TlsCause): boolean {
  // Node.js reports OpenSSL errors with this code while a write is pending.
  if (cause === 'EPROTO') return true;
  return !/^E[A-Z]+$/.test(cause) && /^[A-Z0-9_]+$/.test(cause);
}

function serverCheck(terms: TlsTerms, direction: Direction, sni: string, peerAddress: string): ServerCheck {
  const asked = terms.serverName || (direction === 'outbound' ? sni : '');
  const name = asked || (direction === 'outbound' ? peerAddress : undefined);
  return { sni: asked, name: terms.verifyServer === 'name' ? name : undefined };
}
