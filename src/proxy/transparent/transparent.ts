/**
 * The data path for transparent mode. The kernel rules (kernel/rules.ts) redirect the gossip port's traffic to the
 * proxy port, so the app needs no changes and sees its peers' addresses. A separate engine thread (`engine`) handles
 * the traffic, except for connections that need Node.js sockets. Needs Linux and CAP_NET_RAW.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { every, SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { sameBytes } from '../../core/protocol/label.ts';
import { createRecentAbsences } from '../absences.ts';
import { hasIpv6 } from '../addresses.ts';
import { createAppHealth, noteSealOfMember, shareAppSeals } from '../app.ts';
import { type Absence, type Cut, type DataPath, type FenceContext, type OpenCounts, StartError } from '../contract.ts';
import { OWN_NETWORK } from '../network.ts';
import { AppCheck } from './app-check.ts';
import { type HoldChannel, openHoldChannel } from './hold/channel.ts';
import { reportClosedPort } from './hold/closed-port.ts';
import { watchForMissingHold } from './hold/missing-hold.ts';
import { SharedPortWatch, trackOtherSockets } from './hold/shared-ports.ts';
import { type BypassWatch, watchBypass } from './kernel/bypass.ts';
import { createDeliveryTest, watchDelivery } from './kernel/delivery.ts';
import { HOST_LAYOUT } from './kernel/layout.ts';
import { PortWatch, takenText } from './kernel/port-watch.ts';
import { PROBE_EVERY_MS } from './kernel/port-watch-rules.ts';
import { hasSecondGateway, proveRules } from './kernel/proof.ts';
import { whyNotReady } from './kernel/self-test.ts';
import { uidOfUser } from './kernel/users.ts';
import { boundSocketsOn, createClosedPortTest, listenersOn } from './listeners.ts';
import type { TransparentOptions } from './options.ts';
import { takeNetRaw } from './sockets.ts';
import { type Family, inNamespace, loadSyscalls, type Syscalls } from './syscalls.ts';
import type { OpenStreams } from './tcp/streams.ts';
import type { EngineFence, EngineFenceEvents, LinuxEngine } from './thread/engine.ts';
import {
  createSharedMemory,
  type EngineFenceStart,
  monotonicMs,
  SharedFenceStatus,
  type SharedMemory,
  STATUS,
} from './thread/messages.ts';

/**
 * How long `isPortClosedNow` caches the result that the app's port is closed. The cache keeps a flood from triggering a
 * check for each frame.
 */
const CLOSED_FRESH_MS = 20;
/** How often a draining fence checks for the app's exit and its last frames. The interval delays shutdown. */
const DRAIN_CHECK_MS = 200;
/**
 * How long the fence keeps forwarding an app's last frames after the app has exited. The deadline is extended by the
 * longest time that a frame may wait for a peer lookup.
 */
const FLUSH_MS = 1_000;

/** Returns the options for a fence on a host, whose app runs as `user`. Rejects with a StartError. */
export async function hostOptions(user: string | number): Promise<Pick<TransparentOptions, 'appUid' | 'marks'>> {
  return { appUid: await uidOfUser(user), marks: HOST_LAYOUT.marks };
}

/** All fences of a gateway share one watch, which bounds its cost. */
const sharedPorts = new SharedPortWatch(SYSTEM_CLOCK);

