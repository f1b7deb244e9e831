/** Sends memberlist pings over UDP and TCP, with the fence's label, transport, keys and certificates. */

import { randomInt } from 'node:crypto';
import type { Clock } from '../../base/process/clock.ts';
import { readFrames } from '../../core/policy/counters.ts';
import { appSealForm, wireSealForm } from '../../core/policy/decide.ts';
import type { LabelMode } from '../../core/policy/stage.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import {
  isDecryptionError,
  type Keyring,
  openSealedPacket,
  openSealedStream,
  sealPacket,
} from '../../core/protocol/encryption.ts';
import { encodeLabelHeader, peekPacketLabel, sameBytes } from '../../core/protocol/label.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { decodeMessage, decompressStream, encodeFencePing, type FencePing } from '../../core/protocol/messages.ts';
import { decodePacket } from '../../core/protocol/packet.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { isWildcard } from '../../proxy/addresses.ts';
import { appSeals, keyOfRing, noteSealOfMember } from '../../proxy/app.ts';
import type { Endpoint, FenceContext, StreamSettings } from '../../proxy/contract.ts';
import type { Network } from '../../proxy/network.ts';
import type { RingMemory } from '../adoption/state-format.ts';
import {
  ENCRYPTION_VERSION,
  type MemberStreamOptions,
  type MemberTransport,
  type Seal,
  sendToMember,
  streamBytes,
} from './member-stream.ts';
import { PacketPings } from './packet-pings.ts';
import { ABSENT, LATE, responseTimeout, resultOfError, SEALED, SILENT, TIMED_OUT, UNABLE } from './ping-results.ts';
import type { Pinger, PingResult, ProbeTarget } from './prober.ts';
import type { PushPullOptions } from './push-pull.ts';

const SEQ_NO_END = 2 ** 32;
/** How long the detected transport is cached. Detecting it reads thousands of counters. */
const TRANSPORT_CACHE_MS = 10_000;
const NO_BYTES = new Uint8Array(0);

export interface PingerOptions {
  readonly config: Pick<FenceConfig, 'mode' | 'labelModes' | 'encryption'>;
  readonly context: FenceContext;
  /** The transport and the TLS settings, which include the fence's certificates. */
  readonly streams: Pick<StreamSettings, 'transport' | 'tls'>;
  readonly clock: Clock;
  readonly network: Network;
  /** The fence's counters. They reveal the ring's transport if the configuration does not specify it. */
  counterBuffers(): readonly ArrayBufferLike[];
  readonly transportBefore?: RingMemory['transport'];
  /** Receives a response to a UDP ping if it may carry piggybacked broadcasts. */
  onBroadcasts(member: ProbeTarget, response: Uint8Array): void;
}

/** Each round of pings uses the keys, certificates and transport that are current when it starts. */
export function createPinger(options: PingerOptions): Pinger {
  const { config, context, streams, clock, network, onBroadcasts } = options;
  const { mode } = config;
  const localAddress = mode.kind === 'listen' && !isWildcard(mode.listen.address) ? mode.listen.address : undefined;
  // In transparent mode, a response from the gossip port passes through the fence's own proxy, which may strip the
  // cluster label.
  const seesLabel = ({ port }: ProbeTarget) => config.mode.kind === 'listen' || port !== config.mode.port;
  const packets = new PacketPings({ clock, network, localAddress, onBroadcasts });
  const pingPacket = (frames: PingFrames, target: ProbeTarget): Promise<PingResult> => {
    const address = seesLabel(target) ? undefined : parseAddress(target.address);
    // Tell the engine thread about this ping. Otherwise that thread would not accept a labelled response as proof that
    // the member is ours.
    if (address !== undefined) context.peers.sent(address, target.port, context.now());
    const seqNo = nextSeqNo();
    return packets.ping(target, frames.packet({ seqNo, node: target.name ?? '' }, target.paddedBytes), (datagram) => {
      const answer = frames.packetAnswer(datagram, seqNo);
      if (answer === undefined) return undefined;
      const label = seesLabel(target) ? answer.label : undefined;
      return { result: { outcome: 'answered', label }, hasBroadcasts: answer.hasBroadcasts };
    });
  };
  let spoken: { readonly transport: MemberTransport | undefined; readonly atMs: number } | undefined;
  const transportNow = (): MemberTransport | undefined => {
    if (streams.transport !== 'auto') return streams.transport;
    if (spoken?.transport === undefined || clock.now() - spoken.atMs > TRANSPORT_CACHE_MS)
      spoken = { transport: mostUsedTransport(options.counterBuffers()), atMs: clock.now() };
    return spoken.transport ?? options.transportBefore;
  };
  return {
    round(labelMode) {
      const transport = transportNow();
      const keyring = context.payload.keyring();
      const sealed = appSeals(context);
      if (transport === undefined || (sealed === true && keyring === undefined)) return undefined;
      if (streams.tls?.mirror.canTerminate(false) === false) return undefined;
      const seal = keyring === undefined || sealed === false ? undefined : sealOf(options, keyring, labelMode);
      const frames = createPingFrames(context.label, seal, labelMode, otherOwnLabels(context));
      const stream = { clock, network, frames, transport, tls: streams.tls, localAddress };
      // If the ring may be encrypted, the fence must not send a plaintext ping. So require a keyring, or evidence that
      // gossip is plaintext. A known member name is such evidence, because the fence read that name from gossip.
      const mayAsk = ({ name, address, port }: ProbeTarget) =>
        port > 0 &&
        (keyring !== undefined || sealed === false || name !== undefined) &&
        // The app may be able to reach a member with which the fence cannot complete a TLS handshake.
        !streams.tls?.peers.hasDialFailed(address, context.now());
      const datagrams = transport === 'native' && streams.tls === undefined;
      return {
        packet: datagrams ? async (target) => (mayAsk(target) ? pingPacket(frames, target) : UNABLE) : undefined,
        stream: async (target, waitMs, slowMs) =>
          mayAsk(target) ? pingStream(stream, target, nextSeqNo(), waitMs, slowMs) : UNABLE,
      };
    },
    stop: () => packets.stop(),
  };
}

