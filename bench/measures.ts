/** What is measured through every proxy: datagrams, round trips, connections, bulk. Each gives one round's figures, by proxy. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Host, Lab } from '../test/lab/lab.ts';
import {
  BULK_BYTES,
  dskitPackets,
  gossipPacket,
  type Packet,
  type Payloads,
  pushPullHead,
  pushPulls,
} from './payloads.ts';
import { CORES, native, proxyCpuMs, sleep, start } from './processes.ts';
import { type Arm, openArm, PROXIES, type ProxyName, SENDER, SENDERS } from './stand.ts';

export type Round = Partial<Record<ProxyName, number>>;

export interface Measure {
  readonly name: string;
  readonly unit: string;
  /** Figures that are better when they are lower. */
  readonly isCost?: boolean;
  readonly proxies: readonly ProxyName[];
  open(lab: Lab, sender: Host): Promise<() => Promise<Round>>;
}

const SAMPLE_MS = 1_500;
const WARM_MS = 500;
/** What V8 compiles while it runs is compiled after so many of each. */
const WARM_PACKETS = 300_000;
const WARM_CONNECTIONS = 60_000;
const WARM_LOADS_MAX = 10;

const UDP = PROXIES.filter((proxy) => proxy !== 'haproxy');

/** Datagrams a second of the proxy's core, while more come than it can take. */
function forwarding(sources: number): Measure {
  const packet = gossipPacket();
  return {
    name: `UDP, gossip of 200 B from ${sources === 1 ? 'one peer' : `${sources} peers`}`,
    unit: 'datagrams a second of a core',
    proxies: UDP,
    async open(lab, sender) {
      const arms = await udpArms(lab, UDP, packet);
      const flood = async (arm: Arm) => {
        const load = start(sender, CORES.load, native('udp-load'), [
          ...['--target', arm.listen, '--source', SENDER, '--sources', String(sources), '--seconds', '60'],
          ...['--packet', packet.labelled.toString('hex'), '--seq-at', String(numberAt(packet))],
        ]);
        await load.line();
        return load;
      };
      for (const arm of arms) {
        const load = await flood(arm);
        for (let i = 0; i < 40 && (await sunk(arm)) < WARM_PACKETS; i++) await sleep(WARM_MS);
        await load.stop();
      }
      return () =>
        inTurn(arms, async (arm) => {
          arm.sink.write('new\n');
          await arm.sink.line();
          const load = await flood(arm);
          await sleep(WARM_MS);
          const [fromMs, from] = [proxyCpuMs(arm.pid), await sunk(arm)];
          await sleep(SAMPLE_MS);
          const [toMs, to] = [proxyCpuMs(arm.pid), await sunk(arm)];
          await load.stop();
          return (to - from) / ((toMs - fromMs) / 1_000);
        });
    },
  };
}

const numberAt = ({ labelled, body, numberAt }: Packet) => labelled.length - body.length + numberAt;

function udpArms(
  lab: Lab,
  proxies: readonly ProxyName[],
  packet: Packet,
  more: readonly string[] = [],
): Promise<readonly Arm[]> {
  return inOrder(proxies, (proxy) =>
    openArm(lab, proxy, 'udp', {
      sinkArgs: (strips, at) => [
        ...['--listen', at, '--body', (strips ? packet.body : packet.labelled).toString('hex')],
        ...['--seq-at', String(strips ? packet.numberAt : numberAt(packet)), ...more],
      ],
    }),
  );
}

/** Datagrams that the app was sent; throws when one was wrong. */
export async function sunk({ proxy, sink }: Pick<Arm, 'proxy' | 'sink'>): Promise<number> {
  sink.write('count\n');
  const { packets, lost, bad } = JSON.parse(await sink.line()) as { packets: number; lost: number; bad: number };
  if (bad > 0) throw new Error(`${proxy}: ${bad} wrong datagrams at the app`);
  return packets + lost;
}

/** A round trip through each of `proxies`, µs. */
export const roundTrip = (proxies: readonly ProxyName[], percentile: 50 | 99): Measure => ({
  name: `UDP, round trip, ${percentile}th percentile`,
  unit: 'µs to the app and back',
  isCost: true,
  proxies,
  async open(lab, sender) {
    const packet = gossipPacket({ news: false });
    const arms = await udpArms(lab, proxies, packet, ['--echo', 'yes']);
    const targets = arms.map(({ proxy, listen, strips }) => `${proxy}=${listen}${strips ? '' : '/bare'}`);
    const trips = async (turns: number): Promise<Round> => {
      const program = start(sender, CORES.load, native('udp-rtt'), [
        ...['--source', SENDER, '--rate', '500', '--turns', String(turns), '--stay', '250'],
        ...['--packet', packet.labelled.toString('hex'), '--body', packet.body.toString('hex')],
        ...['--seq-at', String(packet.numberAt), '--targets', ...targets],
      ]);
      const found = JSON.parse(await program.line()) as Record<ProxyName, Record<'n' | 'lost' | 'p50' | 'p99', number>>;
      await program.stop();
      for (const [proxy, { n, lost }] of Object.entries(found)) {
        if (lost > n / 100) throw new Error(`${proxy}: ${lost} of ${n + lost} trips were lost`);
      }
      return Object.fromEntries(Object.entries(found).map(([proxy, times]) => [proxy, times[`p${percentile}`]]));
    };
    await trips(16);
    return () => trips(8);
  },
});