/** Creates the data path for transparent mode. It opens nothing until `start` is called. */
export function createTransparentPath(
  context: FenceContext,
  options: TransparentOptions,
  engine: LinuxEngine,
): DataPath {
  const { port, uid, worker, network } = options;
  const memory = createSharedMemory();
  const status = new SharedFenceStatus(memory);
  const health = createAppHealth(context, status.flag(STATUS.appUp));
  shareAppSeals(context, status.flag(STATUS.appSeals));
  let families: readonly Family[] = [4];
  let fence: EngineFence | undefined;
  /** The streams that the main thread handles. */
  let nodeStreams: OpenStreams | undefined;
  let stopAppChecks = () => {};
  let channel: HoldChannel | undefined;
  let bypass: BypassWatch | undefined;
  let stopDeliveryTests = () => {};
  let blockage: string | undefined;
  let stopPortWatch = () => {};
  let stopSharedPortWatch = () => {};
  let isTaken = false;
  const members = (): readonly string[] => {
    const { admission, addresses } = worker.rules();
    return [...new Set([...admission.dns, ...(addresses?.members ?? [])])];
  };

  const absences = createRecentAbsences();
  let unmarked: readonly string[] | undefined;
  const onUnmarked = (addresses: readonly string[]) => {
    unmarked = addresses;
  };
  const onAbsence = (absence: Absence) => {
    absences.add(absence);
    context.onAbsence?.(absence);
  };

  const hasHold = () => status.get(STATUS.hasHold) === 1;
  const onRulesWork =
    network === OWN_NETWORK && options.hold !== undefined
      ? watchForMissingHold(hasHold, context.now, context.onFault)
      : undefined;

  const app = new AppCheck(context, options, health);
  /** When `isPortClosedNow` last found the port closed. */
  let closedMs = Number.NEGATIVE_INFINITY;
  /** The system calls in the app's network namespace, once the fence has started. */
  let appCalls: Syscalls | undefined;

  const counts = (): OpenCounts => {
    const here = nodeStreams?.counts();
    return {
      sessions: 0,
      streamsInbound: here?.inbound ?? status.get(STATUS.streamsInbound),
      streamsOutbound: here?.outbound ?? status.get(STATUS.streamsOutbound),
      sessionEvictions: 0,
      waitingFrames: context.pendingFrames.waiting() + status.get(STATUS.waitingFrames),
    };
  };

  const close = async (): Promise<Cut> => {
    stopAppChecks();
    channel?.close();
    stopDeliveryTests();
    stopPortWatch();
    stopSharedPortWatch();
    bypass?.stop();
    const cutHere = nodeStreams?.stop() ?? 0;
    const open = fence;
    fence = undefined;
    const { streams, sessions } = (await open?.stop()) ?? { streams: 0, sessions: 0 };
    return { streams: streams + cutHere, sessions };
  };

  return {
    engine: 'linux',
    async start() {
      refuseStart(uid);
      const own = await loadSyscalls();
      const calls = inNamespace(own, network.namespace);
      appCalls = calls;
      const maySharePorts = calls.sharesPorts && options.hold !== undefined;
      const onOpened = maySharePorts ? trackOtherSockets(() => boundSocketsOn(calls, options.proxyPort)) : undefined;
      families = network.inside(hasIpv6) ? [4, 6] : [4];
      if (families.length === 1)
        context.onFault({ code: 'ipv6_absent', message: 'this network namespace has no IPv6: only IPv4 is fenced' });
      try {
        const start = fenceStart(context, options, memory, families);
        // Open the fence in the engine thread first, so that UDP is open before TCP (thread/fence-sockets.ts).
        fence = engine.open(
          { ...engineEvents(context, options, () => void close()), onAbsence, onUnmarked },
          start,
          worker.pods,
          worker.podRequests,
        );
        await fence.ready();
        if (start.streams === undefined) {
          const { openNodeStreams } = await import('./tcp/node-streams.ts');
          nodeStreams = await openNodeStreams(context, options, families, health);
        }
        if (fence === undefined) return;
        takeNetRaw(own);
        if (options.hold !== undefined)
          channel = openHoldChannel({ ...calls, marks: options.marks ?? calls.marks }, port, []);
      } catch (error) {
        await close();
        throw error;
      }
      const isClosedNow = createClosedPortTest(calls, port);
      stopAppChecks = app.start(SYSTEM_CLOCK, isClosedNow, channel && reportClosedPort(channel.give));
      if (onOpened !== undefined) {
        stopSharedPortWatch = sharedPorts.add({
          isShared: () => hasSecondGateway({ ...options, calls, families }),
          backlogged: onOpened(),
          // A starting fence needs the frames, to learn its stage.
          setYielding: (isYielding) => status.set(STATUS.isBlocked, Number(isYielding && !context.starting())),
        });
      }
      // The remaining checks do not run in a gateway. A gateway detects other programs on its pods' gossip ports
      // separately. It does not read the kernel's counters of dropped packets (kernel/bypass.ts), because each read
      // starts a child process.
      if (network !== OWN_NETWORK) return;
      bypass = watchBypass(port);
      stopPortWatch = watchPort(new PortWatch(own, [port]), (found) => {
        isTaken = found;
      });
      if (options.appUid === undefined) return;
      stopDeliveryTests = watchDelivery({
        clock: SYSTEM_CLOCK,
        members,
        peers: () => context.peers.records(context.now()),
        test: createDeliveryTest({ ...own, marks: HOST_LAYOUT.marks }, SYSTEM_CLOCK),
        onResult(found) {
          blockage =
            found &&
            `gossip cannot pass through the fence, so the kernel fallback (nftables rules) now handles it: ${found}`;
          status.set(STATUS.isBlocked, found === undefined ? 0 : 1);
        },
      });
    },
    counts,
    // While gossip is blocked, the fence's connections to the app fail even though the app is running.
    appUp: () => (blockage === undefined ? health.up() : app.isListening()),
    isPortClosed: () => app.isPortClosed(),
    checkApp: () => app.check(),
    appListenerId: () => app.listenerId(),
    whyBypassed: () => app.whyBypassed(),
    isPortClosedNow() {
      if (fence === undefined || appCalls === undefined) return undefined;
      if (context.now() - closedMs < CLOSED_FRESH_MS) return true;
      const listeners = listenersOn(appCalls, port);
      if (listeners?.length === 0) closedMs = context.now();
      return listeners && listeners.length === 0;
    },
    bypassDropped: () => bypass?.dropped(),
    hasHold,
    isBlocked: () => blockage !== undefined,
    whyTaken: () => (isTaken ? takenText([port]) : undefined),
    absences: () => absences.recent(context.now()),
    unmarked: () => unmarked,
    floodGuard: () => status.get(STATUS.floodGuard) === 1,
    async notReady() {
      if (fence === undefined) return { path: ['the sockets are not open'], app: [] };
      const beganMs = context.now();
      const problems = await fence.selfTest(families);
      if (problems.size === 0) onRulesWork?.(beganMs);
      const why = [...problems].map(([family, problem]) => whyNotReady(family, problem));
      await app.check();
      // The self-test sends a datagram through the nftables rules. A program that blocks gossip often drops that
      // datagram too. Do not report the failed self-test in that case, because reinstalling the rules would not help.
      if (blockage !== undefined) return { path: [], app: [...app.problems(), blockage] };
      return { path: why, app: app.problems() };
    },
    async proveRules(gossipFamilies) {
      const own = await loadSyscalls();
      const open = fence;
      if (open === undefined) throw new Error('the sockets are not open');
      const calls = inNamespace(own, network.namespace);
      return proveRules({
        ...options,
        calls,
        families,
        gossipFamilies,
        members: members(),
        selfTest: () => open.selfTest(families),
      });
    },
    async hasSecondGateway() {
      return hasSecondGateway({ ...options, calls: inNamespace(await loadSyscalls(), network.namespace), families });
    },
    setPeerPods: (pods) => fence?.setPeerPods(pods),
    releasePeers: () => fence?.releasePeers(),
    rulesChanged: () => fence?.takeRules(worker.rules()) ?? Promise.resolve(),
    answered(address) {
      context.pendingFrames.answered(address);
      fence?.answered(address);
    },
    payloadRulesChanged: () => fence?.takePayloadRules(worker.payload()),
    counterBuffers: () => [memory.counterBuffer],
    async drain(graceMs) {
      const endMs = performance.now() + graceMs;
      await waitWhile(async () => fence !== undefined && (await app.isFencedAppListening()), endMs);
      // The app writes its leave message to a socket and exits immediately. The fence may not have forwarded that
      // message yet, so wait for it.
      const isBusy = ({ waitingFrames, streamsOutbound }: OpenCounts) => waitingFrames + streamsOutbound > 0;
      const flushEndMs = Math.min(endMs, performance.now() + worker.waits.waitMs + FLUSH_MS);
      // The engine thread normally updates `counts()` with a delay. Sending the fence's rules to that thread again
      // forces an immediate update.
      await Promise.race([fence?.takeRules(worker.rules()), sleep(DRAIN_CHECK_MS, undefined, { ref: false })]);
      await waitWhile(async () => fence !== undefined && isBusy(counts()), flushEndMs);
    },
    stop: close,
  };
}

