/**
 * TLS sockets, as server and as client, that differ from node's in three ways.
 *
 * They end only on close_notify; any other end is an 'error'. node takes a bare FIN under TLS for an orderly end, although an attacker can
 * forge it. Go's crypto/tls reports it as unexpected (conn.go `Read`), but dskit would deliver a message that was cut off there. So the
 * ciphertext passes through a stream that hides the connection's end from node (Ciphertext). What follows a close_notify does not matter:
 * Go's diallers close without reading the server's session tickets, which Linux turns into a reset.
 *
 * A server of TLS 1.3 holds its session tickets back until it has something else to write. Tickets would reset a connection whose dialler
 * has closed already; then the next write fails, and node discards what had arrived and was not read yet.
 *
 * Each write has TLS records of its own: Alertmanager loses what shares a record with the end of a frame.
 */
import { isIP, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { checkServerIdentity, connect, type PeerCertificate, type SecureContext, TLSSocket } from 'node:tls';
import { reset } from '../tcp/socket.ts';

/** What is verified of a server's certificate: chain and name, the chain alone, or nothing. */
export type VerifyServer = 'name' | 'chain' | 'none';

/** The fence's certificates, and what it demands of others. */
export interface TlsTerms {
  /** The fence's certificate and key, and the CA. Called for every connection, because the files may have changed. */
  context(): SecureContext;
  /** Whether diallers must show a certificate that the CA vouches for. */
  readonly clientAuth: boolean;
  readonly verifyServer: VerifyServer;
  /** The name in every member's certificate; empty: the name that the dialler asked for, or the address. */
  readonly serverName: string;
}

/** Gives the TLS socket that `make` makes over `raw` the properties above. */
function strictTls(raw: Socket, make: (ciphertext: Ciphertext) => TLSSocket): TLSSocket {
  let hasCloseNotify = false;
  const ciphertext = new Ciphertext(raw, (why) => {
    if (!hasCloseNotify) tls.destroy(why ?? new Error('the connection ended without close_notify'));
    else if (why !== undefined) afterEnd(tls, () => tls.destroy());
  });
  const tls = make(ciphertext);
  ciphertext.watch();
  const push = tls.push.bind(tls);
  tls.push = (chunk: unknown, encoding?: BufferEncoding): boolean => {
    hasCloseNotify ||= chunk === null;
    return push(chunk, encoding);
  };
  // relay.ts asks for this: such a socket ends only as its writer wanted.
  Object.defineProperty(tls, 'endIsFin', { value: true });
  // node can reset only connections without TLS.
  tls.resetAndDestroy = () => {
    reset(raw);
    return tls.destroy();
  };
  // With `_writev` node would join writes that wait.
  Object.defineProperty(tls, '_writev', { value: null });
  return tls;
}

/** Calls `act` once the reader has seen the end and could react. */
function afterEnd(tls: TLSSocket, act: () => void): void {
  if (tls.readableEnded) act();
  else tls.once('end', () => process.nextTick(act));
}

/** Why a handshake failed: an error code of node or OpenSSL, or a few words of the fence's own. Safe to log. */
export type TlsCause = string;

/** The error's code. Its message may repeat what an untrusted peer sent. */
export function causeOf(error: unknown): TlsCause {
  const { code = '' } = error as NodeJS.ErrnoException;
  return /^[A-Z0-9_]{1,80}$/.test(code) ? code : CLOSED;
}

const CLOSED = 'connection closed';

/**
 * Accepts TLS as the server on `raw`, which is paused and begins with a TLS record. Calls one of the callbacks, once; `onFailed` when the
 * connection is closed. The context demands at least TLS 1.2; there is no renegotiation.
 */
export function serveTls(
  raw: Socket,
  terms: TlsTerms,
  onSecure: (tls: TLSSocket) => void,
  onFailed: (cause: TlsCause) => void,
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
  const fail = (cause: TlsCause): void => {
    if (settled) return;
    settled = true;
    tls.resetAndDestroy();
    onFailed(cause);
  };
  // node emits TLS errors as 'error' only for sockets that its own server accepted, and otherwise as this event.
  tls.on('_tlsError', (error: Error) => tls.destroy(error));
  tls.on('error', (error) => fail(causeOf(error)));
  tls.on('close', () => fail(CLOSED));
  tls.on('secure', () => {
    const refused = clientAuth ? refusalOf(tls) : undefined;
    if (refused !== undefined) fail(refused);
    else if (!settled) {
      settled = true;
      onSecure(tls);
    }
  });
  return tls;
}

/**
 * Holds back the session tickets of TLS 1.3. Under TLS 1.2 the server ends the handshake, and the dialler waits for
 * that.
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
 * Why the dialler's certificate is refused; undefined: it is accepted. Only an internal function of node tells this for
 * a socket that node's own server did not accept. Should it be missing one day, every certificate is refused.
 */
function refusalOf(tls: TLSSocket): TlsCause | undefined {
  if (tls.getPeerX509Certificate() === undefined) return 'no client certificate';
  const { _handle: handle } = tls as unknown as { _handle?: { verifyError?(): Error | null | undefined } };
  if (typeof handle?.verifyError !== 'function') return 'unverifiable';
  const error = handle.verifyError();
  return error ? causeOf(error) : undefined;
}

/** What the fence demands of a server that it dials. */
export interface ServerCheck {
  /** Sent as SNI, unless it is an address or empty. */
  readonly sni: string;
  /** The name or address that must be in the certificate; undefined: any may. */
  readonly name: string | undefined;
}

/**
 * Opens TLS as a client over `raw`, which may still be connecting. The socket emits 'connect' once the server's
 * certificate is accepted; until then written bytes wait. It emits 'error' when anything fails.
 */
export function dialTls(raw: Socket, terms: TlsTerms, { sni, name }: ServerCheck): TLSSocket {
  const tls = strictTls(raw, (ciphertext) =>
    connect({
      socket: ciphertext,
      secureContext: terms.context(),
      servername: isIP(sni) === 0 ? sni : '',
      rejectUnauthorized: terms.verifyServer !== 'none',
      checkServerIdentity: (_host, certificate) => (name === undefined ? undefined : checkName(name, certificate)),
    }),
  );
  tls.once('secureConnect', () => tls.emit('connect'));
  return tls;
}

/** Checks the subject's alternative names alone, as Go does; node would also accept a common name. */
function checkName(name: string, certificate: PeerCertificate): Error | undefined {
  if (certificate.subjectaltname !== undefined) return checkServerIdentity(name, certificate);
  return Object.assign(new Error('the certificate has no alternative names'), { code: 'ERR_TLS_CERT_ALTNAME_INVALID' });
}

/**
 * Room for two session tickets with the dialler's certificate chain in each. Beyond it (key updates) everything is
 * written at once.
 */
const HELD_MAX_BYTES = 32 * 1024;

/**
 * The ciphertext of one connection, between it and the TLS socket. It never ends for its reader: `onOver` is called
 * when the connection has ended and all that arrived was read.
 */
class Ciphertext extends Duplex {
  readonly #raw: Socket;
  readonly #onOver: (why: Error | undefined) => void;
  #receivedBytes = 0;
  #readBytes = 0;
  /** What is held back until `release`; undefined: nothing is. */
  #held: Buffer[] | undefined;
  #heldBytes = 0;
  /** The connection has ended, with an error or without. */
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

  /** To be called once the reader listens to 'data': this listener counts what the reader has handled before. */
  watch(): void {
    this.on('data', (chunk: Buffer) => {
      this.#readBytes += chunk.length;
      this.#checkOver();
    });
  }

  /** Holds back what is written from now on. */
  hold(): void {
    this.#held = [];
  }

  /** Writes what was held back, and no longer holds anything back. */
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
    // The connection's 'error' reports a failed write, after what can still be read.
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
    // An error counts even after a FIN: nothing can be written any more.
    if (this.#over !== undefined && (this.#over.why !== undefined || why === undefined)) return;
    this.#over = { why };
    this.#checkOver();
  }

  #checkOver(): void {
    if (this.#over !== undefined && this.#readBytes === this.#receivedBytes) this.#onOver(this.#over.why);
  }
}
