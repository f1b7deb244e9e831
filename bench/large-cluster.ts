/** What a gateway pays for the pods of other rings. */
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { REWRITE_BYTES_PER_SECOND } from '../src/modes/gateway/cache/pod-file-store.ts';
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import { API_URL, installGateway, podManifest, runningStatus } from '../test/lab/gateway.ts';
import { fetchIn } from '../test/lab/http.ts';
import type { Lab } from '../test/lab/lab.ts';
import { BUILDS, copyOf, forBothBuilds, rowName } from './builds.ts';
import { memoryMb, sleep, usageOver } from './processes.ts';
import { figure, megabytes, type Pace, percent, ratio, type Section } from './section.ts';
import { inLab } from './stand.ts';

const PLAY_CLUSTER = [join(import.meta.dirname, 'played-cluster.ts')];
const DAY_SECONDS = 86_400;

interface Cluster {
  /** The gateway's own pods. */
  readonly pods: number;
  readonly members: number;
  readonly ringSize: number;
  readonly replaceEveryMs: number;
}

const count = (value: number): string => value.toLocaleString('en-US');

const LARGE_SIZES = [
  { pods: 10, members: 5_000 },
  { pods: 40, members: 20_000 },
];

export const LARGE_CLUSTER: Section = {
  title: 'A gateway in a large cluster',
  method: ({ windowMs }) =>
    `The API server is a mock, and there is neither gossip nor a leader. The other members are in rings of 100. The gateway is measured for ${windowMs / 1_000} s at rest,
and as long while a pod of another ring is replaced every 2 s. Its peak memory (\`VmHWM\`) includes the start and the program's files. All rows are measured at the same time.`,
  columns: ['at rest', 'other rings roll', 'rolling ÷ at rest', 'peak memory'],
  async measure(addRow, pace) {
    const measured = await Promise.all(
      LARGE_SIZES.map(async (size) => {
        const cluster = { ...size, ringSize: 100, replaceEveryMs: 2_000 };
        const costs = await forBothBuilds((build) => inLab((lab) => measureGateway(lab, copyOf(build), cluster, pace)));
        return { name: `a gateway of ${size.pods} pods among ${count(size.members)} members`, costs };
      }),
    );
    for (const { name, costs } of measured) {
      for (const build of BUILDS) {
        const { resting, rolling, peakMb } = costs[build];
        await addRow(rowName(name, build), async () => [
          percent(resting),
          percent(rolling),
          ratio(rolling / resting),
          megabytes(peakMb),
        ]);
      }
    }
  },
};

const CHURN = { pods: 2, ringSize: 30, replaceEveryMs: 200 } as const;
const CHURN_SIZES = [500, 7_000, 20_000];

export const POD_CHURN: Section = {
  title: 'Constant churn in other rings',
  method: () =>
    `The same, with ${CHURN.pods} local pods and rings of ${CHURN.ringSize}, while ${1_000 / CHURN.replaceEveryMs} pods are replaced each second. All sizes are measured at the same time, and the cost at rest
is subtracted. If the whole pod file is not rewritten within the window, the fixed rate of its rewrites is added to the measured writes.`,
  columns: ['ms a pod', `in ${RELEASED}`, '÷ the first row', `in ${RELEASED}`, 'GB written a day', `in ${RELEASED}`],
  async measure(addRow, pace) {
    const measureSizes = (build: Dist) =>
      Promise.all(
        CHURN_SIZES.map((members) => inLab((lab) => measureGateway(lab, build, { ...CHURN, members }, pace))),
      );
    const current = churnCosts(await measureSizes(copyOf('current')));
    const released = churnCosts(await measureSizes(copyOf('released')));
    for (const [i, members] of CHURN_SIZES.entries()) {
      const pair = [current[i], released[i]] as ChurnCost[];
      await addRow(`among ${count(members)} members`, async () => [
        ...pair.map(({ msPerPod }) => figure(msPerPod)),
        ...pair.map(({ growth }) => ratio(growth)),
        ...pair.map(({ gbPerDay }) => figure(gbPerDay)),
      ]);
    }
  },
};

interface ChurnCost {
  readonly msPerPod: number;
  /** Relative to the smallest cluster. */
  readonly growth: number;
  readonly gbPerDay: number;
}

function churnCosts(costs: readonly Cost[]): readonly ChurnCost[] {
  const msPerPod = ({ rolling, resting }: Cost): number => (rolling - resting) * CHURN.replaceEveryMs;
  return costs.map((cost) => ({
    msPerPod: msPerPod(cost),
    growth: msPerPod(cost) / msPerPod(costs[0] ?? cost),
    gbPerDay: (cost.bytesPerSecond * DAY_SECONDS) / 1e9,
  }));
}

interface Cost {
  /** Shares of a core. */
  readonly resting: number;
  readonly rolling: number;
  /** Written while pods are replaced. */
  readonly bytesPerSecond: number;
  readonly peakMb: number;
}

async function measureGateway(lab: Lab, dist: Dist, cluster: Cluster, { settleMs, windowMs }: Pace): Promise<Cost> {
  const node = lab.addHost(`node-${lab.name}`);
  const hosts = Array.from({ length: cluster.pods }, (_, i) => lab.addHost(`pod-${i}`));
  const pods = hosts.map((host, i) => {
    const { metadata, spec } = podManifest(host.name, `local-${Math.floor(i / 5)}`, node.name);
    return { metadata: { ...metadata, uid: host.name, namespace: 'default' }, spec, status: runningStatus(host) };
  });
  const args = [new URL(API_URL).port, `${cluster.members}`, `${cluster.ringSize}`, JSON.stringify(pods)];
  await node.spawn(process.execPath, [...PLAY_CLUSTER, ...args]).waitFor(/^up$/);
  const gateway = installGateway(node, dist, { api: { server: API_URL } });
  gateway.setSandboxes(hosts.map((host) => ({ host, uid: host.name })));
  gateway.start({ stage: 'accept' });
  for (const { name } of hosts) await gateway.process().waitFor(RegExp(`"guards default/${name},`));
  const { pid } = gateway.process();
  // `wchar` would also count pipes, sockets and the wake-ups of the event loop.
  const written = (): number => Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1]);
  const rewrittenMs = (): number => statSync(`${gateway.stateFile}.pods`).mtimeMs;
  const measureCpu = async () => (await usageOver({ gateway: [pid] }, windowMs)).gateway.cpu;
  // The rest comes first, because a gateway keeps forgetting replaced pods for minutes after a roll.
  await sleep(settleMs);
  const resting = await measureCpu();
  await fetchIn(node, `${API_URL}/roll?everyMs=${cluster.replaceEveryMs}`);
  await sleep(settleMs);
  const before = { bytes: written(), rewrittenMs: rewrittenMs() };
  const rolling = await measureCpu();
  if (written() === before.bytes) throw new Error('nothing was written to a disk: TMPDIR must not be a tmpfs');
  const rareRewrites = rewrittenMs() === before.rewrittenMs ? REWRITE_BYTES_PER_SECOND : 0;
  const bytesPerSecond = ((written() - before.bytes) * 1_000) / windowMs + rareRewrites;
  return { resting, rolling, bytesPerSecond, peakMb: memoryMb(pid, 'VmHWM') };
}