/** Probes the port periodically, and returns a function that stops the probes. */
function watchPort(watch: PortWatch, onResult: (isTaken: boolean) => void): () => void {
  const report = () => onResult(watch.isTaken() === true);
  const stop = every(SYSTEM_CLOCK, PROBE_EVERY_MS, report);
  report();
  return () => {
    stop();
    watch.close();
  };
}

async function waitWhile(holds: () => Promise<boolean>, endMs: number): Promise<void> {
  while (await holds()) {
    const leftMs = endMs - performance.now();
    if (leftMs <= 0) return;
    await sleep(Math.min(leftMs, DRAIN_CHECK_MS));
  }
}

function refuseStart(uid: number): void {
  if (process.platform !== 'linux') throw new StartError('not_linux', 'transparent mode needs Linux');
  const own = process.getuid?.();
  if (own !== uid) {
    const why = `the nftables rules exempt only that uid's traffic. This process has uid ${own}, so the rules would redirect its own traffic back to it`;
    throw new StartError('wrong_uid', `run as uid ${uid}: ${why}`);
  }
}

export function fenceStart(
  context: FenceContext,
  { worker, network, streams, proxyPort, port, tcpSource, hold, marks }: TransparentOptions,
  memory: SharedMemory,
  families: readonly Family[],
): EngineFenceStart {
  const { label, queues, peersBuffer, peers, waits, floodPacketsPerSecond } = worker;
  const needsNode = streams.tls !== undefined || streams.transport === 'alertmanager';
  return {
    ...memory,
    label,
    queues,
    peersBuffer,
    peers,
    waits,
    floodPacketsPerSecond,
    proxyPort,
    port,
    tcpSource,
    families,
    hold,
    marks,
    name: context.name,
    namespace: network.namespace,
    rules: worker.rules(),
    payload: worker.payload(),
    streams: needsNode ? undefined : streams,
    clockOffsetMs: context.now() - monotonicMs(),
  };
}