/** The number is random, so that a late response cannot match a later ping. */
function nextSeqNo(): number {
  return randomInt(1, SEQ_NO_END);
}

/** A ping is encrypted in the same way as the frames that this fence forwards from its app. */
export function sealOf(
  { config, context }: Pick<PingerOptions, 'config' | 'context'>,
  keyring: Keyring,
  labelMode: LabelMode = 'own',
): Seal {
  const { labelModes, encryption } = config;
  const form = encryption.reseal ? wireSealForm(labelMode === 'own') : appSealForm(labelModes, false);
  return { keyring, aad: form === 'label' ? context.label : NO_BYTES };
}

/** Returns the transport of most frames that the app sent or received. Undefined while there are none. */
export function mostUsedTransport(counterBuffers: readonly ArrayBufferLike[]): RingMemory['transport'] {
  const seen = { native: 0, dskit: 0 };
  for (const { direction, transport, verdict, value } of readFrames(counterBuffers)) {
    const isOurs = verdict === 'pass' || direction === 'outbound';
    if (isOurs && (transport === 'native' || transport === 'dskit')) seen[transport] += value;
  }
  if (seen.native === 0 && seen.dskit === 0) return undefined;
  return seen.dskit > seen.native ? 'dskit' : 'native';
}

/**
 * Returns the cluster labels that a response may carry instead of the ring's label. The response to a UDP ping passes
 * through this fence's own proxy. The proxy may give it the cluster label that the app expects.
 */
function otherOwnLabels(context: PingerOptions['context']): readonly Uint8Array[] {
  const { app, settings } = context.snapshot();
  return [app?.label, settings.secondLabel].flatMap((label) => (label === undefined ? [] : [label]));
}

interface PacketAnswer {
  /** Whether the response carries one of our labels, or no label. */
  readonly label: 'own' | 'none';
  readonly hasBroadcasts: boolean;
}

/** Encodes pings and recognises their responses. It is safe to pass arbitrary bytes as a response. */
interface PingFrames {
  /**
   * Encodes a datagram: the label header and the ping. It is padded to at least `paddedBytes` with trailing zeros,
   * which members ignore.
   */
  packet(probe: FencePing, paddedBytes?: number): Uint8Array;
  /** Encodes the label header and the ping for a connection, without the transport's framing. */
  stream(probe: FencePing): Uint8Array;
  /** Returns undefined unless the datagram is a readable response to the ping `seqNo`. */
  packetAnswer(datagram: Uint8Array, seqNo: number): PacketAnswer | undefined;
  /**
   * Checks whether `bytes` are a response to the ping `seqNo`. `bytes` holds all the data received on the connection so
   * far. Returns 'sealed' if the data is encrypted and none of our keys decrypts it, or if the member could not
   * decrypt the ping.
   */
  streamAnswer(bytes: Uint8Array, seqNo: number): 'answer' | 'more' | 'other' | 'sealed';
}

