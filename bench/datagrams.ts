/** How many datagrams each proxy forwards, and how long it delays one. */
import { RELEASED } from '../test/lab/dist.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { gossipPacket, type Packet } from './payloads.ts';
import { CORES, native, type Program, proxyCpuMs, sleep, start } from './processes.ts';
import { comparedCells, inRounds, RATIO_COLUMNS, type Round } from './rounds.ts';
import type { AddRow, Pace, Section } from './section.ts';
import { type Arm, addSender, inLab, openArm, type ProxyName, SENDER } from './stand.ts';

const RATE_PROXIES = ['fence', 'released', 'nginx', 'c'] as const;
const PROXIES = ['fence', 'released', 'gateway', 'nginx', 'c'] as const;
const WARM_MS = 300;
const SAMPLE_MS = 1_000;
/** V8 has compiled the data path after so many datagrams. */
const WARM_PACKETS = 300_000;
const WARM_WAITS_MAX = 40;
/** Round trips go one at a time: so many a second, so many through one proxy before the next, and so many such turns in a round. */
const TRIPS = { rate: 1_000, stay: 250, turns: 4 } as const;
const WARM_TURNS = 12;
const TRIPS_PER_ROUND = TRIPS.stay * TRIPS.turns;

export const DATAGRAMS: Section = {
  title: 'Datagrams',
  method: ({ rounds }) =>
    `Gossip of 200 B, set up and counted as the connections are. The app compares every datagram. A round trip goes to the app and back, ${TRIPS.rate} times a second;
a round has ${TRIPS_PER_ROUND} of them for each proxy, and there are ${rounds} rounds, after ${TRIPS.stay * WARM_TURNS} round trips of warm-up. V8 is still compiling during these
rounds, on the proxy's core, so the last row shows the next ${rounds} rounds. For round trips, lower is better.`,
  columns: ['fence', RELEASED, 'gateway', 'nginx', 'C', 'no proxy', ...RATIO_COLUMNS],
  async measure(addRow, pace) {
    await inLab((lab) => measureRates(lab, addRow, pace));
    await inLab((lab) => measureTrips(lab, addRow, pace));
  },
};

const cellsOf = (rounds: readonly Round[]): readonly string[] => comparedCells(rounds, [...PROXIES, 'none']);

async function measureRates(lab: Lab, addRow: AddRow, { rounds }: Pace): Promise<void> {
  const [sender, packet] = [addSender(lab), gossipPacket()];
  const arms: Arm[] = [];
  for (const proxy of RATE_PROXIES) arms.push(await openUdpArm(lab, proxy, packet));
  /** Runs `work` while more datagrams come than the proxy can take. */
  const underLoad = async <T>(arm: Arm, sources: number, work: () => Promise<T>): Promise<T> => {
    const load = await sendDatagrams(sender, arm.listen, packet, { sources });
    return work().finally(load.stop);
  };
  for (const arm of arms) {
    await underLoad(arm, 64, async () => {
      for (let i = 0; i < WARM_WAITS_MAX && (await arrivedAt(arm)) < WARM_PACKETS; i++) await sleep(WARM_MS);
    });
  }
  for (const sources of [1, 64]) {
    const sample = (arm: Arm): Promise<number> =>
      underLoad(arm, sources, async () => {
        await sleep(WARM_MS);
        const [fromMs, from] = [proxyCpuMs(arm.pid), await arrivedAt(arm)];
        await sleep(SAMPLE_MS);
        const [toMs, to] = [proxyCpuMs(arm.pid), await arrivedAt(arm)];
        return (1_000 * (to - from)) / (toMs - fromMs);
      });
    const name = `UDP, gossip of 200 B from ${sources === 1 ? 'one peer' : `${sources} peers`}: datagrams a core-second`;
    await addRow(name, async () => cellsOf(await inRounds(arms, rounds, sample)));
  }
}

/** What udp-rtt reports of one proxy, in µs. */
export type Trips = Readonly<Record<'n' | 'lost' | 'p50' | 'p99' | 'max', number>>;
type TripsByProxy = Readonly<Record<string, Trips>>;

interface TripPlan {
  readonly stay: number;
  readonly turns: number;
  /** Whether the pings that a slow one has kept from being sent count too. */
  readonly isContinuous?: boolean;
}

