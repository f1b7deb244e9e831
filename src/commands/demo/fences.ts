/** The fences of the demo, one for each pod, and their admin API. */

import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { connect, createServer, Socket } from 'node:net';
import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { createEngines } from '../../control/fence/engines.ts';
import { Fence } from '../../control/fence/fence.ts';
import type { FenceSink } from '../../control/fence/parts.ts';
import { Rings } from '../../control/ring/rings.ts';
import { readCounters } from '../../core/policy/counters.ts';
import { REASON_SENTENCES } from '../../core/policy/reason.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import { type FenceConfig, type ListenMode, resolveFence } from '../../inputs/config/resolve.ts';
import { configSchema } from '../../inputs/config/schema.ts';
import { processState } from '../../modes/run/process.ts';
import { createReadyChecks } from '../../modes/run/ready-checks.ts';
import type { Endpoint, Rejection } from '../../proxy/contract.ts';
import { InspectionScheduler } from '../../proxy/inspection/scheduler.ts';
import type { ListenPath } from '../../proxy/listen/listen.ts';
import { type Network, OWN_NETWORK } from '../../proxy/network.ts';
import type { Story } from '../../report/admin/overview/model.ts';
import { startAdmin } from '../../report/admin/server.ts';
import type { Narrator } from './narrator.ts';
import { STREAMS_MAX } from './settings.ts';
import type { ConnectPod, PodSpec, Rejected, StoryFences } from './story.ts';
import { createBareTransport, type DemoTransport, type InboundHandler } from './transport.ts';

/** Where a member listens, behind its fence. */
export const appOf = ({ address, port }: Endpoint): Endpoint => ({ address, port: port + 1 });

export interface DemoFences extends StoryFences {
  readonly url: string;
  readonly connect: ConnectPod;
  stop(): Promise<void>;
}

type ListenFence = Fence<ListenPath>;

/** Makes a fence for each pod and starts the admin API. */
export async function openDemoFences(
  pods: readonly PodSpec[],
  adminPort: number,
  narrator: Narrator,
  story: () => Story,
): Promise<DemoFences> {
  // Silences the fences once they are forced to `observe`, because each would warn about every member and flood the
  // output.
  let isQuiet = false;
  const tell = tellFirst(pods, narrator);
  const sink: FenceSink = {
    rejection: (fence, rejection) => {
      if (!isQuiet) tell(fence, rejection);
    },
    fault: () => undefined,
    findings: () => undefined,
    absence: () => undefined,
    log: (fence, _level, message) => {
      if (!isQuiet) narrator.say('fence', `${fence} fence`, message);
    },
  };
  const shared = { sink, scheduler: new InspectionScheduler(), clock: SYSTEM_CLOCK, engines: createEngines() };
  const env = { ...shared, stateFile: undefined, adminPort: 0 };
  const rings = new Rings<Fence>({ clock: SYSTEM_CLOCK });
  const fences = new Map<string, ListenFence>();
  for (const pod of pods) {
    const config = configOf(pod);
    fences.set(pod.name, await Fence.createInside(config, rings.of(config), { ...env, network: networkOf(pod) }));
  }
  const all = [...fences.values()];
  const running = rings.fences;
  const readiness = createReadyChecks(running, { info: () => undefined, warn: () => undefined });
  const state = processState(rings, readiness);
  const admin = await startAdmin(state, { address: { address: '127.0.0.1', port: adminPort }, writeToken: '', story });
  readiness.start(SYSTEM_CLOCK);
  return {
    url: `http://${formatEndpoint(admin.address)}`,
    async connect({ name, endpoint }) {
      const fence = fences.get(name);
      if (fence === undefined) throw new Error(`no fence is named ${name}`);
      return {
        async transport(arrivals) {
          const transport = await createFencedTransport(fence.path, appOf(endpoint), arrivals);
          // Start the fence only after the app listens, or it would begin by reporting the app as unreachable.
          await fence.path.start().catch(async (error) => {
            await transport.stop();
            throw error;
          });
          rings.add(fence);
          return transport;
        },
        async close() {
          rings.remove(fence);
          await fence.path.stop();
        },
      };
    },
    rejected: () => sumRejected(all),
    isEnforcing: (cluster) =>
      running.every(({ config, adoption }) => config.cluster !== cluster || adoption.machine.stage() === 'enforce'),
    async observe() {
      isQuiet = true;
      const request = { stage: 'observe', force: true, origin: 'api', by: 'the demo' } as const;
      await Promise.all(running.map(({ adoption }) => adoption.machine.request(request)));
    },
    async stop() {
      readiness.stop('stopping');
      await admin.stop();
    },
  };
}

/**
 * A real pod has its own network namespace, so its fence connects from the pod's address. Demo pods share the loopback
 * interface, where the kernel would choose 127.0.0.1 as the source. The other ring would count that address as one more
 * member, so set the source address explicitly.
 */
function networkOf({ endpoint }: PodSpec): Network {
  return { ...OWN_NETWORK, connect: (to, from = endpoint.address) => OWN_NETWORK.connect(to, from) };
}

/**
 * Returns the configuration of a fence in listen mode at `enforce`. A configuration file cannot specify this
 * combination for an app that sets no cluster label, because the app's outbound packets would bypass the fence and stay
 * unlabelled. The combination is safe in the demo, because demo members send all traffic through their fences from the
 * start.
 */
