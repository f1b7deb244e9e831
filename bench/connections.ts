/** How many of dskit's connections, and how much bulk, each proxy carries. */
import { RELEASED } from '../test/lab/dist.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { BULK_BYTES, dskitPackets, type Payloads, pushPullHead, pushPulls } from './payloads.ts';
import { CORES, native, proxyCpuMs, sleep, start } from './processes.ts';
import { comparedCells, inRounds, RATIO_COLUMNS, type Round, ratiosOf, valuesOf } from './rounds.ts';
import { figure, median, type Pace, type Section, withSpread } from './section.ts';
import { type Arm, addSender, inLab, openArm, type ProxyName, SENDER, SENDERS } from './stand.ts';

const PROXIES = ['fence', 'released', 'gateway', 'nginx', 'haproxy', 'c'] as const;
const SAMPLE_MS = 1_200;
/** A fence closes the sender's side of a dskit packet without waiting for the app, so the last packets arrive after the load has ended. */
const ARRIVAL_MS = 50;

interface Load {
  readonly name: string;
  readonly proxies: readonly ProxyName[];
  readonly payloads: Payloads;
  readonly loadArgs: readonly string[];
  readonly sinkArgs: readonly string[];
  /** What one connection counts for in the row's unit. */
  readonly weight: number;
  /** How many samples of a fence are thrown away while V8 compiles. The other proxies get one. */
  readonly warmSamples: number;
}

const BULK_ARGS = ['--filler', `${BULK_BYTES}`, '--answer', `${pushPullHead().length + BULK_BYTES}`];

const DSKIT_PACKETS: Load = {
  name: 'TCP, dskit packets of 300 B: connections a core-second',
  proxies: PROXIES,
  payloads: dskitPackets(),
  loadArgs: ['--at-once', '64'],
  sinkArgs: [],
  weight: 1,
  warmSamples: 8,
};

const LOADS: readonly Load[] = [
  DSKIT_PACKETS,
  {
    name: 'TCP, push/pulls of 10 MB each way: MB a core-second',
    proxies: PROXIES.filter((proxy) => proxy !== 'gateway'),
    payloads: pushPulls(),
    loadArgs: ['--at-once', '8', ...BULK_ARGS],
    sinkArgs: [...BULK_ARGS, '--answer-head', pushPullHead().toString('hex')],
    weight: (2 * BULK_BYTES) / 1e6,
    warmSamples: 4,
  },
];

export const CONNECTIONS: Section = {
  title: 'Connections',
  method: ({ rounds }) =>
    `nginx (\`proxy_bind … transparent\`) and haproxy (\`usesrc clientip\`) are transparent too. The C forwarder is not, and does as little as a proxy can. The gateway
guards one pod. Each proxy has a host with an app behind it, and runs on core 1; sender and apps share core 0. The app compares the head of every stream, from
which fences must have taken the label.

A rate is what reached the app under full load, divided by the time that the proxy ran. The figures are medians of ${rounds} rounds in which the proxies take turns.
A ratio is the median of the rounds' ratios, with the lowest and the highest.`,
  columns: ['fence', RELEASED, 'gateway', 'nginx', 'haproxy', 'C', ...RATIO_COLUMNS],
  async measure(addRow, pace) {
    for (const load of LOADS)
      await addRow(load.name, async () => comparedCells(await inLab((lab) => measureLoad(lab, load, pace)), PROXIES));
  },
};

/** V8 compiles each process differently, so one pair is not enough. */
const GATEWAY_PAIRS = 4;

export const SECCOMP_FILTER: Section = {
  title: 'The seccomp filter',
  method: ({ rounds }) =>
    `The first load above, which makes the most system calls, through gateways with and without their filter. The figures are medians of ${rounds} rounds for each of ${GATEWAY_PAIRS} pairs of gateways.`,
  columns: ['with the filter', 'without', 'CPU time, with ÷ without'],
  async measure(addRow, pace) {
    await addRow(DSKIT_PACKETS.name, async () => {
      const load: Load = { ...DSKIT_PACKETS, proxies: ['gateway', 'unconfined'] };
      const rounds: Round[] = [];
      for (let pair = 0; pair < GATEWAY_PAIRS; pair++)
        rounds.push(...(await inLab((lab) => measureLoad(lab, load, pace))));
      const rates = load.proxies.map((proxy) => figure(median(valuesOf(rounds, proxy))));
      const ratios = ratiosOf(rounds, 'unconfined', 'gateway');
      return [...rates, withSpread(ratios, (value) => value.toFixed(3))];
    });
  },
};

async function measureLoad(lab: Lab, load: Load, { rounds }: Pace): Promise<readonly Round[]> {
  const sender = addSender(lab);
  const labelled = payloadFile(lab, 'labelled', load.payloads.labelled);
  const stripped = payloadFile(lab, 'stripped', load.payloads.stripped);
  const arms: Arm[] = [];
  for (const proxy of load.proxies) {
    const sinkArgs = (strips: boolean, at: string): readonly string[] => [
      ...['--at', at, '--payloads', strips ? stripped : labelled],
      ...load.sinkArgs,
    ];
    arms.push(await openArm(lab, proxy, 'tcp', { labelAt: load.payloads.labelAt, sinkArgs }));
  }
  const args = ['--from', SENDER, '--sources', `${SENDERS}`, '--payloads', labelled, ...load.loadArgs];
  const sample = async (arm: Arm): Promise<number> => {
    const [from, fromMs] = [await completedAt(arm), proxyCpuMs(arm.pid)];
    await makeConnections(sender, arm, args);
    const cpuMs = proxyCpuMs(arm.pid) - fromMs;
    return (1_000 * load.weight * ((await completedAt(arm)) - from)) / cpuMs;
  };
  for (const arm of arms) {
    for (let i = 0; i < (arm.strips ? load.warmSamples : 1); i++) await sample(arm);
  }
  return inRounds(arms, rounds, sample);
}

/** Writes the payloads as tcp-load and tcp-sink read them, and returns the file's path. */
export function payloadFile(lab: Lab, name: string, payloads: readonly Buffer[]): string {
  return lab.file(name, `${payloads.map((bytes) => bytes.toString('hex')).join('\n')}\n`);
}

/** What tcp-load reports. */
type LoadReport = Readonly<Record<'done' | 'broken' | 'hung' | 'cpuMs', number>>;

/** Runs tcp-load for one sample. Throws if more than one connection in fifty fails. */
export async function makeConnections(
  sender: Host,
  { proxy, listen }: { readonly proxy: string; readonly listen: string },
  args: readonly string[],
): Promise<LoadReport> {
  const program = start(sender, CORES.load, native('tcp-load'), ['--to', listen, '--ms', `${SAMPLE_MS}`, ...args]);
  const report = JSON.parse(await program.line()) as LoadReport;
  const { done, broken, hung } = report;
  if (broken + hung > done / 50) {
    throw new Error(`${proxy}: ${done} connections ended well, ${broken} broke and ${hung} hung`);
  }
  await sleep(ARRIVAL_MS);
  return report;
}

/** How many connections have brought the app a whole payload so far. Throws if one brought something else. */
async function completedAt({ proxy, sink }: Arm): Promise<number> {
  sink.write('count\n');
  const { good, wrong } = JSON.parse(await sink.line()) as Record<'good' | 'wrong', number>;
  if (wrong > 0) throw new Error(`${proxy}: ${wrong} wrong connections reached the app`);
  return good;
}
