/** Plays one TCP exchange through the stream engine, and checks what must hold however it goes. */

import { deepStrictEqual, notStrictEqual, ok, strictEqual } from 'node:assert';
import { createHash } from 'node:crypto';
import { createAdmission } from '../../src/core/policy/admission.ts';
import { createStreamShield, exploitInPacket } from '../../src/core/policy/shield.ts';
import { STAGES } from '../../src/core/policy/stage.ts';
import {
  looksEncrypted,
  openSealedPacket,
  openSealedStream,
  sealPacket,
  sealStream,
} from '../../src/core/protocol/encryption.ts';
import { encodeLabelHeader } from '../../src/core/protocol/label.ts';
import { DSKIT_DIGEST_BYTES } from '../../src/core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../src/core/protocol/message-type.ts';
import { decodeStreamHeader, type StreamHeader, type TransportSetting } from '../../src/core/protocol/stream-header.ts';
import { finish } from '../../src/core/protocol/work.ts';
import { createAppHealth } from '../../src/proxy/app.ts';
import type { FenceContext, PathLimits } from '../../src/proxy/contract.ts';
import type { StreamBudgets } from '../../src/proxy/tcp/budget.ts';
import { Exchange } from '../../src/proxy/tcp/exchange.ts';
import { nodeMd5 } from '../../src/proxy/tcp/packet-scan.ts';
import type { StreamSocket } from '../../src/proxy/tcp/socket.ts';
import { createStreamsOf } from '../../src/proxy/tcp/streams.ts';
import { createTimerQueue } from '../../src/proxy/timers.ts';
import { dskitPacket } from '../commands/inspect/kit.ts';
import { FOREIGN, makeContext, OWN, PEER } from '../proxy/harness.ts';
import { LIMITS } from '../proxy/limits.ts';
import { ALERTMANAGER_STREAM } from '../proxy/messages.ts';
import { NO_PENDING_FRAMES } from '../proxy/no-pending-frames.ts';
import { assertSameBytes, chunksOf } from './checks.ts';
import { COMPRESSIONS, compressed, KEYRING, QUARANTINE } from './gossip.ts';
import { EventLoop, PlayedSocket } from './played-socket.ts';
import { type Chosen, NO_YES } from './target.ts';

/** The fence, and how its messages are wrapped. With the framing `raw` the bytes go as they are. */
export const SCENE_CHOICES = {
  stage: ['enforce', 'label', 'accept', 'observe'],
  direction: ['inbound', 'outbound'],
  framing: ['native', 'dskit stream', 'dskit packet', 'alertmanager', 'raw'],
  label: ['own', 'none', 'foreign'],
  compression: COMPRESSIONS,
  isSealed: NO_YES,
  appLabels: ['none', 'own'],
  hasShield: [true, false],
  hasQuarantine: NO_YES,
  isAdmitted: [true, false],
  /** Whether questions about the peer make the stream wait. */
  waits: NO_YES,
  isSlow: NO_YES,
  hasLowLimits: NO_YES,
  rejectStreams: ['explain', 'reset', 'silent'],
} as const;

export type Scene = Chosen<typeof SCENE_CHOICES>;

/**
 * `stall`: the side sends no more. `stop`: the fence stops. `refuse`: the dial fails. `step`: the stage changes, and the bytes go on.
 * `displace`: another connection asks for the only slot, and ends without a byte.
 */
export const INTERRUPTIONS = ['fin', 'reset', 'stall', 'stop', 'refuse', 'step', 'displace'] as const;

export interface Interruption {
  readonly kind: (typeof INTERRUPTIONS)[number];
  readonly side: 'request' | 'answer';
  /** After how many bytes of that side. */
  readonly at: number;
}

export interface Wire {
  readonly request: Uint8Array;
  readonly answer: Uint8Array;
}

/** What both ends and the operator see of an exchange. Messages are decrypted, because every encryption has its own nonce. */
export interface Outcome {
  readonly reasons: readonly string[];
  readonly request: string | undefined;
  readonly answer: string;
  readonly endings: readonly (string | undefined)[];
}