function configOf({ name, cluster, endpoint }: PodSpec): FenceConfig & { readonly mode: ListenMode } {
  const app = appOf(endpoint);
  // Shorten the warm-up of merge detection, because the default is longer than the whole demo.
  const limits = { mergeWarmUp: '1s' };
  const file = configSchema.parse({
    fences: [
      {
        name,
        cluster,
        listen: formatEndpoint(endpoint),
        app: { address: formatEndpoint(app), transport: 'native' },
        // Without an allowlist, the reports would advise adding one to a file that the demo does not have.
        admit: { names: [name.replace(/\d+$/, '*')] },
        limits,
      },
    ],
  });
  const [fence] = file.fences;
  if (fence === undefined) throw new TypeError('the demo configuration has no fence');
  const mode = { kind: 'listen', listen: endpoint, app, appInside: true } as const;
  return { ...resolveFence(fence), stage: 'enforce', ceiling: undefined, mode };
}

/** Returns a callback that prints only the first rejection for each fence, direction, kind and reason. */
function tellFirst(pods: readonly PodSpec[], narrator: Narrator): (fence: string, rejection: Rejection) => void {
  const told = new Set<string>();
  return (fence, { direction, kind, reason, peer, label, wouldRejectAt }) => {
    const key = `${fence} ${direction} ${kind} ${reason}`;
    if (wouldRejectAt !== undefined || told.has(key)) return;
    told.add(key);
    const who = pods.find(({ endpoint }) => endpoint.address === peer.address)?.name ?? 'an unknown peer';
    const shown = label.length === 0 ? '' : ` "${escapeBytes(label)}"`;
    const what = kind === 'packet' ? 'packets' : 'connections';
    const way = direction === 'inbound' ? 'from' : 'to';
    narrator.say('fence', `${fence} fence`, `rejects ${what} ${way} ${peer.address} (${who}): ${reason}${shown}`);
    narrator.say('dim', '', REASON_SENTENCES[reason]);
  };
}

function sumRejected(fences: readonly ListenFence[]): Rejected {
  const { rejected } = readCounters(fences.flatMap((fence) => [...fence.counterBuffers()]));
  const sum = (wanted: 'packet' | 'stream') =>
    rejected.filter(({ kind }) => kind === wanted).reduce((total, { value }) => total + value, 0);
  return { packets: sum('packet'), streams: sum('stream') };
}

/**
 * Creates the transport of a fenced member. It listens on `app`, where the fence expects its app, and sends everything
 * through the fence. Outbound connections reach the fence through a loopback listener, the gate. Rejects with the
 * system's error if `app` cannot be bound.
 */
export async function createFencedTransport(
  path: Pick<ListenPath, 'outboundPacket' | 'outboundStream'>,
  app: Endpoint,
  arrivals: InboundHandler,
): Promise<DemoTransport> {
  const bare = await createBareTransport(app, arrivals);
  const gate = await openGate(app.address, (socket, to) => path.outboundStream(socket, to)).catch(async (error) => {
    await bare.stop();
    throw error;
  });
  return {
    sendPacket: (to, packet) => path.outboundPacket(packet, to),
    // The fence uses one socket per peer to deliver packets to the app. It treats the app's replies to that socket as
    // outbound traffic for that peer.
    answerPacket: bare.answerPacket,
    dial: gate.dial,
    async stop() {
      await Promise.all([bare.stop(), gate.stop()]);
    },
  };
}

/**
 * The member dials its fence through a loopback listener, the gate. The gate closes an accepted connection if it cannot
 * confirm within this time that the member opened it.
 */
const GATE_TIMEOUT_MS = 2_000;

interface Gate {
  dial(to: Endpoint): Socket;
  stop(): Promise<void>;
}

/**
 * Opens the gate, a loopback listener that the member dials. The gate finds each connection's real target from its
 * source port, and passes the accepted socket and that target to `forward`. It drops connections from other clients.
 */
async function openGate(address: string, forward: (socket: Socket, to: Endpoint) => void): Promise<Gate> {
  const targets = new Map<number, Endpoint>();
  const arrived = new Map<number, Socket>();
  const open = new Set<Socket>();
  let stopped = false;
  const match = (port: number) => {
    const to = targets.get(port);
    const socket = arrived.get(port);
    if (to === undefined || socket === undefined) return;
    targets.delete(port);
    arrived.delete(port);
    forward(socket, to);
  };
  const server = createServer({ allowHalfOpen: true, pauseOnConnect: true }, (socket) => {
    const port = socket.remotePort ?? 0;
    socket.on('error', () => socket.destroy());
    arrived.set(port, socket);
    setTimeout(() => {
      // If no dial from this source port has been registered by now, the connection did not come from the member.
      if (arrived.get(port) === socket) arrived.delete(port) && socket.destroy();
    }, GATE_TIMEOUT_MS).unref();
    match(port);
  });
  server.maxConnections = STREAMS_MAX;
  server.listen(0, address);
  await once(server, 'listening');
  const gatePort = (server.address() as AddressInfo).port;
  return {
    dial(to) {
      if (stopped) return new Socket().destroy(new Error('the member has stopped'));
      const socket = connect({ port: gatePort, host: address, localAddress: address, allowHalfOpen: true });
      open.add(socket);
      let port = 0;
      socket.once('connect', () => {
        port = socket.localPort ?? 0;
        targets.set(port, to);
        match(port);
      });
      socket.on('close', () => {
        open.delete(socket);
        if (targets.get(port) === to) targets.delete(port);
      });
      return socket;
    },
    async stop() {
      if (stopped) return;
      stopped = true;
      for (const socket of [...open, ...arrived.values()]) socket.destroy();
      server.close();
    },
  };
}
