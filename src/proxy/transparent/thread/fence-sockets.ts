/** Opens and closes a fence's sockets in the engine thread: UDP, TCP, and those for the kernel fallback. */

import type { Cut, HoldSettings, PeerPod } from '../../contract.ts';
import { openHoldChannel } from '../hold/channel.ts';
import { driveKernelPath } from '../hold/kernel-path.ts';
import { keepLease } from '../hold/lease.ts';
import { ProofSchedule } from '../hold/proof-schedule.ts';
import { sendProof } from '../hold/proof-sender.ts';
import { type OpenStreams, openRawStreams } from '../tcp/streams.ts';
import { openPackets } from '../udp/packets.ts';
import { STATUS } from './messages.ts';
import type { WorkerFence } from './worker-fence.ts';

interface OpenHold {
  setPeerPods(pods: readonly PeerPod[]): void;
  releasePeers(): void;
  stop(): void;
}

export interface FenceSockets {
  /** Undefined if the fence does not use the kernel fallback. */
  readonly hold: Omit<OpenHold, 'stop'> | undefined;
  selfTest(nonce: Uint8Array): void;
  endSelfTest(nonce: Uint8Array): void;
  /** Writes the number of open TCP streams to the fence's `status`, which the main thread can read. */
  publish(): void;
  /** Closes all sockets, and returns the number of streams that were still open. */
  stop(): Cut;
}

/** Opens the sockets of a fence. On failure it closes everything and throws a StartError or a SystemError. */
export function openSockets(fence: WorkerFence): FenceSockets {
  const { start, status } = fence;
  // Open UDP before TCP. After an app has joined over TCP, it announces itself over UDP for half a second. That gossip
  // would be lost if UDP were not open yet.
  const packets = openPackets(fence);
  let streams: OpenStreams | undefined;
  let hold: OpenHold | undefined;
  try {
    if (start.streams !== undefined) streams = openRawStreams(fence, start.streams);
    if (start.hold !== undefined) hold = openHold(fence, start.hold);
  } catch (error) {
    streams?.stop();
    packets.stop();
    throw error;
  }
  return {
    hold,
    selfTest: packets.selfTest,
    endSelfTest: packets.endSelfTest,
    publish() {
      if (streams === undefined) return;
      const { inbound, outbound } = streams.counts();
      status.set(STATUS.streamsInbound, inbound);
      status.set(STATUS.streamsOutbound, outbound);
    },
    stop() {
      hold?.stop();
      packets.stop();
      const cut = { streams: streams?.stop() ?? 0, sessions: 0 };
      fence.reports.flush();
      return cut;
    },
  };
}

/** Starts renewing the lease, and opening and closing the kernel path. Throws a SystemError. */
function openHold({ thread, start, context, rules, post, status }: WorkerFence, settings: HoldSettings): OpenHold {
  const channel = openHoldChannel(thread.calls, start.port, start.families);
  const proofs = new ProofSchedule((kind, pod) => sendProof(thread.calls, kind, pod), context.peers);
  const lease = keepLease({
    channel,
    proofs,
    settings,
    rules,
    renewals: thread.renewals,
    now: context.now,
    wallNow: Date.now,
    isBlocked: () => status.get(STATUS.isBlocked) === 1,
    onRules: (haveHold) => status.set(STATUS.hasHold, haveHold ? 1 : 0),
    onAbsence: (absence) => post({ type: 'absence', absence }),
    onUnmarked: (addresses) => post({ type: 'unmarked', addresses }),
  });
  const drive = driveKernelPath(channel, context.counters.inKernel);
  const endKernelPath = thread.renewals(() => drive(rules().isKernelPathOpen === true, context.now()));
  return {
    setPeerPods(pods) {
      proofs.setPods(pods);
      lease.renew();
    },
    releasePeers: () => proofs.release(),
    stop() {
      endKernelPath();
      drive(false, context.now());
      lease.stop();
      channel.close();
    },
  };
}