const NO_BYTES = new Uint8Array(0);
const LABELS = { own: OWN, none: NO_BYTES, foreign: FOREIGN } as const;
const USUAL_LIMITS: PathLimits = { ...LIMITS, streams: 1, userStateBytes: 1 << 20, decompressedBytes: 1 << 20 };
const LOW_LIMITS: PathLimits = {
  ...USUAL_LIMITS,
  holdBytes: 150,
  holdBytesTotal: 4_000,
  announcedBytes: 600,
  rejectDrainBytes: 99,
};

/** An exchange needs at most a time-out for each of its phases. */
const TIMEOUTS_MAX = 4;

/** Puts valid layers around a request and its answer. */
export function wireOf(scene: Scene, request: Uint8Array, answer: Uint8Array): Wire {
  const { framing, compression, isSealed } = scene;
  if (framing === 'raw') return { request, answer };
  const label = LABELS[scene.label];
  const wrap = (message: Uint8Array): Uint8Array => {
    const plain = compressed(message, compression);
    return isSealed ? (framing === 'dskit packet' ? sealPacket : sealStream)(KEYRING, plain, label, 1, 0) : plain;
  };
  const labelled = Buffer.concat([label.length > 0 ? encodeLabelHeader(label) : NO_BYTES, wrap(request)]);
  if (framing === 'dskit packet') return { request: dskitPacket('10.0.0.1:7946', labelled), answer: NO_BYTES };
  const prefix = { native: NO_BYTES, 'dskit stream': Uint8Array.of(2), alertmanager: ALERTMANAGER_STREAM }[framing];
  return { request: Buffer.concat([prefix, labelled]), answer: wrap(answer) };
}

function transportOf({ framing }: Scene): TransportSetting {
  return framing === 'alertmanager' ? framing : 'auto';
}

/** A fence whose sockets, clock and answers about peers are played. */
function createFence(scene: Scene) {
  const { stage, appLabels, hasShield, isSealed, hasQuarantine, waits, rejectStreams } = scene;
  const policy = { stage, sends: appLabels, takes: appLabels, wire: appLabels, shield: hasShield };
  const made = makeContext(policy, [
    { address: scene.isAdmitted ? '127.0.0.0' : '10.0.0.0', prefix: 8, family: 'ipv4' },
  ]);
  const admission = createAdmission({ ...made.rules().admission, asksMembers: waits });
  const loop = new EventLoop();
  const questions: (() => void)[] = [];
  let nowMs = 1_000_000;
  let openTaps = 0;
  const context: FenceContext = {
    ...made.context,
    now: () => nowMs,
    admission: () => admission,
    pendingFrames: { ...NO_PENDING_FRAMES, wait: (_peer, _bytes, again) => waits && questions.push(again) > 0 },
    payload: {
      keyring: () => (isSealed ? KEYRING : undefined),
      reseal: () => true,
      quarantine: () => (hasQuarantine ? QUARANTINE : undefined),
      room: () => true,
      packet: () => undefined,
      stream() {
        openTaps++;
        return { push: () => true, end: () => void openTaps-- };
      },
    },
  };
  const timers = createTimerQueue(context.now);
  const settings = {
    transport: transportOf(scene),
    rejectStreams,
    limits: scene.hasLowLimits ? LOW_LIMITS : USUAL_LIMITS,
  };
  let budgets: StreamBudgets | undefined;
  const streams = createStreamsOf<StreamSocket>(
    { context, settings, health: createAppHealth(context), timers, md5: nodeMd5 },
    (parts, socket, stream) => {
      budgets = parts.budgets;
      return new Exchange(parts, socket, stream);
    },
  );
  return {
    ...made,
    loop,
    streams,
    /** Answers the open questions about the peer. Returns whether there were any. */
    answerQuestions(): boolean {
      const open = questions.splice(0);
      for (const again of open) loop.defer(again);
      return open.length > 0;
    },
    /** Lets the next time-out pass. */
    timeOut(): void {
      nowMs = timers.nextMs() ?? nowMs;
      timers.run(nowMs);
    },
    assertNothingIsLeft(): void {
      deepStrictEqual(streams.counts(), { inbound: 0, outbound: 0 }, 'no slot is left');
      strictEqual(timers.nextMs(), undefined, 'no timer is left');
      strictEqual(openTaps, 0, 'inspection gets the end of each stream once');
      for (const [name, budget] of Object.entries(budgets ?? {}))
        strictEqual(budget.used(), 0, `no ${name} bytes are left`);
    },
  };
}

