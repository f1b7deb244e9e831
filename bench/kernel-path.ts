/** The CPU time that the kernel path adds to one of dskit's connections, beside what nginx adds. */
import { readFileSync } from 'node:fs';
import { RELEASED } from '../test/lab/dist.ts';
import type { LabDns } from '../test/lab/dns.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { BUILDS, type Build, copyOf } from './builds.ts';
import { makeConnections, payloadFile } from './connections.ts';
import { awaitKernelPath, startMembers, startSidecars } from './dskit-rings.ts';
import { harmlessDskitPacket } from './payloads.ts';
import { CORES, ownCpuMs, pin } from './processes.ts';
import { inRounds, type Round, valuesOf } from './rounds.ts';
import { figure, median, type Pace, ratio, type Section, withSpread } from './section.ts';
import {
  forgetEndedConnections,
  GOSSIP_PORT,
  inLab,
  OTHER_PORT,
  openDns,
  startOtherProxy,
  widenPorts,
} from './stand.ts';

/** `current` and `released` are the kernel path of those builds. */
const WAYS = ['none', 'nginx', ...BUILDS] as const;
type Way = (typeof WAYS)[number];

const isFenced = (way: Way): way is Build => way !== 'none' && way !== 'nginx';

const AT_ONCE = 8;
/** The fences see only a sample of the connections, so V8 takes longer to compile their data path. The other ways get one. */
const WARM_SAMPLES = 12;
/** The least and the most connections that the receiving host accepts for each one that was made: the app's, and that of a proxy. */
const ACCEPTED: Record<Way, readonly [number, number]> = {
  none: [0.98, 1.1],
  nginx: [1.96, 2.1],
  current: [0.98, 1.25],
  released: [0.98, 1.25],
};

/** Two real members of a ring of their own. The load runs on the host of the first. */
interface Pair {
  readonly proxy: Way;
  readonly sender: Host;
  readonly listen: string;
  readonly payloads: string;
  /** The members and their proxies. */
  readonly pids: readonly number[];
  readonly receiverPid: number;
}

export const KERNEL_PATH: Section = {
  title: 'One connection on the kernel path',
  method: ({ rounds }) =>
    `A program on the host of one real dskit member sends packets of 300 B to another, ${AT_ONCE} connections at a time. The CPU time of that program, both members and
their proxies is added up, and the time without a proxy is taken off. nginx stands at the receiving end only. The kernel path needs a fence at both ends, so the
ratio compares half of what it adds with nginx. Its time includes the connections that the fences sample. Proxies run on core 1, and the others on core 0.
Medians of ${rounds} rounds in which the four take turns.`,
  columns: ['no proxy', 'nginx adds', 'the kernel path adds at both ends', `in ${RELEASED}`, 'one end ÷ nginx'],
  measure: (addRow, pace) =>
    addRow('CPU time for a dskit connection, µs', () => inLab((lab) => measureWays(lab, pace))),
};

async function measureWays(lab: Lab, pace: Pace): Promise<readonly string[]> {
  const dns = await openDns(lab);
  const pairs: Pair[] = [];
  for (const way of WAYS) pairs.push(await openPair(lab, dns, way));
  await awaitKernelPath(
    BUILDS.flatMap((build) => [`${build}-sender`, `${build}-receiver`]).map((name) => ({
      host: lab.host(name),
      fences: 1,
    })),
  );
  for (const pair of pairs) {
    for (let i = 0; i < (isFenced(pair.proxy) ? WARM_SAMPLES : 1); i++) await sample(pair);
  }
  const rounds = await inRounds(pairs, pace.rounds, async (pair) => {
    const { us, accepted } = await sample(pair);
    const [least, most] = ACCEPTED[pair.proxy];
    if (accepted >= least && accepted <= most) return us;
    throw new Error(
      `${pair.proxy}: the receiver accepted ${ratio(accepted)} connections for each, not ${least} to ${most}`,
    );
  });
  const added = (round: Round<Way>, way: Way): number => (round[way] ?? Number.NaN) - (round.none ?? Number.NaN);
  return [
    figure(median(valuesOf(rounds, 'none'))),
    ...WAYS.slice(1).map((way) => figure(median(rounds.map((round) => added(round, way))))),
    withSpread(
      rounds.map((round) => added(round, 'current') / 2 / added(round, 'nginx')),
      ratio,
    ),
  ];
}

async function openPair(lab: Lab, dns: LabDns, way: Way): Promise<Pair> {
  const hosts = [lab.addHost(`${way}-sender`), lab.addHost(`${way}-receiver`)] as const;
  const [sender, receiver] = hosts;
  const app = `${receiver.ipv4}:${GOSSIP_PORT}`;
  const listen = way === 'nginx' ? `${receiver.ipv4}:${OTHER_PORT}` : app;
  const proxies: number[] = [];
  hosts.forEach(widenPorts);
  if (way === 'nginx') proxies.push(await startOtherProxy(lab, receiver, way, { protocol: 'tcp', listen, app }));
  if (isFenced(way)) {
    proxies.push(...(await startSidecars(dns, hosts, { kernelPath: true }, [copyOf(way)])));
    hosts.forEach(forgetEndedConnections);
  }
  const members = await startMembers(hosts);
  for (const pid of proxies) pin(pid, CORES.proxy);
  for (const pid of members) pin(pid, CORES.load);
  const payloads = payloadFile(lab, way, [harmlessDskitPacket(sender.name, sender.ipv4)]);
  return { proxy: way, sender, listen, payloads, pids: [...proxies, ...members], receiverPid: members[1] ?? -1 };
}

/** The CPU time for a connection, and how many connections the receiving host accepted for each. */
async function sample(pair: Pair): Promise<{ readonly us: number; readonly accepted: number }> {
  const { sender, payloads, pids, receiverPid } = pair;
  const totalMs = (): number => pids.reduce((sum, pid) => sum + ownCpuMs(pid), 0);
  const [fromMs, from] = [totalMs(), acceptedBeside(receiverPid)];
  const { done, cpuMs } = await makeConnections(sender, pair, [
    ...['--from', sender.ipv4, '--sources', '1', '--payloads', payloads],
    ...['--at-once', `${AT_ONCE}`],
  ]);
  return { us: (1_000 * (totalMs() - fromMs + cpuMs)) / done, accepted: (acceptedBeside(receiverPid) - from) / done };
}

/** How many connections were accepted so far in the network namespace of a process. */
function acceptedBeside(pid: number): number {
  const lines = readFileSync(`/proc/${pid}/net/snmp`, 'utf8').split('\n');
  const [names = [], values = []] = lines.filter((line) => line.startsWith('Tcp:')).map((line) => line.split(' '));
  return Number(values[names.indexOf('PassiveOpens')]);
}
