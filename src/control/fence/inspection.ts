/**
 * Assembles the parts of a fence that read the gossip payload: the encryption keys, quarantine and inspection.
 * Inspection decodes frames to build the fence's view of the ring (GossipView).
 */

import { type Clock, every, wallTime } from '../../base/process/clock.ts';
import { type AppDemands, asAppTreats, type FrameSource, isFromPeer, isOwnGossip } from '../../core/gossip/gossip.ts';
import { createKeyFit, KEYS_MISMATCH_TEXT, type KeyFit } from '../../core/gossip/key-fit.ts';
import type { OtherPods } from '../../core/gossip/merge/other-pods.ts';
import type { PodDirectory } from '../../core/gossip/merge/pod-directory.ts';
import { createQuarantine, type QuarantineRules, type QuarantineSet } from '../../core/gossip/merge/quarantine.ts';
import { createStreamInspection, inspectPacket, type OpenFrame, STREAM_BUDGET } from '../../core/gossip/read-gossip.ts';
import { apartText, createSeals, type Seals } from '../../core/gossip/seals.ts';
import { createGossipView, type GossipView } from '../../core/gossip/view.ts';
import { looksEncrypted, openSealedPacketInSteps, openSealedStreamInSteps } from '../../core/protocol/encryption.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { describeNotGossip } from '../../core/protocol/not-gossip.ts';
import type { FenceConfig, TransparentMode } from '../../inputs/config/resolve.ts';
import type { GossipKeys } from '../../inputs/config/secrets/keys.ts';
import { noteSealOfMember } from '../../proxy/app.ts';
import {
  type Fault,
  type InspectionQueues,
  NO_PAYLOAD_ACCESS,
  type PayloadAccess,
  type PayloadRules,
} from '../../proxy/contract.ts';
import { createInspection, createInspectionQueues } from '../../proxy/inspection/inspection.ts';
import type { InspectionSkipped, Inspector } from '../../proxy/inspection/queue.ts';
import type { InspectionScheduler } from '../../proxy/inspection/scheduler.ts';
import type { Network } from '../../proxy/network.ts';
import { appPortOf, createOwnAddresses } from './own-addresses.ts';
import { GossipInspector, HeadInspector } from './stream-inspectors.ts';

/** A change of the quarantine rules takes at most this long to reach the engine thread. */
const QUARANTINE_SYNC_MS = 1_000;
/**
 * On every third check of the quarantine rules, the fence also searches for signs of merged rings. The search runs less
 * often because it scans every table, which takes 17 ms for 10,000 members.
 */
const SYNCS_PER_FINDINGS_CHECK = 3;

export interface FenceInspection {
  /** Gives the data path access to frame payloads, through FenceContext. */
  readonly payload: PayloadAccess;
  /** Shared memory in which the engine thread queues frames. Undefined while inspection is off. */
  readonly queues: InspectionQueues | undefined;
  inspect(): void;
  /** Inspects the queued frames of all fences of the process now, within a time limit. */
  catchUp(): void;
  rules(): PayloadRules;
  /** Counts of the frames that were forwarded without being read. Undefined while inspection is off. */
  skipped(): InspectionSkipped | undefined;
  /** The view of the ring that is built from gossip. Undefined while inspection is off. */
  readonly gossip: GossipView | undefined;
  /** Which peers can decrypt each other's gossip. Undefined while inspection is off. */
  readonly seals: Pick<Seals, 'peers' | 'evictions'> | undefined;
  readonly keys: Pick<GossipKeys, 'count' | 'problem'>;
  /** Whether no key decrypts the ring's gossip. Undefined if the fence has no keys, or if inspection is off. */
  keysMismatch(): boolean | undefined;
  /** When `keysMismatch` last made the fence miss a frame, or 0 if never. */
  lastKeysMismatchMs(): number;
  /** If the app has the wrong key, returns a peer whose gossip the fence's keys decrypt. */
  peerWithFittingKey(): string | undefined;
  /**
   * Starts periodic updates of the keys and the quarantine rules. Calls `onChange` when a change must be passed to the
   * engine thread. Calls `onFindings` every few seconds.
   */
  start(onChange: () => void, onFindings: () => void): void;
  stop(): void;
}

