/** Builds the parts of a fence that read gossip behind the label: the keys, inspection, which feeds the gossip view, and quarantine. */

import { type Clock, every, wallTime } from '../../base/process/clock.ts';
import { type AppDemands, asAppTreats, type FrameSource, isFromPeer, isOwnGossip } from '../../core/gossip/gossip.ts';
import { createKeyFit, KEYS_MISMATCH_TEXT, type KeyFit } from '../../core/gossip/key-fit.ts';
import type { OtherPods } from '../../core/gossip/merge/other-pods.ts';
import type { PodDirectory } from '../../core/gossip/merge/pod-directory.ts';
import { createQuarantine, type QuarantineRules, type QuarantineSet } from '../../core/gossip/merge/quarantine.ts';
import { createStreamInspection, inspectPacket, type OpenFrame, STREAM_BUDGET } from '../../core/gossip/read-gossip.ts';
import { apartText, createSeals, type Seals } from '../../core/gossip/seals.ts';
import { createGossipView, type GossipView } from '../../core/gossip/view.ts';
import { looksEncrypted, openSealedPacket, openSealedStream } from '../../core/protocol/encryption.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { describeNotGossip } from '../../core/protocol/not-gossip.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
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

/** How often quarantine rules are checked for changes, ms. The engine's thread learns of a change this much later at most. */
const LOOK_INTERVAL_MS = 1_000;
/** Merge findings are looked for once in this many checks, because that walks every table: 17 ms for 10,000 members. */
const LOOKS_PER_FINDING = 3;

export interface FenceInspection {
  /** What the data path calls (FenceContext). */
  readonly payload: PayloadAccess;
  /** Memory in which the engine's thread leaves frames to inspect; undefined while inspection is off. */
  readonly queues: InspectionQueues | undefined;
  /** Called when frames wait in `queues`: they are inspected soon. */
  inspect(): void;
  rules(): PayloadRules;
  /** Frames that were forwarded without being read; undefined while inspection is off. */
  skipped(): InspectionSkipped | undefined;
  /** What gossip says of the ring; undefined while inspection is off. */
  readonly gossip: GossipView | undefined;
  /** Which peers can decrypt each other's gossip. Undefined while inspection is off. */
  readonly seals: Seals | undefined;
  readonly keys: Pick<GossipKeys, 'count' | 'problem'>;
  /** Whether no key decrypts the ring's gossip. Undefined without keys, and while inspection is off. */
  keysMismatch(): boolean | undefined;
  /** A peer whose gossip the keys decrypt, while they do not decrypt the app's. */
  peerWithFittingKey(): string | undefined;
  /** Keeps keys and quarantine rules current from now on. Calls `onChange` when the engine's thread must be told of a change, and `onFindings` every few seconds. */
  start(onChange: () => void, onFindings: () => void): void;
  stop(): void;
}

interface InspectionOptions {
  readonly config: FenceConfig;
  readonly keys: GossipKeys;
  readonly scheduler: InspectionScheduler;
  readonly network: Network;
  /** As in FenceEnv. */
  readonly foundRunning?: boolean | undefined;
  readonly clock: Clock;
  /** Whether the address lately showed the own label. */
  proven(address: string, nowMs: number): boolean;
  /** Whether foreign members are stripped; asked about once a second, because a reload changes it. */
  quarantine(): boolean;
  /** Pods of other rings, which are stripped with or without that. */
  otherPods(): OtherPods;
  /** Where they come from. */
  readonly pods?: Pick<PodDirectory, 'watch'> | undefined;
  /** How long something may look foreign before it is warned of, ms; a reload changes it too. */
  graceMs(): number;
  /** Whether the stage lets frames be changed. */
  mayChange(): boolean;
  /** The app's label while the fence replaces it by the ring's. */
  replacedLabel(): Uint8Array | undefined;
  appDemands(): AppDemands;
  isAdmitted(address: string): boolean;
  /** Whether the app has not opened its gossip port yet. */
  hasNoListener(): boolean;
  /** What an inspected frame held, escaped. */
  onExcerpt(source: FrameSource, text: () => string): void;
  onFault(fault: Fault): void;
}

