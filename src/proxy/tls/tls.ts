/**
 * Terminates TLS at the fence, so that the fence can read and enforce the cluster label inside. The fence accepts one
 * TLS connection from the client, and opens another to the destination (destination.ts). It does so for inbound and
 * outbound connections at every stage, because even `observe` must read the label to count it.
 *
 * If the fence's certificates do not match those of its app or of the peer, it forwards the TLS unread instead
 * (route.ts). The cluster label then precedes the TLS, and the peer's fence verifies and removes it.
 */
import type { X509Certificate } from 'node:crypto';
import type { Socket } from 'node:net';
import type { TrafficClass } from '../../core/policy/counters.ts';
import type { LimitedReason } from '../../core/policy/reason.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { encodeLabelHeader } from '../../core/protocol/label.ts';
import type { MalformedReason } from '../../core/protocol/reason.ts';
import type { AcceptedStream, Endpoint, FenceContext, StreamSettings } from '../contract.ts';
import { CachedPeer, judge, refuseUnread, refuseUnreadStream, unclearPeerOf } from '../judge.ts';
import { inspectHead } from '../tcp/payload.ts';
import { PROGRESS, type SlotProgress } from '../tcp/slots.ts';
import { reset } from '../tcp/socket.ts';
import type { Connection } from '../tcp/streams.ts';
import { TlsDestination } from './destination.ts';
import { CANNOT_TERMINATE, type ClientHello, type Opening, parseOpening } from './opening.ts';
import { addsOuterLabel, needsOuterLabel, routeOf, type TlsTermination } from './route.ts';
import { CLOSED, isTlsCause, serveTls, type TlsCause } from './tls-socket.ts';

/**
 * The idle time before TCP keep-alive probes, the same as in Go's dialer. When a peer dies, keep-alive is the only
 * mechanism that closes Alertmanager's packet connections to that peer.
 */
const KEEP_ALIVE_MS = 15_000;

/** How often a connection that was forwarded unread checks whether the stage has changed. */
export const STAGE_CHECK_MS = 2_000;

const NO_BYTES = Buffer.alloc(0);

export interface TlsConnectionParts {
  readonly context: FenceContext;
  readonly settings: StreamSettings;
  readonly terms: TlsTermination;
  /** Creates the handler for plaintext. If `socket` is a TLS socket, `stream.dial` opens TLS to the destination. */
  inner(socket: Socket, stream: AcceptedStream<Socket>): Connection;
  /** Creates the handler that forwards the connection's TLS unread. */
  unread(stream: AcceptedStream<Socket>): Connection;
}

export class TlsConnection implements Connection {
  readonly #parts: TlsConnectionParts;
  readonly #raw: Socket;
  readonly #stream: AcceptedStream<Socket>;
  #destination: TlsDestination | undefined;
  #inner: Connection | undefined;
  #done: (() => void) | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** Whether the fence itself aborted the handshake, in which case it is not reported as the other side's failure. */
  #isCut = false;

  /** `raw` must be paused, as Streams.accept requires. */
  constructor(parts: TlsConnectionParts, raw: Socket, stream: AcceptedStream<Socket>) {
    this.#parts = parts;
    this.#raw = raw;
    this.#stream = { ...stream, dial: (to) => stream.dial(to).setKeepAlive(true, KEEP_ALIVE_MS) };
  }

  start(onDone: () => void): void {
    this.#done = onDone;
    this.#raw.setKeepAlive(true, KEEP_ALIVE_MS);
    this.#raw.on('close', () => {
      clearTimeout(this.#timer);
      if (this.#inner === undefined) this.#finish();
    });
    this.#readOpening();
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
    this.#destination?.close();
    this.#done?.();
    this.#done = undefined;
  }

  #run(inner: Connection): void {
    this.#inner = inner;
    inner.start(() => this.#finish());
  }