interface InspectionOptions {
  readonly config: FenceConfig;
  readonly keys: GossipKeys;
  readonly scheduler: InspectionScheduler;
  readonly network: Network;
  /** Whether the app was gossiping before the fence started. */
  readonly foundRunning?: boolean | undefined;
  readonly clock: Clock;
  sentOwnLabelRecently(address: string, nowMs: number): boolean;
  /** Whether foreign members are removed from gossip. A reload can change this and `graceMs`. */
  quarantine(): boolean;
  /** The pods of other rings. Their members are removed from gossip even if `quarantine` is false. */
  otherPods(): OtherPods;
  /** The pods of all rings, from which `otherPods` is derived. */
  readonly pods?: PodDirectory | undefined;
  graceMs(): number;
  /** Whether the fence may modify frames at its current stage. */
  mayChange(): boolean;
  /** The app's own cluster label, if the fence is currently replacing it with the ring's cluster label. */
  replacedLabel(): Uint8Array | undefined;
  appDemands(): AppDemands;
  isAdmitted(address: string): boolean;
  /** Returns true if the app has not opened its gossip port yet. */
  hasNoListener(): boolean;
  /** The ports that a gateway intercepts in addition to those in `config`. */
  ringPorts?(): readonly number[];
  /** Receives an escaped excerpt of each inspected frame. */
  onExcerpt(source: FrameSource, text: () => string): void;
  onFault(fault: Fault): void;
}

export function composeInspection(options: InspectionOptions): FenceInspection {
  const { config, keys, clock } = options;
  const inspected = config.inspectBytesPerSecond > 0 ? openInspection(options, keys) : undefined;
  const quarantine = keepQuarantineCurrent(inspected?.gossip, options);
  const { reseal } = config.encryption;
  let stopWatching: (() => void) | undefined;
  let stopSyncing: (() => void) | undefined;
  return {
    payload: {
      keyring: keys.keyring,
      reseal: () => reseal,
      quarantine: quarantine.set,
      room: inspected?.inspection.room ?? NO_PAYLOAD_ACCESS.room,
      packet: inspected?.inspection.packet ?? NO_PAYLOAD_ACCESS.packet,
      stream: inspected?.inspection.stream ?? NO_PAYLOAD_ACCESS.stream,
    },
    queues: inspected?.queues,
    inspect: () => options.scheduler.wake(),
    catchUp: () => options.scheduler.catchUp(),
    rules: () => ({ keys: keys.bytes(), reseal, quarantine: quarantine.rules() }),
    skipped: () => inspected?.inspection.skipped(),
    gossip: inspected?.gossip,
    seals: inspected?.seals,
    keys,
    keysMismatch: () => (keys.keyring() === undefined ? undefined : inspected?.fit.mismatch(clock.now())),
    lastKeysMismatchMs: () => inspected?.fit.lastMismatchMs() ?? 0,
    peerWithFittingKey() {
      const peer = inspected?.fit.fittingPeer(clock.now());
      if (peer === undefined) return undefined;
      // During a rotation, the app and its peers encrypt with different keys, but can decrypt both. Then only the fence
      // lacks a key.
      return inspected?.seals.peers(clock.now()).some(({ state }) => state === 'apart') ? peer : undefined;
    },
    start(onChange, onFindings) {
      quarantine.sync();
      keys.start(clock, () => {
        inspected?.fit.keysChanged();
        onChange();
      });
      // Quarantine strips members that match another ring's pod. A new pod of our own ring may have the same name as
      // such a pod, and must not be stripped. So update the quarantine rules as soon as the pods change.
      stopWatching ??= options.pods?.watch(() => quarantine.sync() && onChange());
      let syncs = 0;
      stopSyncing ??= every(clock, QUARANTINE_SYNC_MS, () => {
        if (quarantine.sync()) onChange();
        if (++syncs % SYNCS_PER_FINDINGS_CHECK === 0) onFindings();
      });
    },
    stop() {
      stopWatching?.();
      stopSyncing?.();
      keys.stop();
      inspected?.inspection.stop();
    },
  };
}

