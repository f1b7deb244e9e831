/** The part of a fence that runs in the engine thread. It is built from the main thread's messages. */

import { type OtherPods, otherPodsOf, type PodScope } from '../../../core/gossip/merge/other-pods.ts';
import type { PodDirectory } from '../../../core/gossip/merge/pod-directory.ts';
import { createQuarantine, type QuarantineSet } from '../../../core/gossip/merge/quarantine.ts';
import { createPeerTable } from '../../../core/gossip/peers.ts';
import { createAdmission, isLabelProofAt } from '../../../core/policy/admission.ts';
import { createCounters } from '../../../core/policy/counters.ts';
import { createSnapshot } from '../../../core/policy/decide.ts';
import { createKeyring, type Keyring } from '../../../core/protocol/encryption.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import { shareAppSeals, watchKeyOfRing } from '../../app.ts';
import { createTokenBucket } from '../../collections.ts';
import {
  type FenceContext,
  type FenceRules,
  type InspectionQueues,
  NO_PAYLOAD_ACCESS,
  type PayloadAccess,
  type PayloadRules,
  type Rejection,
} from '../../contract.ts';
import { FloodGuard } from '../../flood/guard.ts';
import { createInspectionWriter } from '../../inspection/inspection.ts';
import { createLabelProofs } from '../../label-proofs.ts';
import { canAsk, PendingFramesQueue } from '../../pending-frames.ts';
import { createRejectionSampler } from '../../rejection-sampler.ts';
import type { Renewals } from '../hold/lease.ts';
import type { Syscalls } from '../syscalls.ts';
import type { RawIo } from '../tcp/raw-socket.ts';
import type { DatagramBatches } from '../udp/batch.ts';
import type { Loop } from './loop.ts';
import { clockFrom, type EngineFenceStart, type FromFence, SharedFenceStatus, STATUS } from './messages.ts';
import { type PacedReports, paceReports } from './paced-reports.ts';

/** The rate limit on reports to the main thread. Failed dials and finished exchanges each have their own. */
const CONNECTION_REPORTS = { burst: 20, perSecond: 10 } as const;

/** The resources that all fences of the thread share. */
export interface WorkerThread {
  readonly calls: Syscalls;
  readonly loop: Loop;
  readonly batches: DatagramBatches;
  readonly io: RawIo;
  readonly renewals: Renewals;
  /** A copy of the main thread's pod directory. */
  readonly pods: PodDirectory;
}

export interface WorkerFence {
  readonly thread: WorkerThread;
  readonly start: EngineFenceStart;
  readonly context: FenceContext;
  readonly status: SharedFenceStatus;
  /** Stop it before closing the sockets. */
  readonly flood: FloodGuard;
  /** The rejections that are reported to the main thread. */
  readonly reports: PacedReports<Rejection>;
  post(message: FromFence): void;
  rules(): FenceRules;
  takeRules(rules: FenceRules): void;
  takePayloadRules(rules: PayloadRules): void;
  answered(address: string | undefined, upTo: number): void;
  /** Whether the frames in the inspection queues should be read soon. */
  isUrgent(): boolean;
  /**
   * Evaluates the pending frames whose deadline has passed. `nowMs` is on the loop's clock. Returns the next deadline
   * on that clock, or undefined if no frame is waiting.
   */
  expire(nowMs: number): number | undefined;
}