  /** False while the stage is provisional. */
  #isObserving(): boolean {
    const { context } = this.#parts;
    return context.snapshot().settings.stage === 'observe' && !context.starting();
  }

  #readOpening(): void {
    const raw = this.#raw;
    const chunks: Buffer[] = [];
    let bytes = 0;
    let needBytes = 1;
    const stop = (): void => {
      clearTimeout(this.#timer);
      raw.pause().off('data', onData).off('end', onEnd);
    };
    const giveUp = (cause: TlsCause): void => {
      stop();
      // A connection that never sends a byte is only checking that the port is open. It does not count as rejected.
      if (bytes === 0) raw.destroy();
      else {
        this.#acceptFailed(cause);
        reset(raw);
      }
    };
    const onEnd = (): void => giveUp(CLOSED);
    const onData = (chunk: Buffer): void => {
      chunks.push(chunk);
      bytes += chunk.length;
      if (bytes < needBytes) return;
      const head = Buffer.concat(chunks);
      const opening = parseOpening(head);
      if (typeof opening === 'number') needBytes = opening;
      else {
        stop();
        raw.unshift(head.subarray(opening.kind === 'labelled' ? opening.tlsAt : 0));
        // Dialling can throw if the process is out of file descriptors.
        this.#route(opening, head).catch(() => this.cut());
      }
    };
    this.#timer = setTimeout(() => giveUp('timed out'), this.#parts.settings.limits.headerTimeoutMs);
    raw.on('data', onData).once('end', onEnd).resume();
  }

  async #route(opening: Opening, head: Buffer): Promise<void> {
    const { context, terms } = this.#parts;
    const { direction, peer } = this.#stream;
    if (opening.kind === 'labelled' && direction === 'inbound') {
      if (Buffer.compare(opening.label, context.label) === 0) terms.peers.noteLabelledTls(peer.address, context.now());
      this.#runUnread({ ...this.#stream, outerLabel: opening.label });
      return;
    }
    await terms.mirror.refresh(peer.address);
    if (this.#raw.destroyed) return;
    if (opening.kind === 'hello') await this.#routeHello(opening);
    else if (this.#isObserving() || terms.mirror.hasPlaintextApp())
      this.#run(this.#parts.inner(this.#raw, this.#stream));
    else this.#rejectPlaintext(head);
  }

  #waitForStage(): Promise<void> {
    const peer = unclearPeerOf(this.#stream.peer, this.#stream.direction, true);
    return new Promise((resolve) => {
      if (!this.#parts.context.pendingFrames.wait(peer, 0, resolve)) resolve();
    });
  }

  async #routeHello(hello: ClientHello): Promise<void> {
    const { context, terms, settings } = this.#parts;
    const { direction, peer } = this.#stream;
    const { address } = peer;
    const nowMs = context.now();
    const isObserving = this.#isObserving();
    // dskit never asks for a client certificate (kv/memberlist/tcp_transport.go), so neither may `observe`.
    const clientAuth = terms.clientAuth && !(isObserving && settings.transport === 'dskit');
    const view = new CachedPeer(address, peer.port).view(context, nowMs);
    const policy = context.snapshot().settings;
    let route = routeOf(terms, { direction, address, view, hello, policy, isObserving, clientAuth, nowMs });
    if (route === 'decline' && terms.mirror.canTerminate(isObserving)) terms.peers.noteUnknownClient(address, nowMs);
    const destination = new TlsDestination(this.#parts, this.#stream, hello.serverName, (to) =>
      this.#reject('tls_handshake_failed', to),
    );
    this.#destination = destination;
    if (route === 'dial-first' && !(await destination.dialFirst(this.#nameToPresent(hello)))) {
      destination.close();
      route = hello.fenceIssuer === undefined ? 'unread' : 'decline';
    }
    // The stage decides whether unread TLS needs the cluster label.
    if (route === 'unread' && context.starting()) await this.#waitForStage();
    if (this.#raw.destroyed) return;
    if (route === 'unread') this.#forwardUnread();
    else if (route === 'decline') this.#raw.resume().end(CANNOT_TERMINATE, () => this.#raw.destroy());
    else this.#terminate(hello, destination, clientAuth);
  }

  /** At `observe`, returns the name that the client may look for in the fence's certificate. */
  #nameToPresent({ serverName }: ClientHello): string | undefined {
    if (!this.#isObserving()) return undefined;
    const { direction, peer } = this.#stream;
    return serverName || (direction === 'outbound' ? peer.address : this.#raw.localAddress?.replace(/^::ffff:/, ''));
  }

  #forwardUnread(): void {
    const { context, terms } = this.#parts;
    const policy = context.snapshot().settings;
    const stream = this.#stream;
    if (stream.direction === 'inbound') {
      this.#runUnread({ ...stream, outerLabel: needsOuterLabel(policy) ? NO_BYTES : undefined });
      return;
    }
    const dial = (to?: Endpoint): Socket => {
      const raw = stream.dial(to);
      const peerSendsOuterLabel = terms.peers.sendsLabelledTls((to ?? stream.peer).address, context.now());
      if (addsOuterLabel(policy, peerSendsOuterLabel)) raw.write(encodeLabelHeader(context.label));
      return raw;
    };
    this.#runUnread({ ...stream, dial });
  }

  /** Alertmanager never closes a connection, so one that an earlier stage allowed would otherwise stay unfiltered. */
  #runUnread(stream: AcceptedStream<Socket>): void {
    const { context } = this.#parts;
    const allowedAt = context.snapshot().settings.stage;
    this.#timer = setInterval(() => {
      const { stage } = context.snapshot().settings;
      if (stage !== allowedAt && stage !== 'observe') this.cut();
    }, STAGE_CHECK_MS);
    this.#run(this.#parts.unread(stream));
  }

  #terminate(hello: ClientHello, destination: TlsDestination, clientAuth: boolean): void {
    const { terms, settings } = this.#parts;
    const raw = this.#raw;
    let late = false;
    this.#timer = setTimeout(() => {
      late = true;
      reset(raw);
    }, settings.limits.headerTimeoutMs);
    serveTls(
      raw,
      { ...terms, clientAuth },
      (tls) => {
        clearTimeout(this.#timer);
        if (this.#stream.direction === 'outbound') terms.mirror.noteHandshake('outbound', undefined);
        this.#run(this.#parts.inner(tls, { ...this.#stream, dial: (to) => destination.dial(to) }));
      },
      (cause, refused) => {
        // A fence closes the connection if it cannot verify our certificate, and then dials again without terminating.
        const isRedialling = hello.fenceIssuer !== undefined && cause === CLOSED && !late;
        if (!isRedialling) this.#acceptFailed(late ? 'timed out' : cause, refused);
      },
    );
  }

  /** Reports that the client could not complete a TLS handshake with the fence. */
  #acceptFailed(cause: TlsCause, refused?: X509Certificate): void {
    if (this.#isCut) return;
    const { context, terms } = this.#parts;
    const { direction, peer } = this.#stream;
    if (direction === 'outbound' && isTlsCause(cause)) terms.mirror.noteHandshake(direction, cause);
    if (direction === 'inbound' && this.#mayBeMember(cause, refused))
      terms.peers.noteUnknownClient(peer.address, context.now());
    this.#reject('tls_handshake_failed', peer);
    const side = direction === 'outbound' ? 'the app' : `the peer ${formatEndpoint(peer)}`;
    context.onFault({
      code: `tls_handshake_failed_${direction}`,
      message: `${side} could not open a TLS connection to this fence: ${cause}`,
    });
  }

  /**
   * Whether to leave a refused client's next connections to the app. A certificate that is newer than the fence's may
   * be from a CA that has not reached the fence yet. An older one may be from a CA that was replaced.
   */
  #mayBeMember(cause: TlsCause, refused: X509Certificate | undefined): boolean {
    if (this.#isObserving()) return isTlsCause(cause);
    const own = this.#parts.terms.mirror.inUse().certificate;
    return refused !== undefined && Date.parse(refused.validFrom) > Date.parse(own.validFrom);
  }

  /** Counts a failed TLS handshake. */
  #reject(reason: LimitedReason, peer: Endpoint): void {
    const { direction } = this.#stream;
    const bytes = this.#raw.bytesRead;
    const frame = { direction, transport: 'tls', kind: 'stream', labelState: 'opaque', peer, bytes } as const;
    refuseUnread(this.#parts.context, frame, reason);
  }

  /** Resets a plaintext connection. The app expects TLS, so it could not read the plaintext. */
  #rejectPlaintext(head: Uint8Array): void {
    const { context } = this.#parts;
    const { direction, peer } = this.#stream;
    const state: MalformedReason = 'stream_unknown_type';
    const where: TrafficClass = { direction, transport: 'unknown', kind: 'stream' };
    judge(context, { ...where, state, peer, label: NO_BYTES, bytes: head.length, handshake: true });
    const source = { ...where, atMs: context.now(), peer, label: NO_BYTES, answer: false };
    inspectHead(context.payload, { ...source, labelState: 'malformed', rejected: true }, head);
    reset(this.#raw);
  }
}
