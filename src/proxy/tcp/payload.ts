/**
 * Handles the payload of one exchange (exchange.ts), which is the part after the cluster label. Before the bytes are
 * forwarded, this module chooses the scans that the fence's settings require, and decides how to re-encrypt an
 * encrypted message. After the bytes are forwarded, it passes them to inspection. At `observe` it also runs the exploit
 * scan (the shield), only to count what a later stage would reject.
 */

import type { FrameSource } from '../../core/gossip/gossip.ts';
import { createStreamInterest } from '../../core/gossip/read-gossip.ts';
import { appSealForm, wireSealForm } from '../../core/policy/decide.ts';
import { type OpenedSeal, type SealForm, sealStream } from '../../core/protocol/encryption.ts';
import { DSKIT_DIGEST_BYTES } from '../../core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { NOT_GOSSIP_HEAD_BYTES } from '../../core/protocol/not-gossip.ts';
import type { StreamHeader } from '../../core/protocol/stream-header.ts';
import { feed, join, type Work } from '../../core/protocol/work.ts';
import { keyOfRing, noteDialOfApp, noteSealOfMember, noteStreamOfApp } from '../app.ts';
import type { AcceptedStream, PayloadAccess, StreamTap } from '../contract.ts';
import { type CachedPeer, headerToAdd, ownLabelOf, resealsForWire, sealLabelsOf } from '../judge.ts';
import { PacketPayload } from '../packets.ts';
import { keyForPeer, needsAppSeal, noteSealOfPeer } from '../peer-seals.ts';
import { WorkSequence } from '../work-queue.ts';
import { weightOf } from './budget.ts';
import { type BufferSettings, type Held, holding, releaseInTime } from './buffer.ts';
import type { ExchangeParts } from './exchange-parts.ts';
import type { ExchangeRecord } from './exchange-record.ts';
import { hasMessage } from './header.ts';
import { LateScan } from './late-scan.ts';
import { PacketScan } from './packet-scan.ts';
import { type FlowOf, passing } from './relay.ts';
import { createStreamScan, needsScan, type StreamRules, type StreamScan } from './scan.ts';

const NO_BYTES = new Uint8Array(0);
/**
 * The encryption version that memberlist writes at protocol version 2 and later. Every member can read this encryption
 * version (memberlist net.go `encryptionVersion`).
 */
const SEAL_VERSION = 1;

/**
 * The largest dskit packet that is buffered only for inspection. Members' packets are far smaller, even those with KV
 * store values.
 */
export const INSPECTED_PACKET_MAX_BYTES = 1024 * 1024;

export class StreamPayload {
  readonly #parts: ExchangeParts;
  readonly #stream: AcceptedStream;
  readonly #peer: CachedPeer;
  readonly #record: ExchangeRecord;
  readonly #held: Held[] = [];
  /** How the client encrypted its request. The client can read a response that is encrypted in the same way. */
  #requestSeal: OpenedSeal | undefined;
  /**
   * Whether the response is already being buffered and scanned. If the stage is lowered to `observe` during that scan,
   * a second scan must not start. The budget for buffered bytes is limited, and the second scan would use bytes that
   * the first scan needs.
   */
  #holdsAnswer = false;
  #requestWatch: StreamObserver | undefined;
  #openAnswerWatch: (() => StreamObserver | undefined) | undefined;
  #answerWatch: StreamObserver | undefined;

  constructor(parts: ExchangeParts, stream: AcceptedStream, peer: CachedPeer, record: ExchangeRecord) {
    this.#parts = parts;
    this.#stream = stream;
    this.#peer = peer;
    this.#record = record;
  }

  /** Whether the stage is `observe`, where nothing is modified, buffered or aborted. */
  observes(): boolean {
    return this.#parts.context.snapshot().settings.stage === 'observe';
  }