function isQuarantining({ quarantine, otherPods }: InspectionOptions): boolean {
  return quarantine() || otherPods().scope !== undefined;
}

function openInspection(options: InspectionOptions, keys: GossipKeys) {
  const { config, scheduler, network, sentOwnLabelRecently, mayChange, onFault } = options;
  const { now } = options.clock;
  const own = createOwnAddresses(config.mode, network, now);
  const { mode } = config;
  const isIntercepted = ({ port: ownPort, peerPorts }: TransparentMode, port: number): boolean =>
    port === ownPort || peerPorts.includes(port) || options.ringPorts?.().includes(port) === true;
  const gossip = createGossipView({
    startedMs: now(),
    wallTime: (ms) => wallTime(options.clock, ms),
    foundRunning: options.foundRunning,
    warmUpMs: config.warmUpMs,
    windowMs: config.memory.windowMs,
    identity: { cidrs: config.cidrs, names: config.names },
    get graceMs() {
      return options.graceMs();
    },
    proven: sentOwnLabelRecently,
    isLocal: (address, port) => port === own.port && own.has(address),
    isAppPort: appPortOf(mode, network, now),
    // Some traffic always bypasses the fence: traffic that stays inside the network namespace, and the app's outbound
    // connections if the fence is in `listen` mode rather than `transparent` mode. No setting can change that, so this
    // traffic is not reported as unfenced.
    isUnfenced: (address, port) => mode.kind === 'transparent' && !isIntercepted(mode, port) && !own.has(address),
    quarantining: () => isQuarantining(options) && mayChange(),
    quarantineScope: () => ({ byGossip: options.quarantine(), pods: options.otherPods() }),
    ringPods: options.pods && { directory: options.pods, ring: config.cluster },
  });
  const seals = createSeals({
    peers: config.memory.peers,
    windowMs: config.memory.windowMs,
    onApart(peer) {
      const here = { keys: keys.count(), reseal: config.encryption.reseal };
      onFault({ code: 'gossip_sealed_apart', message: apartText(peer, here) });
    },
  });
  const fit = createKeyFit((mismatch) => {
    if (mismatch) keys.forgetAppKey();
    onFault(mismatch ? KEYS_MISMATCH : KEYS_MATCH);
  });
  // These queues are used only in `transparent` mode. In `listen` mode nothing writes to them, so only their first
  // memory pages are allocated.
  const queues = createInspectionQueues();
  const inspection = createInspection({
    bytesPerSecond: config.inspectBytesPerSecond,
    scheduler,
    now,
    inspector: createInspector(gossip, seals, decrypterOf(keys, fit, options), options),
    threadQueues: queues,
  });
  return { gossip, queues, seals, fit, inspection };
}

const KEYS_MISMATCH: Fault = { code: 'gossip_keys_mismatch', message: KEYS_MISMATCH_TEXT };
const KEYS_MATCH: Fault = {
  code: 'gossip_keys_match',
  message: "the fence can now decrypt this ring's gossip with its keys",
};

/**
 * Returns a function that decrypts frames with the current keys, or undefined if there are no keys. The function tells
 * `keys` which key the app uses, and tells `fit` whether decryption succeeded.
 */
function decrypterOf(keys: GossipKeys, fit: KeyFit, options: InspectionOptions): OpenFrame | undefined {
  const first = keys.keyring();
  if (first === undefined) return undefined;
  return function* (source, sealed) {
    const open = source.kind === 'packet' ? openSealedPacketInSteps : openSealedStreamInSteps;
    const keyring = keys.keyring() ?? first;
    const opened = yield* open(keyring, sealed, sealLabelOf(source, options));
    // The key files may have changed while a large frame was being decrypted.
    if (opened.ok && !isFromPeer(source) && keyring === keys.keyring()) {
      // The fence encrypts its own pings with the key that the app uses, but a new keyring does not know which key that
      // is and defaults to the first. This frame came from the app, so record the key that decrypted it.
      noteSealOfMember(keys.confirm(opened.value.key));
    }
    if (opened.ok || opened.reason === 'no_key') fit.note(source, opened.ok);
    return opened;
  };
}