/**
 * The dialler sends its request, the other side answers, and both end with a FIN. With `isHasty` the fence gets all of a side's bytes before
 * the dial or a question is answered.
 */
export function playExchange(
  scene: Scene,
  wire: Wire,
  chunking: readonly number[],
  isHasty: boolean,
  interruption?: Interruption,
): Outcome {
  const fence = createFence(scene);
  const { loop, streams } = fence;
  const dialler = new PlayedSocket(loop, 'accepted', scene.isSlow);
  let dialled: PlayedSocket | undefined;
  let closings = 0;
  const settle = (): void => {
    do {
      loop.runUntilIdle();
      if (interruption?.kind === 'refuse') dialled?.destroy(new Error('ECONNREFUSED'));
      else dialled?.connect();
      loop.runUntilIdle();
    } while (fence.answerQuestions());
  };
  const send = (socket: PlayedSocket, bytes: Uint8Array): void => {
    for (const chunk of chunksOf(bytes, chunking)) {
      socket.arrive(chunk);
      if (isHasty) loop.runUntilIdle();
      else settle();
    }
  };
  const displace = (): void => {
    const rival = new PlayedSocket(loop, 'accepted', false);
    const dial = (): PlayedSocket => new PlayedSocket(loop, 'dialled', false);
    streams.accept(rival, { direction: scene.direction, peer: { ...PEER, address: '127.0.0.2' }, dial });
    rival.arrive('reset');
  };
  /** Returns whether the side has sent all, and is still open. */
  const play = (socket: PlayedSocket, side: Interruption['side']): boolean => {
    const { kind, at = wire[side].length } = interruption?.side === side ? interruption : {};
    send(socket, wire[side].subarray(0, at));
    if (kind === 'fin' || kind === 'reset') socket.arrive(kind);
    if (kind === 'fin' || kind === 'reset' || kind === 'stall') return false;
    if (kind === 'stop') streams.stop();
    if (kind === 'displace') displace();
    if (kind === 'step') fence.setStage(STAGES[(STAGES.indexOf(scene.stage) + 1) % STAGES.length] ?? 'observe');
    send(socket, wire[side].subarray(at));
    return true;
  };

  streams.accept(dialler, {
    direction: scene.direction,
    peer: PEER,
    dial() {
      strictEqual(dialled, undefined, 'the other side is dialled once');
      dialled = new PlayedSocket(loop, 'dialled', scene.isSlow);
      return dialled;
    },
    onClosed: () => closings++,
  });
  let isDiallerOpen = play(dialler, 'request');
  settle();
  // A dialler of a stream waits for the answer before it closes, unless the fence waits for more of the request.
  if (isDiallerOpen && (dialled === undefined || scene.framing === 'dskit packet')) {
    dialler.arrive('fin');
    isDiallerOpen = false;
    settle();
  }
  if (dialled !== undefined && play(dialled, 'answer')) dialled.arrive('fin');
  settle();
  if (isDiallerOpen) dialler.arrive('fin');
  settle();

  for (let i = 0; interruption?.kind === 'stall' && i < TIMEOUTS_MAX && closings === 0; i++) {
    fence.timeOut();
    settle();
  }
  ok(dialler.closed && dialled?.closed !== false, 'both sockets are closed');
  strictEqual(closings, 1, 'the end of the exchange is reported once');
  fence.assertNothingIsLeft();

  const request = dialled && Buffer.concat(dialled.received);
  const answer = Buffer.concat(dialler.received);
  const reasons = fence.rejections.map(({ reason }) => reason);
  if (interruption?.kind === 'reset' && interruption.side === 'request' && request?.length) {
    notStrictEqual(dialled?.ending, 'fin', 'a request that broke off does not look complete');
  }
  if (interruption?.kind !== 'step') checkDelivery(scene, wire, request, answer, interruption);
  return {
    reasons,
    request: request && requestText(scene, request),
    answer: Buffer.from(decrypted(answer, 'stream')).toString('hex'),
    endings: [dialler.ending, dialled?.ending],
  };
}