export function composeInspection(options: InspectionOptions): FenceInspection {
  const { config, keys, clock } = options;
  const inspected = config.inspectBytesPerSecond > 0 ? openInspection(options, keys) : undefined;
  const quarantine = keepQuarantineCurrent(inspected?.gossip, options);
  const { reseal } = config.encryption;
  let stopWatching: (() => void) | undefined;
  let stopLooking: (() => void) | undefined;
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
    rules: () => ({ keys: keys.bytes(), reseal, quarantine: quarantine.rules() }),
    skipped: () => inspected?.inspection.skipped(),
    gossip: inspected?.gossip,
    seals: inspected?.seals,
    keys,
    keysMismatch: () => (keys.keyring() === undefined ? undefined : inspected?.fit.mismatch(clock.now())),
    peerWithFittingKey: () => inspected?.fit.fittingPeer(clock.now()),
    start(onChange, onFindings) {
      quarantine.look();
      keys.start(() => {
        inspected?.fit.keysChanged();
        onChange();
      });
      // A new pod may have the name of one of the app's members, which must go on passing.
      stopWatching ??= options.pods?.watch(() => quarantine.look() && onChange());
      let looks = 0;
      stopLooking ??= every(clock, LOOK_INTERVAL_MS, () => {
        if (quarantine.look()) onChange();
        if (++looks % LOOKS_PER_FINDING === 0) onFindings();
      });
    },
    stop() {
      stopWatching?.();
      stopLooking?.();
      keys.stop();
      inspected?.inspection.stop();
    },
  };
}

function isQuarantining({ quarantine, otherPods }: InspectionOptions): boolean {
  return quarantine() || otherPods().scope !== undefined;
}

function openInspection(options: InspectionOptions, keys: GossipKeys) {
  const { config, scheduler, network, proven, mayChange, onFault } = options;
  const { now } = options.clock;
  const own = createOwnAddresses(config.mode, network, now);
  const { mode } = config;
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
    proven,
    isLocal: (address, port) => port === own.port && own.has(address),
    isAppPort: appPortOf(mode, network, now),
    // No setting brings to the fence what a listen fence's app dials, nor what stays in the namespace.
    isUnfenced: (address, port) =>
      mode.kind === 'transparent' && port !== mode.port && !mode.peerPorts.includes(port) && !own.has(address),
    quarantining: () => isQuarantining(options) && mayChange(),
    quarantineScope: () => ({ byGossip: options.quarantine(), pods: options.otherPods() }),
  });
  const seals = createSeals({
    peers: config.memory.peers,
    windowMs: config.memory.windowMs,
    onApart(peer) {
      const here = { keys: keys.count(), reseal: config.encryption.reseal };
      onFault({ code: 'gossip_sealed_apart', message: apartText(peer, here) });
    },
  });
  const fit = createKeyFit((mismatch) => onFault(mismatch ? KEYS_MISMATCH : KEYS_MATCH));
  // In listen mode no thread writes to them, and they cost no memory but their first pages.
  const queues = createInspectionQueues();
  const inspection = createInspection({
    bytesPerSecond: config.inspectBytesPerSecond,
    scheduler,
    now,
    inspector: createInspector(gossip, seals, openerOf(keys, fit, options), options),
    threadQueues: queues,
  });
  return { gossip, queues, seals, fit, inspection };
}

const KEYS_MISMATCH: Fault = { code: 'gossip_keys_mismatch', message: KEYS_MISMATCH_TEXT };
const KEYS_MATCH: Fault = { code: 'gossip_keys_match', message: "the gossip keys decrypt this ring's gossip now" };

