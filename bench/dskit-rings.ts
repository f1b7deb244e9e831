/** What sidecars and gateways cost in a ring of real dskit members, as Tempo, Loki and Mimir run them. */

import { buildDskitPod } from '../test/interop/build.ts';
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import type { LabDns } from '../test/lab/dns.ts';
import { startFence } from '../test/lab/fence.ts';
import type { LabPod } from '../test/lab/gateway.ts';
import { fetchIn } from '../test/lab/http.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { parseMetrics, sumMetric } from '../test/lab/metrics.ts';
import { BUILDS, copyOf, forBothBuilds, rowName } from './builds.ts';
import { CORES, pin, sleep, type Usage, usageOver } from './processes.ts';
import { gatewayPace, megabytes, type Pace, percent, ratio, type Section, withSpread } from './section.ts';
import { fenceConfig, GOSSIP_PORT, guard, inLab, OTHER_PORT, openDns, openGateway, startOtherProxy } from './stand.ts';

const MEMBERS = 20;
/** The pods of the smaller gateway. The larger one has the rest of the ring. */
const FEW_PODS = 5;
const MANY_PODS = MEMBERS - FEW_PODS;
const JOIN_PAUSE_MS = 300;
/** The kernel path opens once a fence has read a member table, and stays closed for a minute after a rejected frame. */
const OPEN_WAIT_MS = 75_000;

const VARIANTS = [
  { name: 'every connection through the fence', transparent: {} },
  { name: 'with the kernel path', transparent: { kernelPath: true } },
] as const;

export const DSKIT_SIDECARS: Section = {
  title: 'Sidecars in a dskit ring',
  method: ({ settleMs, windowMs }) =>
    `${MEMBERS} real members with dskit's default intervals and a heartbeat every 5 s, each behind a fence with \`admit.dns\`. A member does nothing but gossip.
In the last row, transparent nginx takes the fence's place. It gets only the connections that reach its member, which are half of those that a fence gets.
The figures are means of all fences and of all members over the same ${windowMs / 1_000} s, after ${settleMs / 1_000} s in which the ring settles.`,
  columns: ['a fence', 'its member', 'fence ÷ member', "a fence's memory", "its member's memory"],
  async measure(addRow, pace) {
    for (const { name, transparent } of VARIANTS) {
      await addRow(`a dskit ring of ${MEMBERS}, ${name}`, async () => {
        return sidecarCells(await inLab((lab) => measureSidecars(lab, transparent, pace)));
      });
    }
    await addRow(`a dskit ring of ${MEMBERS}, behind nginx`, async () =>
      sidecarCells(await inLab((lab) => measureNginx(lab, pace))),
    );
  },
};

function sidecarCells({ fence, member }: Record<'fence' | 'member', Usage>): readonly string[] {
  return [
    percent(fence.cpu),
    percent(member.cpu),
    ratio(fence.cpu / member.cpu),
    megabytes(fence.mb),
    megabytes(member.mb),
  ];
}

const COMPARED_WINDOWS = 3;

export const DSKIT_RELEASES: Section = {
  title: 'Beside the last release',
  method: () =>
    `The same ring, in which every second fence runs ${RELEASED}. The ratios are the median and range of ${COMPARED_WINDOWS} windows.`,
  columns: ['fence ÷ member', `fence ÷ member in ${RELEASED}`, 'the first ÷ the second'],
  async measure(addRow, pace) {
    for (const { name, transparent } of VARIANTS)
      await addRow(`a dskit ring of ${MEMBERS}, ${name}`, async () => {
        const windows = await inLab((lab) => compareReleases(lab, transparent, pace));
        return [
          withSpread(
            windows.map(({ current }) => current),
            ratio,
          ),
          withSpread(
            windows.map(({ earlier }) => earlier),
            ratio,
          ),
          withSpread(
            windows.map(({ current, earlier }) => current / earlier),
            (value) => value.toFixed(3),
          ),
        ];
      });
  },
};