/** Checks what has reached the two ends. */
function checkDelivery(
  scene: Scene,
  wire: Wire,
  request: Buffer | undefined,
  answer: Buffer,
  interruption: Interruption | undefined,
): void {
  if (scene.stage === 'observe') {
    const sent = (side: Interruption['side'], { length }: Uint8Array) =>
      interruption === undefined ? wire[side] : wire[side].subarray(0, length);
    ok(request !== undefined, 'observe dials every stream');
    assertSameBytes(request, sent('request', request), 'observe passes the request untouched');
    assertSameBytes(answer, sent('answer', answer), 'observe passes the answer untouched');
    return;
  }
  if (request === undefined) return;
  const isCut = interruption?.side === 'request' && interruption.kind === 'fin';
  const sent = headerOf(scene, isCut ? wire.request.subarray(0, interruption.at) : wire.request);
  ok(sent !== undefined && sent.malformed === undefined, 'a malformed stream is not dialled');
  ok(sent.label.length === 0 || OWN.equals(sent.label), 'a stream with a foreign label is not dialled');
  if (scene.direction === 'outbound') {
    if (scene.hasShield && sent.kind === 'stream') assertHarmless(scene, answer, 'stream');
    return;
  }
  ok(sent.label.length > 0 || (scene.stage !== 'enforce' && scene.isAdmitted), 'only a member may lack the label');
  const header = headerOf(scene, request);
  if (header === undefined) return;
  // A message of an unknown type starts no transport once its label is stripped, and every app refuses it.
  ok([sent.transport, 'unknown'].includes(header.transport), 'the app gets the transport that was judged');
  if (scene.hasShield) assertHarmless(scene, bodyOf(header, request), header.kind);
}

function assertHarmless(scene: Scene, body: Uint8Array, kind: StreamHeader['kind']): void {
  const plain = scene.isSealed ? decrypted(body, kind) : body;
  const shield = createStreamShield(USUAL_LIMITS);
  const exploit =
    kind === 'stream'
      ? finish(shield.push(plain)).reason
      : looksEncrypted(plain)
        ? undefined
        : exploitInPacket(plain, () => true, false);
  strictEqual(exploit, undefined, 'no exploit reaches the app');
}

function headerOf(scene: Scene, bytes: Uint8Array): StreamHeader | undefined {
  const state = decodeStreamHeader(bytes, true, transportOf(scene));
  return state.done ? state.header : undefined;
}

function bodyOf({ kind, bodyAt }: StreamHeader, bytes: Uint8Array): Uint8Array {
  return bytes.subarray(bodyAt, kind === 'packet' ? -DSKIT_DIGEST_BYTES : undefined);
}

function decrypted(body: Uint8Array, kind: StreamHeader['kind']): Uint8Array {
  if (kind === 'stream' && body[0] !== MESSAGE_TYPE.encrypt) return body;
  const open = kind === 'packet' ? openSealedPacket : openSealedStream;
  const opened = [OWN, FOREIGN].map((label) => open(KEYRING, body, label)).find((result) => result.ok);
  return opened?.value.plain ?? body;
}

function requestText(scene: Scene, bytes: Buffer): string {
  const header = headerOf(scene, bytes);
  if (header === undefined) return '';
  const text = Buffer.concat([
    bytes.subarray(0, header.bodyAt),
    decrypted(bodyOf(header, bytes), header.kind),
  ]).toString('hex');
  if (header.kind === 'stream') return text;
  const digest = createHash('md5').update(bytes.subarray(header.labelAt, -DSKIT_DIGEST_BYTES)).digest();
  return `${text} with a ${digest.equals(bytes.subarray(-DSKIT_DIGEST_BYTES)) ? 'right' : 'wrong'} digest`;
}
