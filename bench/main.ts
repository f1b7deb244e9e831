/**
 * `npm run bench [-- --only TEXT] [--rounds N]`: a transparent fence beside nginx, haproxy and a plain C forwarder, and what a fence costs by
 * itself. A run of everything writes bench/RESULTS.md. Root; run it alone on the machine.
 */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { cpus, release } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { createLab, type Host, type Lab } from '../test/lab/lab.ts';
import { floodCpu, quietRing, startMs } from './fence.ts';
import { bareForwarding, datagramCost, nodeOfPods } from './gateway.ts';
import { holdCost, idleGateway, idleSidecar } from './hold.ts';
import { dskitConnections, MEASURES, type Measure, type Round, roundTrip } from './measures.ts';
import { addSender, type ProxyName } from './stand.ts';

const { values: options } = parseArgs({
  options: { only: { type: 'string', default: '' }, rounds: { type: 'string' } },
});
const rounds = Number(options.rounds ?? 7);

/** What a figure of the fence must be at least (at most, for costs), as a multiple of another proxy's. */
const FLOORS: Readonly<Record<string, Partial<Record<ProxyName, number>>>> = {
  'UDP, gossip of 200 B from one peer': { nginx: 1.2, c: 0.75 },
  'UDP, gossip of 200 B from 64 peers': { nginx: 1.2, c: 0.75 },
  'UDP, round trip, 99th percentile': { nginx: 1.25 },
  'TCP, dskit packets of 300 B': { nginx: 1 },
  'TCP, push/pulls of 10 MB each way': { nginx: 1 },
};

const say = (line: string) => void process.stdout.write(`${line}\n`);

/** In a lab of its own, so that no measure waits for what another left. */
async function inLab<T>(work: (lab: Lab, sender: Host) => Promise<T>): Promise<T> {
  const lab = createLab({ name: 'bench' });
  try {
    return await work(lab, addSender(lab));
  } finally {
    await lab.close();
  }
}

const median = (values: readonly number[]) => [...values].sort((a, b) => a - b)[values.length >> 1] ?? Number.NaN;
const short = (value: number) =>
  value >= 100 ? Math.round(value).toLocaleString('en-US') : value.toPrecision(value < 1 ? 2 : 3);

/** The row of a measure: medians, and the ratios to other proxies with their spread, each of one round. */
function rowOf(measure: Measure, all: readonly Round[]): string {
  const of = (proxy: ProxyName) => all.flatMap((round) => round[proxy] ?? []);
  const cell = (proxy: ProxyName) => (of(proxy).length === 0 ? '–' : short(median(of(proxy))));
  const floors = Object.entries(FLOORS[measure.name] ?? {}).map(([other, floor]) => {
    const ratios = all.map((round) => (round.fence ?? Number.NaN) / (round[other as ProxyName] ?? Number.NaN));
    const isReached = measure.isCost ? median(ratios) <= floor : median(ratios) >= floor;
    const spread = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
    return `${isReached ? '' : '**'}${median(ratios).toFixed(2)} × ${other}${isReached ? '' : '**'} (${spread}; ${measure.isCost ? 'at most' : 'at least'} ${floor})`;
  });
  return `| ${measure.name}: ${measure.unit} | ${cell('fence')} | ${cell('nginx')} | ${cell('haproxy')} | ${cell('c')} | ${floors.join('<br>')} |`;
}

/** The row of a cost that only a fence has. */
function ownRow(name: string, values: readonly number[], most: number, text = short, ofC?: number): string {
  const value = median(values);
  const figure = value <= most ? text(value) : `**${text(value)}**`;
  return `| ${name} | ${figure} | | |${ofC === undefined ? '' : ` ${text(ofC)}`} | at most ${text(most)} |`;
}

const rows: string[] = [];
const add = (row: string) => {
  rows.push(row);
  say(row);
};
const roundsOf = (measure: Measure) =>
  inLab(async (lab, sender) => {
    const round = await measure.open(lab, sender);
    const made: Round[] = [];
    for (let i = 0; i < rounds; i++) made.push(await round());
    return made;
  });