export const DSKIT_GATEWAYS: Section = {
  title: 'Gateways in a dskit ring',
  method: (pace) =>
    `The same ring, with ${FEW_PODS} of its pods behind one gateway and ${MANY_PODS} behind another. A second ring runs ${RELEASED}. All four gateways are measured at the same time, after ${gatewayPace(pace).settleMs / 1_000} s.`,
  columns: [
    ...[`gateway of ${FEW_PODS}`, `gateway of ${MANY_PODS}`, 'a member'],
    ...[`for each pod, ${MANY_PODS} ÷ ${FEW_PODS}`, 'each further pod'],
    ...[`memory with ${FEW_PODS}`, `memory with ${MANY_PODS}`],
  ],
  async measure(addRow, pace) {
    for (const { name, transparent } of VARIANTS) {
      const usages = await forBothBuilds((build) =>
        inLab((lab) => measureGateways(lab, copyOf(build), transparent, gatewayPace(pace))),
      );
      for (const build of BUILDS)
        await addRow(rowName(`dskit pods, ${name}`, build), async () => {
          const { few, many, member } = usages[build];
          return [
            ...[percent(few.cpu), percent(many.cpu), percent(member.cpu)],
            ratio(many.cpu / MANY_PODS / (few.cpu / FEW_PODS)),
            percent((many.cpu - few.cpu) / (MANY_PODS - FEW_PODS)),
            ...[megabytes(few.mb), megabytes(many.mb)],
          ];
        });
    }
  },
};

type Transparent = (typeof VARIANTS)[number]['transparent'];

async function measureSidecars(
  lab: Lab,
  transparent: Transparent,
  pace: Pace,
): Promise<Record<'fence' | 'member', Usage>> {
  const hosts = addHosts(lab);
  const fence = await startSidecars(await openDns(lab), hosts, transparent, [copyOf('current')]);
  const member = await startMembers(hosts);
  return measureRing(hosts, sidecarsWithKernelPath(hosts, transparent), { fence, member }, pace);
}

function sidecarsWithKernelPath(hosts: readonly Host[], transparent: Transparent): readonly FenceProcess[] {
  return 'kernelPath' in transparent ? hosts.map((host) => ({ host, fences: 1 })) : [];
}

/** The members keep their settings, so a rule redirects their peers' connections to nginx. */
async function measureNginx(lab: Lab, pace: Pace): Promise<Record<'fence' | 'member', Usage>> {
  const hosts = addHosts(lab);
  const redirect = `table ip redirect_gossip {
    chain in { type nat hook prerouting priority dstnat; iif eth0 tcp dport ${GOSSIP_PORT} redirect to :${OTHER_PORT}; }
  }`;
  const fence: number[] = [];
  for (const host of hosts) {
    host.exec('nft', [redirect]);
    const route = {
      protocol: 'tcp',
      listen: `${host.ipv4}:${OTHER_PORT}`,
      app: `${host.ipv4}:${GOSSIP_PORT}`,
    } as const;
    const pid = await startOtherProxy(lab, host, 'nginx', route);
    // The fences of this ring may use both cores too.
    pin(pid, `${CORES.load},${CORES.proxy}`);
    fence.push(pid);
  }
  return measureRing(hosts, [], { fence, member: await startMembers(hosts) }, pace);
}

/** Returns `fence ÷ member` of both builds, for each window. */
async function compareReleases(
  lab: Lab,
  transparent: Transparent,
  pace: Pace,
): Promise<readonly Record<'current' | 'earlier', number>[]> {
  const hosts = addHosts(lab);
  const even = (pids: readonly number[]) => pids.filter((_, i) => i % 2 === 0);
  const odd = (pids: readonly number[]) => pids.filter((_, i) => i % 2 === 1);
  const fences = await startSidecars(await openDns(lab), hosts, transparent, BUILDS.map(copyOf));
  const members = await startMembers(hosts);
  const processes = { current: even(fences), ofCurrent: even(members), earlier: odd(fences), ofEarlier: odd(members) };
  const windows = [];
  for (let i = 0; i < COMPARED_WINDOWS; i++) {
    const usage = await measureRing(hosts, sidecarsWithKernelPath(hosts, transparent), processes, {
      ...pace,
      settleMs: i === 0 ? pace.settleMs : 0,
    });
    windows.push({
      current: usage.current.cpu / usage.ofCurrent.cpu,
      earlier: usage.earlier.cpu / usage.ofEarlier.cpu,
    });
  }
  return windows;
}