/**
 * The maximum decompressed size of a response. It contains only a sequence number, plus piggybacked gossip if it is a
 * datagram.
 */
const EXPANDED_MAX_BYTES = 64 * 1024;

/**
 * `seal` holds the encryption settings, and is undefined in a ring without encryption. `label` is the cluster label.
 * The pings carry it only if `labelMode` is 'own'. A response may carry `label` or one of the labels in `others`.
 */
function createPingFrames(
  label: Uint8Array,
  seal: Seal | undefined,
  labelMode: LabelMode = 'own',
  others: readonly Uint8Array[] = [],
): PingFrames {
  const header = labelMode === 'own' ? encodeLabelHeader(label) : NO_BYTES;
  const datagramOf = (plain: Uint8Array): Uint8Array => {
    const body =
      seal === undefined
        ? plain
        : sealPacket(seal.keyring, plain, seal.aad, ENCRYPTION_VERSION, keyOfRing(seal.keyring));
    return Buffer.concat([header, body]);
  };
  return {
    packet(probe, paddedBytes = 0) {
      const plain = encodeFencePing(probe);
      const datagram = datagramOf(plain);
      const missing = paddedBytes - datagram.length;
      return missing > 0 ? datagramOf(Buffer.concat([plain, Buffer.alloc(missing)])) : datagram;
    },
    stream: (probe) => streamBytes(encodeFencePing(probe), label, labelMode, seal),
    packetAnswer(datagram, seqNo) {
      const peeked = peekPacketLabel(datagram);
      if (!peeked.ok) return undefined;
      const { label: carried, bodyAt } = peeked.value;
      if (carried.length > 0 && ![label, ...others].some((own) => sameBytes(carried, own))) return undefined;
      const body = datagram.subarray(bodyAt);
      const opened =
        seal === undefined ? undefined : openSealedPacket(seal.keyring, body, carried.length > 0 ? carried : label);
      // If no key decrypts the response, it may be plaintext, which members send while encryption is being rolled out.
      const { messages } = decodePacket(opened?.ok === true ? opened.value.plain : body, EXPANDED_MAX_BYTES);
      if (!messages.some((message) => message.type === 'ackResp' && message.SeqNo === seqNo)) return undefined;
      if (seal !== undefined && opened?.ok === true) noteSealOfMember({ keyring: seal.keyring, key: opened.value.key });
      return { label: carried.length > 0 ? 'own' : 'none', hasBroadcasts: messages.length > 1 };
    },
    streamAnswer(bytes, seqNo) {
      if (bytes.length === 0) return 'more';
      let message = bytes;
      let key: number | undefined;
      const sealed = bytes[0] === MESSAGE_TYPE.encrypt;
      if (sealed) {
        if (seal === undefined) return 'sealed';
        const opened = openSealedStream(seal.keyring, bytes, label);
        if (!opened.ok) return opened.reason === 'truncated' ? 'more' : 'sealed';
        message = opened.value.plain;
        key = opened.value.key;
      }
      const unpacked = decompressStream(message, EXPANDED_MAX_BYTES);
      if (!unpacked.ok) return unpacked.reason === 'truncated' && !sealed ? 'more' : 'other';
      const answer = decodeMessage(unpacked.value.message);
      const whole = sealed || unpacked.value.compressed;
      if (!answer.ok) return answer.reason === 'truncated' && !whole ? 'more' : 'other';
      if (sealed && answer.value.type === 'err' && isDecryptionError(answer.value.Error)) return 'sealed';
      if (answer.value.type !== 'ackResp' || answer.value.SeqNo !== seqNo) return 'other';
      if (seal !== undefined && key !== undefined) noteSealOfMember({ keyring: seal.keyring, key });
      return 'answer';
    },
  };
}

/** The timeout for a TCP ping, from dialling to the response. */
const STREAM_WAIT_MS = 3_000;

/**
 * The maximum number of bytes that are read for a response. A valid response is about 12 bytes long, or about 50 bytes
 * if it is encrypted.
 */
const READ_MAX_BYTES = 4 * 1024;

/**
 * What a member did with a TCP ping. `closed`: it closed the connection without a response, as memberlist does if the
 * cluster label is wrong. `sealed`: the fence cannot decrypt the response. `absent`: nothing accepted the connection.
 * `unknown`, such as after a timeout, says nothing about the label.
 */
export type LabelResponse = 'answered' | 'closed' | 'sealed' | 'absent' | 'unknown';