export async function makeTrips(
  sender: Host,
  packet: Packet,
  targets: readonly string[],
  plan: TripPlan,
): Promise<TripsByProxy> {
  const program = start(sender, CORES.load, native('udp-rtt'), [
    ...['--source', SENDER, '--rate', `${TRIPS.rate}`, '--turns', `${plan.turns}`, '--stay', `${plan.stay}`],
    ...['--packet', packet.labelled.toString('hex'), '--body', packet.body.toString('hex')],
    ...['--continuous', plan.isContinuous ? '1' : '0', '--seq-at', `${packet.numberAt}`, '--targets', ...targets],
  ]);
  return JSON.parse(await program.line()) as TripsByProxy;
}

async function measureTrips(lab: Lab, addRow: AddRow, pace: Pace): Promise<void> {
  const [sender, packet] = [addSender(lab), gossipPacket({ broadcasts: false })];
  const targets: string[] = [];
  for (const proxy of [...PROXIES, 'none'] as const) {
    const { listen, strips } = await openUdpArm(lab, proxy, packet, ['--echo', 'yes']);
    targets.push(`${proxy}=${listen}${strips ? '' : '/bare'}`);
  }
  await makeTrips(sender, packet, targets, { ...TRIPS, turns: WARM_TURNS });
  const measureRounds = async (): Promise<readonly TripsByProxy[]> => {
    const results: TripsByProxy[] = [];
    for (let i = 0; i < pace.rounds; i++) results.push(await makeTrips(sender, packet, targets, TRIPS));
    return results;
  };
  const rounds = await measureRounds();
  const roundOf = (trips: TripsByProxy, percentile: 'p50' | 'p99'): Round =>
    Object.fromEntries(
      Object.entries(trips).map(([proxy, { n, lost, [percentile]: us }]) => {
        if (lost > n / 100) throw new Error(`${proxy}: ${lost} of ${n + lost} round trips were lost`);
        return [proxy, us];
      }),
    );
  await addRow('UDP, round trip, median: µs', async () => cellsOf(rounds.map((trips) => roundOf(trips, 'p50'))));
  await addRow('UDP, round trip, 99th percentile: µs', async () =>
    cellsOf(rounds.map((trips) => roundOf(trips, 'p99'))),
  );
  await addRow('UDP, round trip, 99th percentile in the next rounds: µs', async () =>
    cellsOf((await measureRounds()).map((trips) => roundOf(trips, 'p99'))),
  );
}

const labelledNumberAt = ({ labelled, body, numberAt }: Packet): number => labelled.length - body.length + numberAt;

/** The arguments of an app at `at` that expects `packet`, with its label or without. */
export function udpSinkArgs(packet: Packet, strips: boolean, at: string): readonly string[] {
  const [bytes, numberAt] = strips ? [packet.body, packet.numberAt] : [packet.labelled, labelledNumberAt(packet)];
  return ['--listen', at, '--body', bytes.toString('hex'), '--seq-at', `${numberAt}`];
}

export function openUdpArm(lab: Lab, proxy: ProxyName, packet: Packet, more: readonly string[] = []): Promise<Arm> {
  return openArm(lab, proxy, 'udp', { sinkArgs: (strips, at) => [...udpSinkArgs(packet, strips, at), ...more] });
}

/** Sends the labelled `packet` until it is stopped, or for five minutes. Without a `rate` it sends as fast as it can. */
export async function sendDatagrams(
  sender: Host,
  to: string,
  packet: Packet,
  { sources = 1, rate = 0 }: { readonly sources?: number; readonly rate?: number },
): Promise<Program> {
  const load = start(sender, CORES.load, native('udp-load'), [
    ...['--target', to, '--source', SENDER, '--sources', `${sources}`, '--rate', `${rate}`, '--seconds', '300'],
    ...['--packet', packet.labelled.toString('hex'), '--seq-at', `${labelledNumberAt(packet)}`],
  ]);
  await load.line();
  return load;
}

/** How many datagrams have reached the app's socket so far. Throws if one of them was wrong. */
export async function arrivedAt({ proxy, sink }: Pick<Arm, 'proxy' | 'sink'>): Promise<number> {
  sink.write('count\n');
  const { packets, lost, bad } = JSON.parse(await sink.line()) as Record<'packets' | 'lost' | 'bad', number>;
  if (bad > 0) throw new Error(`${proxy}: ${bad} wrong datagrams reached the app`);
  return packets + lost;
}