async function measureGateways(
  lab: Lab,
  dist: Dist,
  transparent: Transparent,
  pace: Pace,
): Promise<Record<'few' | 'many' | 'member', Usage>> {
  const hosts = addHosts(lab);
  const member = await startMembers(hosts);
  const pods: readonly LabPod[] = hosts.map((host, i) => ({
    host,
    name: host.name,
    release: 'ring',
    node: i < FEW_PODS ? 'few' : 'many',
  }));
  const startOn = async (node: string): Promise<readonly number[]> => {
    const gateway = await openGateway(lab, dist, { transparent }, node);
    await guard(gateway, pods, node);
    return [gateway.process().pid];
  };
  const [few, many] = [await startOn('few'), await startOn('many')];
  const nodes = [
    { host: lab.host('few'), fences: FEW_PODS },
    { host: lab.host('many'), fences: MANY_PODS },
  ];
  return measureRing(hosts, 'kernelPath' in transparent ? nodes : [], { few, many, member }, pace);
}

/** A figure counts only if the ring is whole afterwards, and the kernel path is open before and after on each of `withKernelPath`. */
async function measureRing<Name extends string>(
  hosts: readonly Host[],
  withKernelPath: readonly FenceProcess[],
  processes: Record<Name, readonly number[]>,
  { settleMs, windowMs }: Pace,
): Promise<Record<Name, Usage>> {
  await sleep(settleMs);
  await awaitKernelPath(withKernelPath);
  const usage = await usageOver(processes, windowMs);
  await awaitKernelPath(withKernelPath, 0);
  for (const host of hosts) {
    const { alive } = JSON.parse(await fetchIn(host, 'http://127.0.0.1:3200/')) as { alive: readonly string[] };
    if (alive.length !== hosts.length) throw new Error(`${host.name} knows ${alive.length} of ${hosts.length} members`);
  }
  return usage;
}

function addHosts(lab: Lab): readonly Host[] {
  return Array.from({ length: MEMBERS }, (_, i) => lab.addHost(`member-${i}`));
}

/** Starts a fence on each host, which finds the others in DNS and may ask their admin APIs. The hosts use `dists` in turn. Returns the process ids. */
export async function startSidecars(
  dns: LabDns,
  hosts: readonly Host[],
  transparent: object,
  dists: readonly Dist[],
): Promise<readonly number[]> {
  const name = `${hosts[0]?.name}.test`;
  dns.set(
    name,
    hosts.map(({ ipv4 }) => ipv4),
  );
  const config = {
    ...fenceConfig({ transparent, admit: { dns: [`${name}.`] } }),
    admin: { address: '0.0.0.0:9746' },
  };
  const fences = [];
  const options = { until: 'spawned' } as const;
  for (const [i, host] of hosts.entries()) {
    dns.use(host);
    fences.push(await startFence(host, dists[i % dists.length] as Dist, config, options));
  }
  for (const fence of fences) await fence.waitUntil('healthy');
  return fences.map((fence) => fence.process().pid);
}

/** Starts a member on each host, which joins the first. Returns the process ids. */
export async function startMembers(hosts: readonly Host[]): Promise<readonly number[]> {
  const program = await buildDskitPod();
  const pids: number[] = [];
  for (const [i, host] of hosts.entries()) {
    const seeds = i === 0 ? [] : [hosts[0]?.ipv4 ?? ''];
    const env = { GOMAXPROCS: '1', HEARTBEAT: '5s' };
    pids.push(host.spawn(program, [host.name, host.name, host.ipv4, ...seeds], { env }).pid);
    await sleep(JOIN_PAUSE_MS);
  }
  return pids;
}

/** The host of a sidecar or a gateway, and how many fences that runs. */
interface FenceProcess {
  readonly host: Host;
  readonly fences: number;
}

/** Waits until all of their fences report an open kernel path. */
export async function awaitKernelPath(
  processes: readonly FenceProcess[],
  waitMs: number = OPEN_WAIT_MS,
): Promise<void> {
  const deadlineMs = performance.now() + waitMs;
  const openAt = async (host: Host): Promise<number> =>
    sumMetric(parseMetrics(await fetchIn(host, 'http://127.0.0.1:9746/metrics')), 'ringfence_kernel_path_open');
  for (const { host, fences } of processes) {
    for (let open = await openAt(host); open < fences; open = await openAt(host)) {
      if (performance.now() > deadlineMs) throw new Error(`${host.name}: ${open} of ${fences} kernel paths are open`);
      await sleep(1_000);
    }
  }
}
