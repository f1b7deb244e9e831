/**
 * TLS server and client sockets that differ from those of Node.js in three ways.
 *
 * First, a socket ends normally only on close_notify. Any other end is an 'error'. Node.js treats a FIN without
 * close_notify as a normal end, although an attacker can forge a FIN. Go's crypto/tls reports such a FIN as unexpected
 * (conn.go `Read`). If the fence passed it on as a normal end, dskit would deliver the truncated message. So the
 * `Ciphertext` stream hides the end of the TCP connection from Node.js. After close_notify, the socket ignores
 * everything, even a reset. Such resets are normal: Go clients close without reading the server's session tickets, and
 * Linux then sends a reset.
 *
 * Second, a TLS 1.3 server delays its session tickets until it has something else to write. If the client has already
 * closed, the tickets would trigger a reset. The next write would then fail, and Node.js would discard any received
 * data that had not been read yet.
 *
 * Third, each write gets its own TLS records. If a record contains the end of a frame, Alertmanager loses the rest of
 * that record.
 */
import { X509Certificate } from 'node:crypto';
import { isIP, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { checkServerIdentity, connect, type PeerCertificate, type SecureContext, TLSSocket } from 'node:tls';
import { reset } from '../tcp/socket.ts';

/** Which parts of a server's certificate are verified: the chain and the name, only the chain, or nothing. */
export type VerifyServer = 'name' | 'chain' | 'none';

/** The fence's certificates, and the requirements that a peer's certificate must meet. */
export interface TlsTerms {
  /** The fence's certificate and key, and the CA. Called for every connection, because the files may have changed. */
  context(): SecureContext;
  /** Whether clients must present a certificate signed by the CA. */
  readonly clientAuth: boolean;
  readonly verifyServer: VerifyServer;
  /**
   * The name that every member's certificate must contain. If this is empty, a peer's certificate must contain the name
   * that the app requested (SNI), or the peer's address if the app requested no name.
   */
  readonly serverName: string;
}

/** Creates a TLS socket over `raw` that ends normally only on close_notify, and never merges writes. */
function strictTls(raw: Socket, make: (ciphertext: Ciphertext) => TLSSocket): TLSSocket {
  let hasCloseNotify = false;
  const ciphertext = new Ciphertext(raw, (why) => {
    if (!hasCloseNotify) tls.destroy(why ?? new Error('the connection ended without close_notify'));
    else if (why !== undefined) closeOnNextWrite(tls);
  });
  const tls = make(ciphertext);
  ciphertext.watch();
  const push = tls.push.bind(tls);
  tls.push = (chunk: unknown, encoding?: BufferEncoding): boolean => {
    hasCloseNotify ||= chunk === null;
    return push(chunk, encoding);
  };
  // This socket emits 'end' only on close_notify, so `confirmFin` need not check for a reset.
  Object.defineProperty(tls, 'endIsFin', { value: true });
  // Node.js cannot reset a TLS socket, so reset the underlying connection.
  tls.resetAndDestroy = () => {
    reset(raw);
    return tls.destroy();
  };
  // Without `_writev`, Node.js does not merge queued writes.
  Object.defineProperty(tls, '_writev', { value: null });
  return tls;
}

/**
 * Handles a reset after close_notify. The peer's data is complete, and the fence may still be checking it, so the
 * socket stays open until it is written to or ended.
 */
function closeOnNextWrite(tls: TLSSocket): void {
  tls._write = (_chunk, _encoding, done) => {
    afterEnd(tls, () => tls.destroy());
    done();
  };
}

/** Calls `act` once `tls` has emitted 'end' and its listeners have had a chance to react. */
function afterEnd(tls: TLSSocket, act: () => void): void {
  if (tls.readableEnded) act();
  else tls.once('end', () => process.nextTick(act));
}

/** Why a handshake failed: a Node.js or OpenSSL error code, or a short text from the fence. Safe to log. */
export type TlsCause = string;

/** Returns the error's code. The message is not used, because it may contain data from an untrusted peer. */
export function causeOf(error: unknown): TlsCause {
  const { code = '' } = error as NodeJS.ErrnoException;
  return /^[A-Z0-9_/]{1,80}$/.test(code) ? code : CLOSED;
}

export const CLOSED = 'connection closed';
export const NO_CLIENT_CERTIFICATE = 'no client certificate';

/**
 * Whether a cause comes from OpenSSL, Node.js TLS or certificate verification, as opposed to a connection error such as
 * ECONNREFUSED.
 */
export function isTlsCause(cause: TlsCause): boolean {
  // Node.js reports OpenSSL errors with EPROTO while a write is pending.
  if (cause === 'EPROTO' || cause === NO_CLIENT_CERTIFICATE) return true;
  return !/^E[A-Z]+$/.test(cause) && /^[A-Z0-9_/]+$/.test(cause);
}

const CHAIN_MAX = 8;

/** Returns the certificates of the other side, starting with its own. */
export function chainOf(tls: TLSSocket): readonly X509Certificate[] {
  const chain: X509Certificate[] = [];
  let one = tls.getPeerCertificate(true);
  while (one?.raw !== undefined && chain.length < CHAIN_MAX) {
    chain.push(new X509Certificate(one.raw));
    if (one.issuerCertificate === one) break;
    one = one.issuerCertificate;
  }
  return chain;
}

/**
 * Accepts TLS as the server on `raw`, which must be paused and start with a TLS record. Calls exactly one of the
 * callbacks, once. The connection is closed before `onFailed` is called. The context requires at least TLS 1.2, and
 * renegotiation is disabled. `onFailed` also receives the client's certificate if the fence refused it.
 */
export function serveTls(
  raw: Socket,
  terms: TlsTerms,
  onSecure: (tls: TLSSocket) => void,
  onFailed: (cause: TlsCause, refused?: X509Certificate) => void,
): TLSSocket {
  const { clientAuth } = terms;
  const tls = strictTls(raw, (ciphertext) => {
    const server = new TLSSocket(ciphertext as unknown as Socket, {
      isServer: true,
      secureContext: terms.context(),
      requestCert: clientAuth,
      rejectUnauthorized: clientAuth,
    });
    holdTickets(server, ciphertext);
    return server;
  });
  tls.disableRenegotiation();
  let settled = false;
  const fail = (cause: TlsCause, refused?: X509Certificate): void => {
    if (settled) return;
    settled = true;
    tls.resetAndDestroy();
    onFailed(cause, refused);
  };
  // Node.js emits TLS errors as 'error' only for sockets that a Node.js TLS server accepted. For other sockets it emits
  // '_tlsError'.
  tls.on('_tlsError', (error: Error) => tls.destroy(error));
  tls.on('error', (error) => fail(causeOf(error)));
  tls.on('close', () => fail(CLOSED));
  tls.on('secure', () => {
    const refused = clientAuth ? refusalOf(tls) : undefined;
    if (refused !== undefined) fail(refused, chainOf(tls)[0]);
    else if (!settled) {
      settled = true;
      onSecure(tls);
    }
  });
  return tls;
}

/**
 * Delays a TLS 1.3 server's session tickets until its next write or its close. If the client has already closed, the
 * tickets would trigger a reset, and data that the server has not read yet would be lost. With TLS 1.2 nothing may be
 * delayed, because the server sends the last handshake message and the client waits for it.
 */
function holdTickets(tls: TLSSocket, ciphertext: Ciphertext): void {
  const write = tls._write.bind(tls);
  const final = tls._final.bind(tls);
  tls.once('secure', () => {
    if (tls.getProtocol() === 'TLSv1.3') ciphertext.hold();
  });
  tls._write = (chunk, encoding, done) => {
    ciphertext.release();
    write(chunk, encoding, done);
  };
  tls._final = (done) => {
    ciphertext.release();
    final(done);
  };
}

/**
 * Returns why the client's certificate is refused, or undefined if it is accepted. This socket was not accepted by a
 * Node.js TLS server, so only an internal Node.js function provides the verification result. If a future Node.js
 * removes that function, the fence refuses every certificate.
 */
function refusalOf(tls: TLSSocket): TlsCause | undefined {
  if (tls.getPeerX509Certificate() === undefined) return NO_CLIENT_CERTIFICATE;
  const { _handle: handle } = tls as unknown as { _handle?: { verifyError?(): Error | null | undefined } };
  if (typeof handle?.verifyError !== 'function') return 'unverifiable';
  const error = handle.verifyError();
  return error ? causeOf(error) : undefined;
}

/** The fence's requirements for a server that it dials. */
export interface ServerCheck {
  /** Sent as SNI, unless it is an address or empty. */
  readonly sni: string;
  /** The name or address that the certificate must contain. If undefined, any is accepted. */
  readonly name: string | undefined;
  readonly protocol?: string | undefined;
}

/**
 * Opens TLS as a client over `raw`, which may still be connecting. The socket emits 'connect' once the server's
 * certificate is accepted, and queues writes until then. It emits 'error' on any failure.
 */
export function dialTls(raw: Socket, terms: TlsTerms, { sni, name, protocol }: ServerCheck): TLSSocket {
  const tls = strictTls(raw, (ciphertext) =>
    connect({
      socket: ciphertext,
      secureContext: terms.context(),
      servername: isIP(sni) === 0 ? sni : '',
      ...(protocol !== undefined && { ALPNProtocols: [protocol] }),
      rejectUnauthorized: terms.verifyServer !== 'none',
      checkServerIdentity: (_host, certificate) => (name === undefined ? undefined : checkName(name, certificate)),
    }),
  );
  tls.once('secureConnect', () => tls.emit('connect'));
  return tls;
}

/** Checks only the subject alternative names, as Go does. Node.js would also accept a common name. */
export function checkName(name: string, certificate: PeerCertificate): Error | undefined {
  if (certificate.subjectaltname !== undefined) return checkServerIdentity(name, certificate);
  return Object.assign(new Error('the certificate has no subject alternative names'), {
    code: 'ERR_TLS_CERT_ALTNAME_INVALID',
  });
}

/**
 * The most bytes that a TLS server buffers while it delays its session tickets (`holdTickets`). It is enough for two
 * tickets that each contain the client's certificate chain. If the limit is exceeded, for example because of key
 * updates, all buffered bytes are written immediately.
 */
const HELD_MAX_BYTES = 32 * 1024;

/**
 * Carries the ciphertext between a TCP connection and its TLS socket. This stream never signals an end to the TLS
 * socket. Instead it calls `onOver` when the connection has ended and the TLS socket has read all received bytes.
 */
class Ciphertext extends Duplex {
  readonly #raw: Socket;
  readonly #onOver: (why: Error | undefined) => void;
  #receivedBytes = 0;
  #readBytes = 0;
  /** The writes that are delayed until `release`. Undefined if writes are not being delayed. */
  #held: Buffer[] | undefined;
  #heldBytes = 0;
  /** Set once the connection has ended, with or without an error. */
  #over: { readonly why: Error | undefined } | undefined;

  constructor(raw: Socket, onOver: (why: Error | undefined) => void) {
    super({ allowHalfOpen: true });
    this.#raw = raw;
    this.#onOver = onOver;
    raw.on('data', (chunk: Buffer) => {
      this.#receivedBytes += chunk.length;
      if (!this.push(chunk)) raw.pause();
    });
    raw.on('end', () => this.#end(undefined));
    raw.on('error', (error) => this.#end(error));
    raw.on('close', () => this.#end(new Error('the connection was closed')));
  }

  /**
   * Starts counting the bytes that the TLS socket has read. Call this after the TLS socket has added its own 'data'
   * listener, so that a chunk is counted only once the TLS socket has handled it.
   */
  watch(): void {
    this.on('data', (chunk: Buffer) => {
      this.#readBytes += chunk.length;
      this.#checkOver();
    });
  }

  /** Delays all further writes until `release`. */
  hold(): void {
    this.#held = [];
  }

  /** Sends the delayed writes, and stops delaying. */
  release(): void {
    const held = this.#held ?? [];
    this.#held = undefined;
    for (const chunk of held) this.#raw.write(chunk);
  }

  override _read(): void {
    this.#raw.resume();
  }

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    if (this.#held !== undefined) {
      this.#held.push(chunk);
      this.#heldBytes += chunk.length;
      if (this.#heldBytes > HELD_MAX_BYTES) this.release();
      done();
      return;
    }
    // Ignore a write error here. The connection's 'error' event reports it, after the data that can still be read.
    this.#raw.write(chunk, () => done());
  }

  override _final(done: () => void): void {
    this.#raw.end(() => done());
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#raw.destroy();
    done(error);
  }

  #end(why: Error | undefined): void {
    // Keep the first reason why the connection ended, with one exception. An error replaces an earlier FIN, because an
    // error means that nothing more can be written.
    if (this.#over !== undefined && (this.#over.why !== undefined || why === undefined)) return;
    this.#over = { why };
    this.#checkOver();
  }

  #checkOver(): void {
    if (this.#over !== undefined && this.#readBytes === this.#receivedBytes) this.#onOver(this.#over.why);
  }
}