for (const measure of MEASURES.filter(({ name }) => name.includes(options.only))) {
  add(rowOf(measure, await roundsOf(measure)));
}
const percent = (part: number) => `${(part * 100).toFixed(2)}%`;
if ('foreign flood'.includes(options.only)) {
  const parts = [await inLab(floodCpu), await inLab(floodCpu), await inLab(floodCpu)];
  add(ownRow('a flood of 60,000 foreign packets a second: part of a core', parts, 0.05, percent));
}
if ('quiet ring'.includes(options.only)) {
  const { cpu, mb } = await inLab(quietRing);
  add(ownRow('a quiet serf ring of 100 members: part of a core', [cpu], 0.005, percent));
  add(ownRow('the same: resident MB', [mb], 55));
}
if ('gateway of 60 pods'.includes(options.only)) {
  const { cpu, mb, newPodMs } = await inLab(nodeOfPods);
  add(
    ownRow(
      'a gateway of 60 pods in six quiet rings: part of a core',
      [cpu],
      0.01,
      percent,
      await inLab(bareForwarding),
    ),
  );
  add(ownRow('the same: resident MB', [mb], 120));
  add(ownRow("the same: from a further pod's namespace to its rules and sockets, ms", newPodMs, 100));
}
if ('hold'.includes(options.only)) {
  for (const [whose, start, most] of [
    ['sidecar', idleSidecar, 0.001],
    ['gateway of 60 pods', idleGateway, 0.01],
  ] as const) {
    const { before, now } = await holdCost(start);
    const name = `what the hold adds to the engine's thread of an idle ${whose} (${percent(before)} without): part of a core`;
    add(ownRow(name, [now - before], most, percent));
  }
}
if ('gateway delay'.includes(options.only)) {
  const all = await roundsOf(roundTrip(['gateway', 'none'], 50));
  const added = all.map(({ gateway = Number.NaN, none = Number.NaN }) => gateway - none);
  add(ownRow('what a gateway adds to the median round trip to a pod, µs', added, 200));
}
if ('gateway of 100 fences'.includes(options.only)) {
  const costWith = (fences: number) => inLab((lab, sender) => datagramCost(lab, sender, fences));
  const [one, many] = [await costWith(1), await costWith(100)];
  const name = `a gateway's time for each of 10,000 datagrams a second: 100 fences (${short(many)} µs) against one (${short(one)} µs)`;
  add(ownRow(name, [many / one], 1.5));
}
if ('gateway connections'.includes(options.only)) {
  const all = await roundsOf(dskitConnections(['gateway', 'fence', 'c']));
  for (const [other, whose] of [
    ['c', "the C forwarder's"],
    ['fence', "a sidecar's"],
  ] as const) {
    const ratios = all.map((round) => (round[other] ?? Number.NaN) / (round.gateway ?? Number.NaN));
    add(ownRow(`a gateway's time for a dskit connection against ${whose}`, ratios, 1.5));
  }
}
if ('start'.includes(options.only)) {
  const times = await inLab(async (lab, sender) => {
    const made: number[] = [];
    for (let i = 0; i < rounds; i++) made.push(await startMs(lab, sender, i));
    return made;
  });
  add(ownRow('start to first datagram at the app, ms', times, 200));
}

const version = (command: string, flag: string, pattern: RegExp) =>
  pattern.exec(execFileSync('sh', ['-c', `${command} ${flag} 2>&1`], { encoding: 'utf8' }))?.[1] ?? 'unknown';
if (options.only === '') {
  writeFileSync(
    join(import.meta.dirname, 'RESULTS.md'),
    `# Results of \`npm run bench\`

Written by the run. ${cpus()[0]?.model}, ${cpus().length} cores, Linux ${release()}, node ${process.versions.node}, nginx ${version('nginx', '-v', /nginx\/(\S+)/)}, haproxy ${version('haproxy', '-v', /version (\S+)/)}.

The fence runs as people run it: transparent, at \`accept\`, with shield and inspection. nginx (\`proxy_bind … transparent\`) and haproxy
(\`usesrc clientip\`) are transparent too; the C forwarder (\`bench/native\`) is not, and does as little as a proxy can. Each has a host of its own
(network namespaces on a bridge) with an app behind it. The proxy runs on core 1 alone; sender and apps share core 0.

A rate is what reached the app while the load filled the proxy, divided by the time that the proxy's threads ran. Medians of ${rounds} rounds in
which the proxies take turns; ratios are medians of the rounds' ratios, with the lowest and the highest. What missed its floor is bold. The app
compares every datagram and every head of a stream; fences must have taken the label off.

Beside the quiet gateway, the C forwarder carries as many datagrams (240 a second) and does nothing else.

| what | fence | nginx | haproxy | C | floor |
|---|---|---|---|---|---|
${rows.join('\n')}
`,
  );
}