/** Returns the handlers for a fence's events from the engine thread. `close` closes its main-thread resources. */
export function engineEvents(
  context: FenceContext,
  { worker }: Pick<TransparentOptions, 'worker'>,
  close: () => void,
): EngineFenceEvents {
  return {
    onRejection: context.onRejection,
    onFailedDial: (dial) => context.onFailedDial?.(dial),
    onExchange: (exchange) => context.onExchange?.(exchange),
    onLabelOverMtu: (datagram) => context.onLabelOverMtu?.(datagram),
    onFault: context.onFault,
    onUnclearPeer: worker.ask,
    onInspect: worker.inspect,
    onRingKey(ringKey) {
      // Search by the key's bytes, because a reload of the key files may have changed its index.
      const key = worker.payload().keys.findIndex((known) => sameBytes(known, ringKey));
      const keyring = context.payload.keyring();
      if (key >= 0 && keyring !== undefined) noteSealOfMember({ keyring, key });
    },
    onDeath(why) {
      const message = `the engine thread died (${why}), so the process is exiting`;
      close();
      context.onFault({ code: 'worker_died', message });
      // Throw an uncaught exception, so that the process exits and is restarted. This works in any program that embeds
      // this code. The `ringfence` command also flushes its log, and exits with code 1. Until the restart, the kernel
      // fallback handles gossip.
      setImmediate(() => {
        throw new Error(message);
      });
    },
  };
}