/** TCP load through each of `proxies`; `rate` picks a figure of the load's report. */
function streams(
  proxies: readonly ProxyName[],
  name: string,
  unit: string,
  payloads: () => Payloads,
  load: readonly string[],
  sink: readonly string[],
  rate: (report: TcpReport) => number,
): Measure {
  return {
    name,
    unit,
    proxies,
    async open(lab, sender) {
      const { labelled, stripped, labelAt } = payloads();
      const dir = lab.directory(`payloads-${load.length}`);
      const file = (kind: string, all: readonly Buffer[]) => {
        const path = join(dir, kind);
        writeFileSync(path, `${all.map((bytes) => bytes.toString('hex')).join('\n')}\n`, { mode: 0o644 });
        return path;
      };
      const files = { labelled: file('labelled', labelled), stripped: file('stripped', stripped) };
      const arms = await inOrder(proxies, (proxy) =>
        openArm(lab, proxy, 'tcp', {
          labelAt,
          sinkArgs: (strips, at) => ['--at', at, '--payloads', strips ? files.stripped : files.labelled, ...sink],
        }),
      );
      const run = async ({ proxy, listen }: Arm): Promise<TcpReport> => {
        const program = start(sender, CORES.load, native('tcp-load'), [
          ...['--to', listen, '--from', SENDER, '--sources', String(SENDERS), '--payloads', files.labelled],
          ...['--warmup-ms', String(WARM_MS), '--ms', String(SAMPLE_MS), ...load],
        ]);
        const report = JSON.parse(await program.line()) as TcpReport;
        if (report.failed > report.total / 50)
          throw new Error(`${proxy}: ${report.failed} of ${report.total} connections failed`);
        return report;
      };
      for (const arm of arms) {
        let carried = 0;
        for (let i = 0; i < WARM_LOADS_MAX && carried < WARM_CONNECTIONS; i++) carried += (await run(arm)).total;
      }
      return () =>
        inTurn(arms, async (arm) => {
          const [wallMs, cpuMs] = [performance.now(), proxyCpuMs(arm.pid)];
          const figure = rate(await run(arm));
          const part = (proxyCpuMs(arm.pid) - cpuMs) / (performance.now() - wallMs);
          arm.sink.write('count\n');
          const { wrong } = JSON.parse(await arm.sink.line()) as { wrong: number };
          if (wrong > 0) throw new Error(`${arm.proxy}: ${wrong} wrong connections at the app`);
          return figure / part;
        });
    },
  };
}

interface TcpReport {
  readonly failed: number;
  readonly total: number;
  readonly perSecond: number;
  readonly mbPerSecond: number;
}

const ANSWER = ['--filler', String(BULK_BYTES), '--answer', String(pushPullHead().length + BULK_BYTES)];

export const dskitConnections = (proxies: readonly ProxyName[]): Measure =>
  streams(
    proxies,
    'TCP, dskit packets of 300 B',
    'connections a second of a core',
    dskitPackets,
    ['--at-once', '64'],
    [],
    ({ perSecond }) => perSecond,
  );

export const MEASURES: readonly Measure[] = [
  forwarding(1),
  forwarding(64),
  roundTrip(UDP, 99),
  dskitConnections(PROXIES),
  streams(
    PROXIES,
    'TCP, push/pulls of 10 MB each way',
    'MB a second of a core',
    pushPulls,
    ['--at-once', '8', ...ANSWER],
    [...ANSWER, '--answer-head', pushPullHead().toString('hex')],
    ({ mbPerSecond }) => mbPerSecond,
  ),
];

/** One after the other, each time from another one on: no proxy always follows the same. */
async function inTurn(arms: readonly Arm[], sample: (arm: Arm) => Promise<number>): Promise<Round> {
  const from = Math.floor(performance.now()) % arms.length;
  const round: Round = {};
  for (const arm of [...arms.slice(from), ...arms.slice(0, from)]) round[arm.proxy] = await sample(arm);
  return round;
}

async function inOrder<T, R>(all: readonly T[], make: (one: T) => Promise<R>): Promise<readonly R[]> {
  const made: R[] = [];
  for (const one of all) made.push(await make(one));
  return made;
}