/** Sends a TCP ping that carries `label`. An empty `label` means no label. Never rejects. */
export async function pingWithLabel(
  options: MemberStreamOptions & { readonly clock: Clock; readonly keyring: Keyring | undefined },
  member: Endpoint,
  label: Uint8Array,
): Promise<LabelResponse> {
  const { keyring } = options;
  const labelMode = label.length > 0 ? 'own' : 'none';
  const result = await pingAs({ ...options, label, labelMode, seal: keyring && { keyring, aad: label } }, member);
  if (result.outcome === 'answered') return 'answered';
  if (result.because === 'absent' || result.because === 'sealed') return result.because;
  return result.outcome === 'silent' && result.because === undefined ? 'closed' : 'unknown';
}

/**
 * Sends a TCP ping. `options` sets how to connect, just as it does for a push/pull. If `member` has no name, any member
 * at the address may respond. Never rejects.
 */
export function pingAs(
  options: Omit<PushPullOptions, 'limits'>,
  member: Endpoint & { readonly name?: string },
  waitMs?: number,
): Promise<PingResult> {
  const frames = createPingFrames(options.label, options.seal, options.labelMode);
  return pingStream({ ...options, frames }, { name: undefined, ...member }, nextSeqNo(), waitMs);
}

/**
 * If a TCP handshake has not completed after this time, the fence opens another connection. This applies only to pings
 * that allow extra time for a slow member (`slowMs`). The kernel takes a second to retransmit a lost SYN. Without the
 * extra connection, two lost SYNs would make an alive member look absent.
 */
const REDIAL_MS = 400;

interface StreamPingOptions extends MemberStreamOptions {
  readonly clock: Clock;
  readonly frames: PingFrames;
}

/**
 * Pings on a new connection, as memberlist does over TCP (net.go `sendPingAndWaitForAck`). Resolves within a few times
 * `waitMs` and `slowMs`, never rejects, and leaves no socket open.
 */
function pingStream(
  options: StreamPingOptions,
  target: ProbeTarget,
  seqNo: number,
  waitMs = STREAM_WAIT_MS,
  slowMs = 0,
): Promise<PingResult> {
  const { clock, frames } = options;
  return new Promise((resolve) => {
    const ping = frames.stream({ seqNo, node: target.name ?? '', paddingBytes: target.paddedBytes });
    const socket = sendToMember(options, target, ping);
    let settled = false;
    let isThere = false;
    const settle = (result: PingResult) => {
      if (settled) return;
      settled = true;
      cancel();
      cancelRedial?.();
      // After a response, close the connection gracefully, so that the member logs no error.
      if (result.outcome === 'answered') socket.destroySoon();
      else socket.destroy();
      resolve(result);
    };
    const giveUp = (wasResponsive: boolean) => settle(wasResponsive ? (isThere ? TIMED_OUT : ABSENT) : LATE);
    let cancel = responseTimeout(clock, waitMs, (wasResponsive) => {
      // A member closes the connection immediately if the ping has another member's name. So a connection that stays
      // open indicates a slow member.
      if (isThere && slowMs > 0) cancel = responseTimeout(clock, slowMs, giveUp);
      else if (redial === undefined) giveUp(wasResponsive);
      else void redial.then(settle);
    });
    let redial: Promise<PingResult> | undefined;
    const dialAgain = (wasResponsive: boolean): void => {
      if (isThere || !wasResponsive) return;
      redial = pingStream(options, target, seqNo, waitMs - REDIAL_MS, slowMs);
      void redial.then((result) => result.outcome === 'answered' && settle(result));
    };
    const cancelRedial =
      slowMs > 0 && waitMs >= 2 * REDIAL_MS ? responseTimeout(clock, REDIAL_MS, dialAgain) : undefined;
    let seen: Uint8Array = NO_BYTES;
    socket.on('data', (chunk: Buffer) => {
      if (settled) return;
      seen = seen.length === 0 ? chunk : Buffer.concat([seen, chunk]);
      const answer = frames.streamAnswer(seen, seqNo);
      if (answer === 'answer') settle({ outcome: 'answered', label: undefined });
      else if (answer === 'sealed') settle(SEALED);
      else if (answer === 'other' || seen.length > READ_MAX_BYTES) settle(SILENT);
    });
    socket.on('end', () => settle(SILENT));
    socket.on('error', (error) => settle(resultOfError(error)));
    socket.on('close', () => settle(SILENT));
    socket.once('connect', () => {
      isThere = true;
    });
  });
}
