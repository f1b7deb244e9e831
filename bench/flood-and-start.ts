/** What a flood of foreign packets costs a fence, and how long a fence takes to start. */
import type { Host, Lab } from '../test/lab/lab.ts';
import { arrivedAt, openUdpArm, sendDatagrams, udpSinkArgs } from './datagrams.ts';
import { FOREIGN_LABEL, gossipPacket } from './payloads.ts';
import { CORES, costOver, native, sleep, start } from './processes.ts';
import { figure, type Pace, percent, type Section, withSpread } from './section.ts';
import { APP_UID, addSender, fenceConfig, GOSSIP_PORT, inLab } from './stand.ts';

const FLOOD_RATE = 60_000;
/** The flood guard is on and its code is compiled by then. */
const GUARD_MS = 3_000;
const FLOOD_SAMPLE_MS = 1_500;
const START_WAIT_MS = 30_000;

export const FLOOD_AND_START: Section = {
  title: 'A flood, and a start',
  method: ({ rounds }) =>
    `Medians of ${rounds} samples, with the lowest and the highest. The flood has another ring's label and comes from 16 addresses; none of it may reach the app.`,
  columns: ['fence'],
  async measure(addRow, pace) {
    await addRow(`a flood of ${figure(FLOOD_RATE)} foreign packets a second`, async () => [
      withSpread(await inLab((lab) => measureFlood(lab, pace)), percent),
    ]);
    await addRow('from the start of the process to the first datagram at the app, ms', () =>
      inLab(async (lab) => {
        const sender = addSender(lab);
        const timesMs: number[] = [];
        for (let i = 0; i < pace.rounds; i++) timesMs.push(await measureStart(lab.addHost(`start-${i}`), sender));
        return [withSpread(timesMs, figure)];
      }),
    );
  },
};

async function measureFlood(lab: Lab, { rounds }: Pace): Promise<readonly number[]> {
  const arm = await openUdpArm(lab, 'fence', gossipPacket());
  const foreign = gossipPacket({ label: FOREIGN_LABEL });
  await sendDatagrams(addSender(lab), arm.listen, foreign, { sources: 16, rate: FLOOD_RATE });
  await sleep(GUARD_MS);
  const shares: number[] = [];
  for (let i = 0; i < rounds; i++) shares.push((await costOver(arm.pid, FLOOD_SAMPLE_MS)).cpu);
  const arrived = await arrivedAt(arm);
  if (arrived > 0) throw new Error(`${arrived} foreign datagrams reached the app`);
  return shares;
}

async function measureStart(host: Host, sender: Host): Promise<number> {
  const [packet, at] = [gossipPacket(), `${host.ipv4}:${GOSSIP_PORT}`];
  const fence = await host.fence(fenceConfig(), { until: 'spawned' });
  const spawnedMs = performance.now();
  // The kernel rules are installed by now, so no datagram gets past the fence.
  const sink = start(host, CORES.load, native('udp-sink'), udpSinkArgs(packet, true, at), APP_UID);
  await sink.line();
  const load = await sendDatagrams(sender, at, packet, { rate: 500 });
  while ((await arrivedAt({ proxy: 'fence', sink })) === 0) {
    if (performance.now() - spawnedMs > START_WAIT_MS) throw new Error('no datagram reached the app');
    await sleep(2);
  }
  const tookMs = performance.now() - spawnedMs;
  await load.stop();
  await fence.stop();
  return tookMs;
}
