/** What a gateway costs in serf rings in which nothing happens. */
import type { Dist } from '../test/lab/dist.ts';
import type { LabPod } from '../test/lab/gateway.ts';
import type { Lab } from '../test/lab/lab.ts';
import { BUILDS, type Build, copyOf, forBothBuilds, rowName } from './builds.ts';
import { arrivedAt, openUdpArm, sendDatagrams } from './datagrams.ts';
import { gossipPacket } from './payloads.ts';
import { CORES, pin, sleep, start, usageOver } from './processes.ts';
import { inRounds, valuesOf } from './rounds.ts';
import {
  type AddRow,
  figure,
  gatewayPace,
  median,
  megabytes,
  type Pace,
  percent,
  ratio,
  type Section,
} from './section.ts';
import { APP_UID, addSender, GOSSIP_PORT, guard, inLab, openGateway, SENDERS } from './stand.ts';

const RINGS = 6;
const PODS = 60;
const NEW_PODS = 15;
/** Both gateways share a core, so a new pod must not arrive while the other gateway is still busy with its own. */
const NEW_POD_PAUSE_MS = 1_500;
const JOIN_PAUSE_MS = 50;
/** Datagrams a second that the fences of quiet pods carry: each member sends a ping and an ack, and gets both. */
const QUIET_RATE = 4 * PODS;

export function serfArgs(address: string, seed: string | undefined): readonly string[] {
  return [
    ...['agent', `-node=member-${address}`, `-bind=${address}:${GOSSIP_PORT}`, `-rpc-addr=${address}:7373`],
    ...['-log-level=err', ...(seed === undefined ? [] : [`-retry-join=${seed}`, '-retry-interval=1s'])],
  ];
}

export const QUIET_GATEWAY: Section = {
  title: 'A gateway of quiet serf pods',
  method: (pace) =>
    `${PODS} real serf agents in ${RINGS} rings, for each build, settle for ${gatewayPace(pace).settleMs / 1_000} s. Over the same ${pace.windowMs / 1_000} s and on the same core, the C forwarder (\`bench/native\`) carries as many datagrams (${QUIET_RATE} a second)
and does nothing else. A new pod's wait lasts from its network namespace to its fence's rules and sockets, and is the median of ${NEW_PODS} further pods.`,
  columns: ['the gateway', 'C', 'gateway ÷ C', "the gateway's memory", "a new pod's wait"],
  measure: (addRow, pace) =>
    inLab((current) => inLab((released) => measureGateways({ current, released }, addRow, gatewayPace(pace)))),
};

async function measureGateways(labs: Record<Build, Lab>, addRow: AddRow, { settleMs, windowMs }: Pace): Promise<void> {
  const nodes = await forBothBuilds((build) => startNode(labs[build], copyOf(build)));
  const packet = gossipPacket();
  const forwarder = await openUdpArm(labs.current, 'c', packet);
  await sendDatagrams(addSender(labs.current), forwarder.listen, packet, { sources: SENDERS, rate: QUIET_RATE });
  await sleep(settleMs);
  const before = await arrivedAt(forwarder);
  const pids = { current: [nodes.current.pid], released: [nodes.released.pid], c: [forwarder.pid] };
  const usage = await usageOver(pids, windowMs);
  const rate = (1_000 * ((await arrivedAt(forwarder)) - before)) / windowMs;
  if (rate < 0.95 * QUIET_RATE) throw new Error(`the C forwarder carried only ${figure(rate)} datagrams a second`);
  const arms = BUILDS.map((proxy) => ({ proxy }));
  const waitsMs = await inRounds(arms, NEW_PODS, ({ proxy }) => nodes[proxy].addPod());
  for (const build of BUILDS) {
    const { cpu, mb } = usage[build];
    await addRow(rowName(`a gateway of ${PODS} pods in quiet rings`, build), async () => [
      percent(cpu),
      percent(usage.c.cpu),
      ratio(cpu / usage.c.cpu),
      megabytes(mb),
      `${median(valuesOf(waitsMs, build))} ms`,
    ]);
  }
}

interface QuietNode {
  /** The gateway's process id. */
  readonly pid: number;
  /** Resolves with the time until the new pod has its fence, ms. */
  addPod(): Promise<number>;
}

async function startNode(lab: Lab, dist: Dist): Promise<QuietNode> {
  const newPod = (number: number): LabPod => {
    const host = lab.addHost(`pod-${number}`);
    return { host, name: host.name, release: `ring-${number % RINGS}` };
  };
  const pods = Array.from({ length: PODS }, (_, i) => newPod(i));
  for (const [i, { host }] of pods.entries()) {
    start(host, CORES.load, 'serf', serfArgs(host.ipv4, i < RINGS ? undefined : pods[i % RINGS]?.host.ipv4), APP_UID);
    await sleep(JOIN_PAUSE_MS);
  }
  const gateway = await openGateway(lab, dist, {});
  await guard(gateway, pods);
  const { pid } = gateway.process();
  pin(pid, CORES.proxy);
  return {
    pid,
    async addPod() {
      await sleep(NEW_POD_PAUSE_MS);
      pods.push(newPod(pods.length));
      return guard(gateway, pods);
    },
  };
}
