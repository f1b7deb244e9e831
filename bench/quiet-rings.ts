/** What a gateway costs in serf rings in which nothing happens. */
import type { LabPod } from '../test/lab/gateway.ts';
import type { Lab } from '../test/lab/lab.ts';
import { arrivedAt, openUdpArm, sendDatagrams } from './datagrams.ts';
import { gossipPacket } from './payloads.ts';
import { CORES, pin, sleep, start, usageOver } from './processes.ts';
import { figure, median, megabytes, type Pace, percent, ratio, type Section } from './section.ts';
import { APP_UID, addSender, GOSSIP_PORT, guard, inLab, openGateway, SENDERS } from './stand.ts';

const RINGS = 6;
const PODS = 60;
const NEW_PODS = 7;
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
  method: ({ windowMs }) =>
    `${PODS} real serf agents in ${RINGS} rings. Over the same ${windowMs / 1_000} s and on the same core, the C forwarder (\`bench/native\`) carries as many datagrams (${QUIET_RATE} a second)
and does nothing else. A new pod's wait lasts from its network namespace to its fence's rules and sockets, and is the median of ${NEW_PODS} further pods.`,
  columns: ['the gateway', 'C', 'gateway ÷ C', "the gateway's memory", "a new pod's wait"],
  measure: (addRow, pace) =>
    addRow(`a gateway of ${PODS} pods in quiet rings`, () => inLab((lab) => measureGateway(lab, pace))),
};

async function measureGateway(lab: Lab, { settleMs, windowMs }: Pace): Promise<readonly string[]> {
  const addPod = (number: number): LabPod => {
    const host = lab.addHost(`pod-${number}`);
    return { host, name: host.name, release: `ring-${number % RINGS}` };
  };
  const pods = Array.from({ length: PODS }, (_, i) => addPod(i));
  for (const [i, { host }] of pods.entries()) {
    start(host, CORES.load, 'serf', serfArgs(host.ipv4, i < RINGS ? undefined : pods[i % RINGS]?.host.ipv4), APP_UID);
    await sleep(JOIN_PAUSE_MS);
  }
  const gateway = await openGateway(lab, {});
  await guard(gateway, pods);
  const { pid } = gateway.process();
  pin(pid, CORES.proxy);
  const packet = gossipPacket();
  const forwarder = await openUdpArm(lab, 'c', packet);
  await sendDatagrams(addSender(lab), forwarder.listen, packet, { sources: SENDERS, rate: QUIET_RATE });
  await sleep(settleMs);
  const before = await arrivedAt(forwarder);
  const { ours, c } = await usageOver({ ours: [pid], c: [forwarder.pid] }, windowMs);
  const rate = (1_000 * ((await arrivedAt(forwarder)) - before)) / windowMs;
  if (rate < 0.95 * QUIET_RATE) throw new Error(`the C forwarder carried only ${figure(rate)} datagrams a second`);
  const waitsMs: number[] = [];
  for (let i = 0; i < NEW_PODS; i++) {
    pods.push(addPod(PODS + i));
    waitsMs.push(await guard(gateway, pods));
  }
  return [percent(ours.cpu), percent(c.cpu), ratio(ours.cpu / c.cpu), megabytes(ours.mb), `${median(waitsMs)} ms`];
}