/** `onWaiting` is called when a frame is queued. The caller must then call `expire` until none is waiting. */
export function createWorkerFence(
  thread: WorkerThread,
  start: EngineFenceStart,
  post: (message: FromFence) => void,
  onWaiting: () => void,
): WorkerFence {
  const now = clockFrom(start.clockOffsetMs);
  const status = new SharedFenceStatus(start);
  const isReported = createRejectionSampler((address) => rules.admission.admits(address));
  const reports = paceReports<Rejection>(thread.loop.timers, (rejection) => post({ type: 'rejection', rejection }));
  const peers = createPeerTable(start.peersBuffer, start.peers);
  const { ownLabelMs } = createLabelProofs(peers, (address) => !isLabelProofAt(given.policy, rules.admission, address));
  const podsIn = (scope: PodScope) => otherPodsOf(thread.pods, scope, ownLabelMs);
  const payload = createWorkerPayload(
    start.payload,
    start.queues,
    now,
    (key) => post({ type: 'ring_key', key }),
    podsIn,
  );
  let given = start.rules;
  let rules = prepareRules(given);
  const queue = new PendingFramesQueue({
    ...start.waits,
    canAsk: () => rules.canAsk,
    starting: () => rules.starting,
    ask: (peer, question) => post({ type: 'unclear_peer', peer, question }),
    now,
  });
  const failedDials = createTokenBucket(CONNECTION_REPORTS.burst, CONNECTION_REPORTS.perSecond);
  const exchanges = createTokenBucket(CONNECTION_REPORTS.burst, CONNECTION_REPORTS.perSecond);
  const publishWaiting = () => status.set(STATUS.waitingFrames, queue.waiting());
  const context: FenceContext = {
    name: start.name,
    label: start.label,
    snapshot: () => rules.snapshot,
    admission: () => rules.admission,
    starting: () => rules.starting,
    pendingFrames: {
      wait(peer, bytes, again) {
        const waits = queue.wait(peer, bytes, again);
        if (waits) {
          publishWaiting();
          onWaiting();
        }
        return waits;
      },
      ask: (peer) => queue.ask(peer),
      answered: (address, upTo) => queue.answered(address, upTo),
      isUnanswered: (address) => queue.isUnanswered(address),
      waiting: () => queue.waiting(),
    },
    peers,
    counters: createCounters(start.counterBuffer),
    payload,
    now,
    onRejection(rejection) {
      flood.rejected(rejection);
      if (isReported(rejection)) reports.add(rejection);
    },
    onLabelOverMtu: (datagram) => post({ type: 'label_over_mtu', datagram }),
    onFailedDial(dial) {
      if (failedDials.take(now())) post({ type: 'failed_dial', dial });
    },
    onExchange(exchange) {
      if (exchanges.take(now())) post({ type: 'exchange', exchange });
    },
    onFault: (fault) => post({ type: 'fault', fault }),
  };
  shareAppSeals(context, status.flag(STATUS.appSeals));
  const flood = new FloodGuard({
    calls: thread.calls,
    timers: thread.loop.timers,
    now,
    label: start.label,
    rules: start.rules,
    packetsPerSecond: start.floodPacketsPerSecond,
    loopbackPasses: true,
    counterBuffer: start.counterBuffer,
    counters: context.counters,
    onActive: (active) => status.set(STATUS.floodGuard, active ? 1 : 0),
    onFault: context.onFault,
  });
  return {
    thread,
    start,
    context,
    status,
    flood,
    reports,
    post,
    rules: () => given,
    takeRules(next) {
      given = next;
      rules = prepareRules(next);
      flood.takeRules(next);
    },
    takePayloadRules: payload.change,
    isUrgent: payload.isUrgent,
    answered(address, upTo) {
      queue.answered(address, upTo);
      publishWaiting();
    },
    expire(loopNowMs) {
      const nowMs = now();
      const nextMs = queue.expire(nowMs);
      publishWaiting();
      return nextMs === undefined ? undefined : loopNowMs + Math.max(0, nextMs - nowMs);
    },
  };
}

/** Converts FenceRules to the form that evaluation uses, as one value, so no frame sees a partial update. */
function prepareRules({ policy, admission, starting }: FenceRules) {
  return {
    snapshot: createSnapshot(policy),
    admission: createAdmission(admission),
    starting,
    canAsk: canAsk(admission),
  };
}

/**
 * Lets a fence in the engine thread decrypt, quarantine and inspect frames. The rules arrive in messages from the main
 * thread. Frames to inspect go to the main thread through queues.
 */
interface WorkerPayload extends PayloadAccess {
  /** Takes effect with the next packet. */
  change(rules: PayloadRules): void;
  /** Whether the frames in the inspection queues should be read soon (createInspectionWriter). */
  isUrgent(): boolean;
}

/** Without `queues`, nothing is inspected. `onRingKey` is called when the members switch to another key. */
export function createWorkerPayload(
  rules: PayloadRules,
  queues: InspectionQueues | undefined,
  now: () => number,
  onRingKey: (key: Uint8Array) => void = () => undefined,
  podsIn?: (scope: PodScope) => OtherPods,
): WorkerPayload {
  let keys: readonly Uint8Array[] = [];
  let keyring: Keyring | undefined;
  let quarantine: QuarantineSet | undefined;
  let reseal = false;
  const change = (next: PayloadRules): void => {
    // The fence's record of which key is in use is tied to the keyring object, and would be lost with a new one. So
    // replace the keyring only if the keys have changed.
    if (!sameKeys(keys, next.keys)) {
      keys = next.keys;
      keyring = keys.length > 0 ? createKeyring(keys) : undefined;
      if (keyring !== undefined) watchKeyOfRing(keyring, (at) => onRingKey(next.keys[at] ?? NO_BYTES));
    }
    quarantine =
      next.quarantine && createQuarantine(next.quarantine, next.quarantine.pods && podsIn?.(next.quarantine.pods));
    ({ reseal } = next);
  };
  change(rules);
  const inspection = queues === undefined ? undefined : createInspectionWriter(queues, now);
  return {
    keyring: () => keyring,
    reseal: () => reseal,
    quarantine: () => quarantine,
    room: inspection?.room ?? NO_PAYLOAD_ACCESS.room,
    packet: inspection?.packet ?? NO_PAYLOAD_ACCESS.packet,
    stream: inspection?.stream ?? NO_PAYLOAD_ACCESS.stream,
    change,
    isUrgent: inspection?.isUrgent ?? (() => false),
  };
}

const NO_BYTES = new Uint8Array(0);

function sameKeys(some: readonly Uint8Array[], others: readonly Uint8Array[]): boolean {
  return some.length === others.length && some.every((key, i) => sameBytes(key, others[i] ?? NO_BYTES));
}