/**
 * memberlist uses the cluster label as associated data when it encrypts a frame. Returns the label that this frame's
 * sender would have used.
 */
function sealLabelOf(source: FrameSource, { config, replacedLabel }: InspectionOptions): Uint8Array {
  const appLabel = replacedLabel();
  // For a response, `source.label` is the label that the request had originally. But the fence replaced that label
  // before it forwarded the request, and the responder encrypted with the replacement. So a peer's response uses the
  // ring's label, and the app's response uses the app's own label.
  if (source.answer && appLabel !== undefined) return isFromPeer(source) ? config.label : appLabel;
  // A frame without a label header may still have been encrypted with the label: responses never have the header, and a
  // fence may have stripped it. So assume the ring's label.
  return source.label.length > 0 ? source.label : config.label;
}

/** Rebuilds the QuarantineSet when the rules in `gossip` change. It is undefined if there is nothing to remove. */
function keepQuarantineCurrent(gossip: GossipView | undefined, options: InspectionOptions) {
  let rules: QuarantineRules | undefined;
  let set: QuarantineSet | undefined;
  /** Reads the latest quarantine rules from `gossip`. Returns whether they changed. */
  const sync = (): boolean => {
    const latest = isQuarantining(options) ? gossip?.quarantineRules(options.clock.now()) : undefined;
    if (latest === rules) return false;
    rules = latest;
    set = latest === undefined ? undefined : createQuarantine(latest, options.otherPods());
    return true;
  };
  return { set: () => set, rules: () => rules, sync };
}

/**
 * The maximum bytes buffered for one encrypted stream, which can only be decrypted as a whole. A larger stream is not
 * inspected. Up to 192 streams are buffered at once.
 */
const ENCRYPTED_BUFFER_MAX_BYTES = 4 * 1024 * 1024;

function createInspector(
  gossip: GossipView,
  seals: Seals,
  open: OpenFrame | undefined,
  { onExcerpt, appDemands, isAdmitted, hasNoListener }: InspectionOptions,
): Inspector {
  const treated = (source: FrameSource, isEncrypted: boolean) =>
    asAppTreats(source, isEncrypted, appDemands(), isAdmitted);
  const budget = { ...STREAM_BUDGET, sealedBytes: ENCRYPTED_BUFFER_MAX_BYTES };
  // Whether the frame is inbound gossip for an app that has never opened its gossip port. A joining member sends its
  // member table to such an app too, but the fence must ignore the table. No later gossip would update the fence's
  // copy. So a member that died would still look alive, and the fence would mistake it for a foreign member.
  const isUndelivered = (source: FrameSource) =>
    source.direction === 'inbound' && !source.answer && isOwnGossip(source) && hasNoListener();
  return {
    *packet(source, bytes) {
      if (isUndelivered(source)) return;
      seals.packet(source, bytes);
      const { excerpt } = yield* inspectPacket(gossip, treated(source, looksEncrypted(bytes)), bytes, open);
      onExcerpt(source, excerpt);
    },
    stream(source) {
      if (isUndelivered(source)) return new HeadInspector(() => undefined);
      if (source.labelState === 'malformed' || source.labelState === 'opaque')
        return new HeadInspector((head) => onExcerpt(source, () => describeNotGossip(head)));
      const begin = (firstByte?: number) =>
        createStreamInspection(gossip, treated(source, firstByte === MESSAGE_TYPE.encrypt), open, budget);
      return new GossipInspector(begin, seals.stream(source), (excerpt) => onExcerpt(source, excerpt));
    },
  };
}
