/** What a fence costs by itself: in a quiet ring, in a flood of foreign packets, and to start. */
import type { Host, Lab } from '../test/lab/lab.ts';
import { gossipPacket } from './payloads.ts';
import { CORES, costOver, native, pinToProxyCore, sleep, start } from './processes.ts';
import { fenceConfig, GOSSIP_PORT, IMAGE_ENV, openArm, SENDER, SENDERS } from './stand.ts';

const FLOOD_RATE = 60_000;
/** How long a flood may take to be noticed. */
const GUARD_MS = 3_000;
const FLOOD_MS = 5_000;
/** A member's first minute: it joins, the fence asks everybody, inspection reads the ring's table. */
const SETTLE_MS = 60_000;
const QUIET_MS = 60_000;

/** Part of a core that a flood of foreign packets takes. */
export async function floodCpu(lab: Lab, sender: Host): Promise<number> {
  const own = gossipPacket();
  const arm = await openArm(lab, 'fence', 'udp', {
    sinkArgs: (_, at) => ['--listen', at, '--body', own.body.toString('hex'), '--seq-at', String(own.numberAt)],
  });
  const { labelled } = gossipPacket({ label: 'other-ring' });
  const load = start(sender, CORES.load, native('udp-load'), [
    ...['--target', arm.listen, '--source', SENDER, '--sources', '16', '--rate', String(FLOOD_RATE), '--seconds', '60'],
    ...['--packet', labelled.toString('hex'), '--seq-at', String(labelled.length - 4)],
  ]);
  await load.line();
  await sleep(GUARD_MS);
  const { cpu } = await costOver(arm.pid, FLOOD_MS);
  await load.stop();
  arm.sink.write('count\n');
  const { packets } = JSON.parse(await arm.sink.line()) as { packets: number };
  if (packets > 0) throw new Error(`${packets} foreign datagrams reached the app`);
  return cpu;
}

/** A ring of serf agents in which nothing happens; one of them has a fence. Part of a core, and resident MB. */
export async function quietRing(lab: Lab, sender: Host): Promise<{ cpu: number; mb: number }> {
  const fenced = lab.addHost('quiet');
  const fence = await fenced.fence(fenceConfig(), { until: 'healthy', env: IMAGE_ENV });
  const { pid } = fence.process();
  const agent = (host: Host, address: string, name: string, join: string) =>
    start(
      host,
      CORES.load,
      'serf',
      [
        ...['agent', `-node=${name}`, `-bind=${address}:${GOSSIP_PORT}`, `-rpc-addr=${address}:7373`],
        ...['-log-level=err', ...(join === '' ? [] : [`-retry-join=${join}`])],
      ],
      65_534,
    );
  agent(fenced, fenced.ipv4, 'fenced', '');
  for (let i = 1; i < SENDERS; i++) {
    agent(sender, `10.77.0.${100 + i}`, `member-${i}`, i % 10 === 1 ? fenced.ipv4 : `10.77.0.${100 + i - 1}`);
    await sleep(50);
  }
  pinToProxyCore(pid);
  await sleep(SETTLE_MS);
  const members = await fence.metric('members', { state: 'alive' });
  if (members < SENDERS) throw new Error(`the ring has ${members} members, not ${SENDERS}`);
  return costOver(pid, QUIET_MS);
}

/** From the start of the process to its first datagram at the app, ms. */
export async function startMs(lab: Lab, sender: Host, round: number): Promise<number> {
  const host = lab.addHost(`start-${round}`);
  const packet = gossipPacket();
  const sink = start(
    host,
    CORES.load,
    native('udp-sink'),
    [
      ...['--listen', `${host.ipv4}:${GOSSIP_PORT}`, '--body', packet.body.toString('hex')],
      ...['--seq-at', String(packet.numberAt)],
    ],
    65_534,
  );
  await sink.line();
  const load = start(sender, CORES.load, native('udp-load'), [
    ...['--target', `${host.ipv4}:${GOSSIP_PORT}`, '--source', SENDER, '--rate', '500', '--batch', '1'],
    ...['--packet', packet.labelled.toString('hex'), '--seconds', '60'],
    ...['--seq-at', String(packet.labelled.length - packet.body.length + packet.numberAt)],
  ]);
  await load.line();
  const fence = await host.fence(fenceConfig(), { until: 'spawned', env: IMAGE_ENV });
  const spawnedMs = performance.now();
  const arrived = async () => {
    sink.write('count\n');
    return (JSON.parse(await sink.line()) as { packets: number }).packets;
  };
  // What came before the kernel rules stood came past the fence.
  const before = await arrived();
  while ((await arrived()) === before) await sleep(2);
  const tookMs = performance.now() - spawnedMs;
  await load.stop();
  await fence.stop();
  return tookMs;
}
