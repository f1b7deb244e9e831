/** What a gateway costs that guards the pods of a busy node. */
import type { LabPod } from '../test/lab/gateway.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { sunk } from './measures.ts';
import { gossipPacket } from './payloads.ts';
import { CORES, costOver, native, type Program, pinToProxyCore, proxyCpuMs, sleep, start } from './processes.ts';
import { ADMIT, APP_UID, GOSSIP_PORT, guard, openArm, openGateway, SENDER, SENDERS } from './stand.ts';

export const RINGS = 6;
export const PODS = 60;
const NEW_PODS = 7;
const SETTLE_MS = 60_000;
const QUIET_MS = 60_000;
/** Datagrams a second that the fences of quiet pods carry: each member sends a ping and an ack, and gets both. */
const QUIET_RATE = 4 * PODS;
const BUSY_RATE = 10_000;
const LOAD_MS = 5_000;

/** Pods have addresses in a row. */
export function addPod(lab: Lab, number: number, ring: number): LabPod {
  const host = lab.addHost(`pod-${number}`, { ipv4: `10.77.0.${number + 1}` });
  return { host, name: host.name, release: `ring-${ring}` };
}

/** Six quiet rings of serf with ten pods each: part of a core, resident MB, and how long further pods wait for their fences. */
export async function nodeOfPods(lab: Lab): Promise<{ cpu: number; mb: number; newPodMs: readonly number[] }> {
  const pods = Array.from({ length: PODS }, (_, i) => addPod(lab, i, i % RINGS));
  for (const [i, { host, name }] of pods.entries()) {
    const first = pods[i % RINGS]?.host.ipv4;
    const args = ['agent', `-node=${name}`, `-bind=${host.ipv4}:${GOSSIP_PORT}`, '-log-level=err'];
    start(host, CORES.load, 'serf', i < RINGS ? args : [...args, `-retry-join=${first}`], APP_UID);
    await sleep(50);
  }
  const gateway = await openGateway(lab, {});
  await guard(gateway, pods);
  const { pid } = gateway.process();
  pinToProxyCore(pid);
  await sleep(SETTLE_MS);
  const cost = await costOver(pid, QUIET_MS);
  const newPodMs: number[] = [];
  for (let i = 0; i < NEW_PODS; i++) {
    pods.push(addPod(lab, PODS + i, i % RINGS));
    newPodMs.push(await guard(gateway, pods));
  }
  return { ...cost, newPodMs };
}

const PACKET = gossipPacket();
const sinkArgs = (at: string) => [
  '--listen',
  at,
  '--body',
  PACKET.body.toString('hex'),
  '--seq-at',
  `${PACKET.numberAt}`,
];

/** Sends `bytes`, which end with the body of PACKET, from all senders in turn to so many addresses from `to` on. */
function send(sender: Host, bytes: Buffer, rate: number, to: string, targets = 1): Program {
  return start(sender, CORES.load, native('udp-load'), [
    ...['--target', to, '--targets', `${targets}`, '--source', SENDER, '--sources', `${SENDERS}`],
    ...['--rate', `${rate}`, '--seconds', '60', '--packet', bytes.toString('hex')],
    ...['--seq-at', `${bytes.length - PACKET.body.length + PACKET.numberAt}`],
  ]);
}

/** The part of a core that the C forwarder takes for as many datagrams as `nodeOfPods` has. */
export async function bareForwarding(lab: Lab, sender: Host): Promise<number> {
  const arm = await openArm(lab, 'c', 'udp', { sinkArgs: (_, at) => sinkArgs(at) });
  await send(sender, PACKET.labelled, QUIET_RATE, arm.listen).line();
  await sleep(1_000);
  const { cpu } = await costOver(arm.pid, LOAD_MS);
  if ((await sunk(arm)) < QUIET_RATE) throw new Error('the C forwarder did not forward');
  return cpu;
}

/** The gateway's time for a datagram, µs, while BUSY_RATE are spread over so many pods, each a ring of its own. */
export async function datagramCost(lab: Lab, sender: Host, fences: number): Promise<number> {
  const pods = Array.from({ length: fences }, (_, i) => addPod(lab, i, i));
  const apps = pods.map(({ host }) => {
    const at = `${host.ipv4}:${GOSSIP_PORT}`;
    return { at, sink: start(host, CORES.load, native('udp-sink'), sinkArgs(at), APP_UID) };
  });
  for (const { sink } of apps) await sink.line();
  const arrived = async () => {
    const counts = await Promise.all(apps.map(({ sink }) => sunk({ proxy: 'gateway', sink })));
    return counts.reduce((sum, count) => sum + count);
  };
  const gateway = await openGateway(lab, { admit: ADMIT });
  await guard(gateway, pods);
  const { pid } = gateway.process();
  pinToProxyCore(pid);
  await send(sender, PACKET.body, BUSY_RATE, apps[0]?.at ?? '', fences).line();
  await sleep(LOAD_MS);
  const [fromMs, from] = [proxyCpuMs(pid), await arrived()];
  await sleep(LOAD_MS);
  return (1_000 * (proxyCpuMs(pid) - fromMs)) / ((await arrived()) - from);
}