/** Decrypts frames with the present keys, and tells `keys` and `fit` how that went. Undefined without keys. */
function openerOf(keys: GossipKeys, fit: KeyFit, options: InspectionOptions): OpenFrame | undefined {
  const first = keys.keyring();
  if (first === undefined) return undefined;
  return (source, sealed) => {
    const open = source.kind === 'packet' ? openSealedPacket : openSealedStream;
    const keyring = keys.keyring() ?? first;
    const opened = open(keyring, sealed, sealLabelOf(source, options));
    if (opened.ok && !isFromPeer(source)) {
      // A new keyring does not know yet which key the ring uses, and pings would go under the first.
      noteSealOfMember(keys.confirm(opened.value.key));
    }
    if (opened.ok || opened.reason === 'no_key') fit.note(source, opened.ok);
    return opened;
  };
}

/** The label that the sender of a frame would have used as associated data. */
function sealLabelOf(source: FrameSource, { config, replacedLabel }: InspectionOptions): Uint8Array {
  const appLabel = replacedLabel();
  // An answer is described by the label of its request, which the fence has replaced.
  if (source.answer && appLabel !== undefined) return isFromPeer(source) ? config.label : appLabel;
  // A native member encrypts with its label even where no header shows it: in answers, and behind a fence that strips the header.
  return source.label.length > 0 ? source.label : config.label;
}

/** Keeps the quarantine set in step with the gossip view's rules. There is none without a view, or while nothing is to be stripped. */
function keepQuarantineCurrent(gossip: GossipView | undefined, options: InspectionOptions) {
  let rules: QuarantineRules | undefined;
  let set: QuarantineSet | undefined;
  /** Reads the view's rules. Returns whether they changed. */
  const look = (): boolean => {
    const latest = isQuarantining(options) ? gossip?.quarantineRules(options.clock.now()) : undefined;
    if (latest === rules) return false;
    rules = latest;
    set = latest === undefined ? undefined : createQuarantine(latest, options.otherPods());
    return true;
  };
  return { set: () => set, rules: () => rules, look };
}

/** Bytes of one encrypted stream that are buffered, because it can only be decrypted whole. There are up to 192 streams at once, and a larger one is not read. */
const SEALED_HELD_BYTES = 4 * 1024 * 1024;

/** Tells `gossip` what frames say, and `seals` which peers can decrypt them. `onExcerpt` gets a function that returns what the frame held, escaped. */
function createInspector(
  gossip: GossipView,
  seals: Seals,
  open: OpenFrame | undefined,
  { onExcerpt, appDemands, isAdmitted, hasNoListener }: InspectionOptions,
): Inspector {
  const treated = (source: FrameSource, isEncrypted: boolean) =>
    asAppTreats(source, isEncrypted, appDemands(), isAdmitted);
  const budget = { ...STREAM_BUDGET, sealedBytes: SEALED_HELD_BYTES };
  // Members send their tables to an idle pod when they join. No later gossip would correct those, so members that die would look alive and foreign.
  const isUndelivered = (source: FrameSource) =>
    source.direction === 'inbound' && !source.answer && isOwnGossip(source) && hasNoListener();
  return {
    packet(source, bytes) {
      if (isUndelivered(source)) return;
      seals.packet(source, bytes);
      onExcerpt(source, inspectPacket(gossip, treated(source, looksEncrypted(bytes)), bytes, open).excerpt);
    },
    stream(source) {
      if (isUndelivered(source)) return { push: () => false, end() {} };
      if (source.labelState === 'malformed' || source.labelState === 'opaque') {
        const push = (head: Uint8Array): boolean => {
          onExcerpt(source, () => describeNotGossip(head));
          return false;
        };
        return { push, end() {} };
      }
      let inspection: ReturnType<typeof createStreamInspection> | undefined;
      const begun = (firstByte?: number) =>
        (inspection ??= createStreamInspection(
          gossip,
          treated(source, firstByte === MESSAGE_TYPE.encrypt),
          open,
          budget,
        ));
      const seal = seals.stream(source);
      let wanted = { ring: true, seal: true };
      return {
        push(chunk, atMs) {
          wanted = { ring: wanted.ring && begun(chunk[0]).push(chunk, atMs), seal: wanted.seal && seal.push(chunk) };
          return wanted.ring || wanted.seal;
        },
        end: (complete) => onExcerpt(source, begun().end(complete).excerpt),
      };
    },
  };
}
