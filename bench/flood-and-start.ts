/** What a flood of foreign packets costs a fence, and how long a fence takes to start. */
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import { startFence } from '../test/lab/fence.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { copyOf } from './builds.ts';
import { arrivedAt, openUdpArm, sendDatagrams, udpSinkArgs } from './datagrams.ts';
import { FOREIGN_LABEL, gossipPacket } from './payloads.ts';
import { CORES, costOver, native, sleep, start } from './processes.ts';
import { inRounds, type Round, ratiosOf, valuesOf } from './rounds.ts';
import { figure, type Pace, percent, ratio, type Section, withSpread } from './section.ts';
import { APP_UID, type Arm, addSender, fenceConfig, GOSSIP_PORT, inLab } from './stand.ts';

const PROXIES = ['fence', 'released'] as const;
const FLOOD_RATE = 60_000;
/** The flood guard is on and its code is compiled by then. */
const GUARD_MS = 3_000;
const FLOOD_SAMPLE_MS = 1_500;
const START_WAIT_MS = 30_000;
/** A start is quick and varies a lot, so it gets more rounds. */
const START_ROUNDS_FACTOR = 4;

export const FLOOD_AND_START: Section = {
  title: 'A flood, and a start',
  method: ({ rounds }) =>
    `Medians of ${rounds} floods and ${START_ROUNDS_FACTOR * rounds} starts in which the builds take turns, with the lowest and the highest. The flood has another ring's label and comes from 16 addresses; none of it may reach the app.`,
  columns: ['fence', RELEASED, `fence ÷ ${RELEASED}`],
  async measure(addRow, pace) {
    await addRow(`a flood of ${figure(FLOOD_RATE)} foreign packets a second`, async () =>
      cellsOf(await inLab((lab) => measureFloods(lab, pace)), percent),
    );
    await addRow('from the start of the process to the first datagram at the app, ms', async () =>
      cellsOf(await inLab((lab) => measureStarts(lab, pace)), figure),
    );
  },
};

function cellsOf(rounds: readonly Round[], format: (value: number) => string): readonly string[] {
  const figures = PROXIES.map((proxy) => withSpread(valuesOf(rounds, proxy), format));
  return [...figures, withSpread(ratiosOf(rounds, 'fence', 'released'), ratio)];
}

async function measureFloods(lab: Lab, { rounds }: Pace): Promise<readonly Round[]> {
  const [sender, foreign] = [addSender(lab), gossipPacket({ label: FOREIGN_LABEL })];
  const arms: Arm[] = [];
  for (const proxy of PROXIES) arms.push(await openUdpArm(lab, proxy, gossipPacket()));
  return inRounds(arms, rounds, async (arm) => {
    const flood = await sendDatagrams(sender, arm.listen, foreign, { sources: 16, rate: FLOOD_RATE });
    await sleep(GUARD_MS);
    const { cpu } = await costOver(arm.pid, FLOOD_SAMPLE_MS);
    await flood.stop();
    const arrived = await arrivedAt(arm);
    if (arrived > 0) throw new Error(`${arrived} foreign datagrams reached the app`);
    return cpu;
  });
}

function measureStarts(lab: Lab, { rounds }: Pace): Promise<readonly Round[]> {
  const sender = addSender(lab);
  const arms = [
    { proxy: 'fence', dist: copyOf('current') },
    { proxy: 'released', dist: copyOf('released') },
  ] as const;
  let starts = 0;
  return inRounds(arms, START_ROUNDS_FACTOR * rounds, ({ dist }) =>
    measureStart(lab.addHost(`start-${starts++}`), dist, sender),
  );
}

async function measureStart(host: Host, dist: Dist, sender: Host): Promise<number> {
  const [packet, at] = [gossipPacket(), `${host.ipv4}:${GOSSIP_PORT}`];
  const fence = await startFence(host, dist, fenceConfig(), { until: 'spawned' });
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
  // After SIGTERM, the fence would wait for its app to exit.
  await fence.kill9();
  return tookMs;
}