  /**
   * Returns the scan that the request must pass before it is forwarded, or undefined if no rule needs one. `head` is
   * the part of the request that has been read.
   */
  scanRequest(header: StreamHeader, head: Uint8Array): StreamScan | undefined {
    if (!hasMessage(header) || this.observes()) return undefined;
    if (header.kind === 'stream') {
      const rules = this.#rulesOf(header, false, true);
      return needsScan(rules, header.messageType) ? createStreamScan(rules) : undefined;
    }
    if (!this.#scansPackets() && !this.#record.checksMember()) return undefined;
    const receivedLabel = head.subarray(header.labelAt, header.bodyAt);
    const payload = (body: Uint8Array) => this.#packetInside(header, body);
    const labelHeader = headerToAdd(this.#parts.context, this.#stream.direction, this.#parts.labelHeader);
    const mayCheckBroadcasts = this.#stream.direction === 'outbound';
    return new PacketScan({ receivedLabel, labelHeader, md5: this.#parts.md5, mayCheckBroadcasts, payload });
  }

  /**
   * Returns a factory for the flow that relays the response, and that scans the response first if a rule needs it.
   * `cut` resets the connections to both the client and the server.
   */
  answerFlow(header: StreamHeader, cut: () => void): FlowOf {
    const scan = this.#scanAnswer(header);
    if (scan === undefined) return passing;
    this.#holdsAnswer = true;
    return (sink) => {
      const release = (forward: (bytes: readonly Uint8Array[]) => void): void => {
        const exploit = this.observes() ? undefined : scan.exploit();
        const onReleased = (out: readonly Uint8Array[] | undefined) => (out === undefined ? cut() : forward(out));
        if (exploit !== undefined) sink.cut(exploit);
        else this.whenReleased(this.#releaseAnswer(scan), onReleased, () => sink.cut('hold_timeout'));
      };
      return holding(this.holdSettings(scan), (held) => this.keep(held), release)(sink);
    };
  }

  holdSettings(scan: StreamScan): BufferSettings {
    const { budgets, settings, timers } = this.#parts;
    return { scan, budgets, timers, limits: settings.limits, peer: this.#stream.peer.address };
  }

  /** Does the work of a release. `onDone` may be called at once, and is never called after the exchange has ended. */
  whenReleased<Result>(work: Work<Result>, onDone: (result: Result) => void, onTimeout: () => void): void {
    const { timers, settings } = this.#parts;
    const releasing = releaseInTime({ timers, limits: settings.limits }, work, onDone, onTimeout);
    if (releasing !== undefined) this.keep(releasing);
  }

  /** Returns the bytes to send in place of a buffered request, or undefined if quarantine removed all of it. */
  releaseRequest(scan: StreamScan, labelled: boolean): Work<readonly Uint8Array[] | undefined> {
    this.#requestSeal = scan.opened();
    const { context } = this.#parts;
    const toApp = this.#stream.direction === 'inbound';
    const form = toApp ? appSealForm(context.snapshot().settings, labelled) : wireSealForm(labelled);
    return this.#release(scan, toApp, labelled, toApp || this.#reseals() ? form : undefined);
  }

  /**
   * Returns a function that encrypts the fence's error response to a rejected stream, so that the client can read the
   * response. Undefined if the request was not encrypted, or if the fence has no keys.
   *
   * If the fence decrypted the request, the function encrypts the response in the same way as the request. But if the
   * fence rejects a stream because of its cluster label, it never decrypts the request. In that case the function uses
   * the ring's current key, and the AES-GCM associated data that matches the stream's label.
   */
  sealerOf(header: StreamHeader, scan: StreamScan | undefined): ((answer: Uint8Array) => Uint8Array) | undefined {
    const { payload, snapshot } = this.#parts.context;
    const label = ownLabelOf(this.#parts.context, this.#stream.direction);
    const opened = scan?.opened();
    if (opened !== undefined) {
      const { keyring, version, key, form } = opened;
      return (answer) => sealStream(keyring, answer, form === 'label' ? label : NO_BYTES, version, key);
    }
    const keyring = payload.keyring();
    if (keyring === undefined || header.messageType !== MESSAGE_TYPE.encrypt) return undefined;
    const ours = () => (appSealForm(snapshot().settings, header.label.length > 0) === 'label' ? label : NO_BYTES);
    const aad = this.#stream.direction === 'outbound' ? ours() : header.label;
    return (answer) => sealStream(keyring, answer, aad, SEAL_VERSION, keyOfRing(keyring));
  }

  /** Registers `held` to be closed when the exchange ends. */
  keep(held: Held): void {
    this.#held.push(held);
  }

  firstWritten(): void {
    this.#held[0]?.written();
  }

  /** Starts inspecting a stream that the fence forwards. `seen` contains the bytes read so far after the label. */
  watchPassing(header: StreamHeader, seen: readonly Uint8Array[]): void {
    if (!hasMessage(header)) {
      if (this.observes()) inspectHead(this.#parts.context.payload, this.#record.source(header, false, false), seen[0]);
      return;
    }
    if (this.#stream.direction === 'outbound') noteDialOfApp(this.#parts.context, header.kind, seen[0]);
    this.#requestWatch = this.#watch(header, false, false);
    // Create this lazily, because many streams have no response.
    this.#openAnswerWatch = () => this.#watch(header, false, true);
    for (const bytes of seen) this.#requestWatch?.push(bytes);
  }

  /** Like `watchPassing`, for a request that was buffered, and may be large. */
  *watchHeld(header: StreamHeader, seen: readonly Uint8Array[]): Work {
    this.watchPassing(header, seen.slice(0, 1));
    yield* feed(seen.slice(1), (piece) => this.sawRequest(piece));
  }

  /**
   * Submits a dskit packet for inspection, after the fence has buffered all of it and let it through. `body` is the
   * part after the packet's label.
   */
  passed(header: StreamHeader, body: Uint8Array): void {
    const { payload } = this.#parts.context;
    if (this.#stream.direction === 'outbound') noteDialOfApp(this.#parts.context, header.kind, body);
    if (payload.room(false, body.length))
      payload.packet(this.#record.source(header, false, false), body, 0, body.length);
  }

  /**
   * Starts inspecting a rejected stream. `seen` contains the bytes read so far after the label. The caller pushes the
   * rest to the returned observer.
   */
  watchRejected(header: StreamHeader, seen: readonly Uint8Array[]): StreamObserver | undefined {
    if (!hasMessage(header)) {
      inspectHead(this.#parts.context.payload, this.#record.source(header, true, false), seen[0]);
      return undefined;
    }
    const watch = this.#watch(header, true, false);
    for (const bytes of seen) watch?.push(bytes);
    return watch;
  }

  sawRequest(chunk: Uint8Array): void {
    this.#requestWatch?.push(chunk);
  }

  sawAnswer(chunk: Uint8Array): void {
    if (this.#openAnswerWatch !== undefined) {
      if (this.#stream.direction === 'inbound') noteStreamOfApp(this.#parts.context, chunk);
      this.#answerWatch = this.#openAnswerWatch();
      this.#openAnswerWatch = undefined;
    }
    this.#answerWatch?.push(chunk);
  }

  /** Whether inspection or the exploit scan needs more bytes in this direction. */
  isWatching(direction: 'request' | 'answer'): boolean {
    return (direction === 'request' ? this.#requestWatch : this.#answerWatch)?.wantsMore() === true;
  }

  requestEnded(): void {
    this.#requestWatch?.end(true);
  }

  answerEnded(): void {
    this.#answerWatch?.end(true);
  }

  /** Releases everything at the end of the exchange. */
  close(): void {
    for (const held of this.#held) held.close();
    this.#requestWatch?.end(false);
    this.#answerWatch?.end(false);
  }

  /** Whether any rule needs to scan dskit packets. */
  #scansPackets(): boolean {
    const { payload, snapshot } = this.#parts.context;
    const toApp = this.#stream.direction === 'inbound';
    if ((toApp && snapshot().settings.shield) || payload.quarantine() !== undefined) return true;
    return (toApp || resealsForWire(this.#parts.context)) && payload.keyring() !== undefined;
  }

  /** Wraps a dskit packet so that it can be processed like a datagram. `body` is the part after its label. */
  #packetInside({ transport }: StreamHeader, body: Uint8Array): PacketPayload {
    const { direction } = this.#stream;
    const payload = new PacketPayload(this.#parts.context, { direction, transport });
    payload.take(body, 0, body.length, this.#peer);
    return payload;
  }

  /**
   * Returns the current rules for scanning the request, or the response if `answer` is set. `changes` is false at
   * `observe`, where the scan only counts exploits and never modifies the message.
   */
  #rulesOf(header: StreamHeader, answer: boolean, changes: boolean): StreamRules {
    const { context, settings } = this.#parts;
    const { payload } = context;
    const toApp = (this.#stream.direction === 'inbound') !== answer;
    const { shield, shieldLimits = settings.limits } = context.snapshot().settings;
    const shields = toApp && shield;
    const quarantine = changes ? payload.quarantine() : undefined;
    const opens = toApp ? shields || changes : resealsForWire(context) || quarantine !== undefined;
    return {
      shield: shields,
      limits: shieldLimits,
      quarantine,
      keyring: opens ? payload.keyring() : undefined,
      ...sealLabelsOf(context, toApp, !toApp && needsAppSeal(context, this.#stream.peer.address)),
      source: this.#record.source(header, false, answer),
      releases: changes,
    };
  }

  #scanAnswer(header: StreamHeader): StreamScan | undefined {
    if (!hasMessage(header) || header.kind === 'packet' || this.observes()) return undefined;
    return createStreamScan(this.#rulesOf(header, true, true));
  }

  /**
   * Returns the bytes to send in place of a buffered response. They never start with a label header, because memberlist
   * responses have none, however they are encrypted.
   */
  #releaseAnswer(scan: StreamScan): Work<readonly Uint8Array[] | undefined> {
    const { context } = this.#parts;
    if (this.#stream.direction === 'outbound')
      return this.#release(scan, true, false, appSealForm(context.snapshot().settings, false));
    return this.#release(scan, false, false, this.#reseals() ? this.#requestSeal?.form : undefined);
  }

  #reseals(): boolean {
    const { context } = this.#parts;
    return context.payload.reseal() && !needsAppSeal(context, this.#stream.peer.address);
  }

  *#release(
    scan: StreamScan,
    toApp: boolean,
    labelled: boolean,
    form: SealForm | undefined,
  ): Work<readonly Uint8Array[] | undefined> {
    const { context } = this.#parts;
    const { direction, peer } = this.#stream;
    const opened = scan.opened();
    if (toApp) noteSealOfPeer(context, peer.address, opened);
    else noteSealOfMember(opened);
    // If the stage was lowered to `observe` while the message was buffered, forward it unchanged.
    if (this.observes()) return scan.taken();
    const { counters } = context;
    const key = toApp || opened === undefined ? undefined : keyForPeer(context, peer.address, opened);
    const outcome = scan.sealed();
    if (outcome !== undefined) counters.sealed(direction, 'stream', outcome);
    const { bytes, resealed, stripped, dropped } = yield* scan.release({ labelled, form, key });
    if (resealed) counters.resealed(direction, 'stream');
    if (stripped + dropped > 0) counters.quarantined(stripped, dropped);
    return bytes;
  }

  #watch(header: StreamHeader, rejected: boolean, answer: boolean): StreamObserver | undefined {
    const source = this.#record.source(header, rejected, answer);
    const counts = !rejected && this.observes();
    if (header.kind === 'packet') {
      const onPacket = (body: Uint8Array): Work => this.#onPacket(header, source, body, counts);
      return answer ? undefined : watchPacket(this.#parts, source, onPacket);
    }
    const tap = this.#parts.context.payload.stream(source);
    const late = counts && !this.#holdsAnswer ? this.#lateScan(header, answer) : undefined;
    return tap === undefined && late === undefined ? undefined : watchStream(source, tap, late);
  }

  *#onPacket(header: StreamHeader, source: FrameSource, body: Uint8Array, counts: boolean): Work {
    const { context } = this.#parts;
    context.payload.packet(source, body, 0, body.length);
    if (!counts || !context.snapshot().settings.shield) return;
    const exploit = yield* this.#packetInside(header, body).findExploitInSteps();
    if (exploit !== undefined) this.#record.judgeLate(exploit);
  }

  /** Creates the scan for a stream at `observe`, where exploits are counted but not rejected. */
  #lateScan(header: StreamHeader, answer: boolean): LateScan | undefined {
    const rules = this.#rulesOf(header, answer, false);
    if (!rules.shield) return undefined;
    const { announcedBytes } = this.#parts.settings.limits;
    return new LateScan(this.holdSettings(createStreamScan(rules)), announcedBytes, (reason) =>
      this.#record.judgeLate(reason),
    );
  }
}

/**
 * Passes a connection's first bytes to inspection. This is for connections that carry no readable gossip. Inspection
 * identifies the kind of traffic, and adds that kind to the record of the rejected connection.
 */
export function inspectHead(payload: PayloadAccess, source: FrameSource, head: Uint8Array = NO_BYTES): void {
  const tap = payload.stream(source);
  tap?.push(head.subarray(0, NOT_GOSSIP_HEAD_BYTES));
  tap?.end(false);
}

/** Reads one direction of a stream after its bytes have been forwarded. */
export interface StreamObserver {
  /** Receives the next bytes after the label. The caller must not modify them afterwards. */
  push(chunk: Uint8Array): void;
  /** Signals the end of the stream. `complete` is false if the stream was aborted. Further calls do nothing. */
  end(complete: boolean): void;
  wantsMore(): boolean;
}

/** Passes a stream's bytes to the exploit scan (`late`), and to inspection (`tap`) while it wants more. */
function watchStream(source: FrameSource, tap: StreamTap | undefined, late: LateScan | undefined): StreamObserver {
  const interest = createStreamInterest(source);
  let inspects = tap !== undefined;
  let ended = false;
  return {
    push(chunk) {
      if (inspects) inspects = tap?.push(chunk) === true && interest.push(chunk);
      late?.push(chunk);
    },
    wantsMore: () => inspects || late?.wantsMore() === true,
    end(complete) {
      if (ended) return;
      ended = true;
      tap?.end(complete);
      late?.end(complete);
    },
  };
}

/**
 * Buffers a dskit packet. Once the packet is complete, calls `onPacket` with the part after the label. If the budget
 * runs out first, `onPacket` is not called.
 */
function watchPacket(
  { budgets, timers }: ExchangeParts,
  { rejected, peer }: FrameSource,
  onPacket: (body: Uint8Array) => Work,
): StreamObserver {
  const budget = rejected ? budgets.watchedRejected : budgets.watched;
  const claim = budget.claim(peer.address, () => undefined);
  let chunks: Uint8Array[] | undefined = [];
  let bytes = 0;
  const stop = (): void => {
    chunks = undefined;
    claim.release();
  };
  return {
    push(chunk) {
      if (chunks === undefined) return;
      bytes += chunk.length;
      chunks.push(chunk);
      if (!claim.take(weightOf(chunk)) || bytes > INSPECTED_PACKET_MAX_BYTES) stop();
    },
    wantsMore: () => chunks !== undefined,
    end(complete) {
      if (chunks === undefined) return;
      const all = chunks;
      chunks = undefined;
      if (!complete || bytes < DSKIT_DIGEST_BYTES) stop();
      else new WorkSequence(timers).add(readPacket(all, onPacket), stop);
    },
  };
}

function* readPacket(chunks: readonly Uint8Array[], onPacket: (body: Uint8Array) => Work): Work {
  yield* onPacket((yield* join(chunks)).subarray(0, -DSKIT_DIGEST_BYTES));
}
