/** How the cost of a sidecar grows with its ring, and how it compares with the last release. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { ringTagOf } from '../src/core/protocol/ring-tag.ts';
import { buildDskitPod } from '../test/interop/build.ts';
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import { startFence } from '../test/lab/fence.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { ipBatch } from '../test/lab/netns.ts';
import { copyOf, forBothBuilds } from './builds.ts';
import { LABEL } from './payloads.ts';
import type { PlayedRing } from './played-peers.ts';
import { sleep, type Usage, usageOver } from './processes.ts';
import { serfArgs } from './quiet-rings.ts';
import { megabytes, NO_FIGURE, percent, type Section } from './section.ts';
import { APP_UID, fenceConfig, GOSSIP_PORT, inLab } from './stand.ts';

const PLAY_PEERS = [join(import.meta.dirname, 'played-peers.ts')];
const PEERS_CIDR = '10.99.0.0/16';

interface Ring extends Pick<PlayedRing, 'app'> {
  readonly title: string;
  readonly size: number;
}

const LARGE_SERF: Ring = { title: 'a quiet serf ring of 1,000', app: 'serf', size: 1_000 };
const RINGS: readonly Ring[] = [
  { title: 'a quiet serf ring of 20', app: 'serf', size: 20 },
  LARGE_SERF,
  { title: 'a simulated dskit ring of 20', app: 'dskit', size: 20 },
  { title: 'a simulated dskit ring of 1,000', app: 'dskit', size: 1_000 },
];

export const PLAYED_RINGS: Section = {
  title: 'A sidecar in small and large rings',
  method: ({ settleMs, windowMs }) =>
    `One real member with its default intervals, behind a fence with \`admit.cidrs\`. The other members and their fences are simulated: they answer pings, push/pulls and
polls, and ping the member as often as it pings them. Simulated dskit members each have an instance, send four heartbeats a second in all, and return each broadcast.
All rings are measured over the same ${windowMs / 1_000} s, after ${(2 * settleMs) / 1_000} s. A fence's own packets are those that leave its host, less those of the same member without a fence.`,
  columns: [
    'the fence',
    `in ${RELEASED}`,
    'its member',
    "the fence's memory",
    `in ${RELEASED}`,
    'own packets a second',
    `in ${RELEASED}`,
  ],
  measure: (addRow, { settleMs, windowMs }) =>
    inLab(async (lab) => {
      const dists = { current: copyOf('current'), released: copyOf('released') };
      const measureUnfenced = await startRing(lab, 'unfenced', LARGE_SERF, undefined);
      const started = [];
      for (const [i, ring] of RINGS.entries()) {
        const measures = await forBothBuilds((build) => startRing(lab, `${build}-${i}`, ring, dists[build]));
        started.push({ ring, measures });
      }
      // A member that has joined a large ring tells everybody about everybody for a while.
      await sleep(2 * settleMs);
      const measuring = started.map(async ({ ring, measures }) => ({
        ring,
        costs: await forBothBuilds((build) => measures[build](windowMs)),
      }));
      const [unfenced, measured] = await Promise.all([measureUnfenced(windowMs), Promise.all(measuring)]);
      for (const { ring, costs } of measured) {
        const pair = [costs.current, costs.released];
        await addRow(ring.title, async () => [
          ...pair.map(({ fence }) => percent(fence.cpu)),
          percent(costs.current.member.cpu),
          ...pair.map(({ fence }) => megabytes(fence.mb)),
          ...pair.map(({ packets }) => (ring === LARGE_SERF ? (packets - unfenced.packets).toFixed(1) : NO_FIGURE)),
        ]);
      }
    }),
};

interface Cost extends Record<'fence' | 'member', Usage> {
  /** How many leave the member's host in a second. */
  readonly packets: number;
}

export function peerAddresses(count: number): readonly string[] {
  return Array.from({ length: count }, (_, i) => `10.99.${Math.floor(i / 250)}.${(i % 250) + 1}`);
}

/** Plays the other members for the real one on `host`, and returns their host. */
export async function startPeers(lab: Lab, host: Host, ring: PlayedRing): Promise<Host> {
  const others = lab.addHost(`${host.name}-peers`);
  ipBatch(others.namespace, [`route add local ${PEERS_CIDR} dev lo`]);
  ipBatch(host.namespace, [`route add ${PEERS_CIDR} via ${others.ipv4}`]);
  // The handshakes of fenced members carry the ring's tag.
  const tag = `tcp sport ${GOSSIP_PORT} tcp flags syn tcp window set ${ringTagOf(LABEL)}`;
  others.exec('nft', [`table ip played { chain out { type filter hook output priority filter; ${tag}; }; }`]);
  await others.spawn(process.execPath, [...PLAY_PEERS, JSON.stringify(ring)]).waitFor(/^up$/);
  return others;
}

/** Returns the function that measures the ring. */
async function startRing(
  lab: Lab,
  name: string,
  { size, app }: Ring,
  dist: Dist | undefined,
): Promise<(windowMs: number) => Promise<Cost>> {
  const host = lab.addHost(name);
  const addresses = peerAddresses(size - 1);
  await startPeers(lab, host, { app, appAddress: host.ipv4, addresses });
  const fence = dist && (await startFence(host, dist, fenceConfig()));
  const [member, seed = ''] = [`member-${host.ipv4}`, addresses[0]];
  const env = { GOMAXPROCS: '1', HEARTBEAT: '5s' };
  const { pid } =
    app === 'serf'
      ? host.spawn('serf', serfArgs(host.ipv4, seed), { uid: APP_UID })
      : host.spawn(await buildDskitPod(), [member, member, host.ipv4, seed], { env });
  const sent = (): number => Number(/eth0:(?:\s+(\d+)){10}/.exec(readFileSync(`/proc/${pid}/net/dev`, 'utf8'))?.[1]);
  return async (windowMs) => {
    const before = sent();
    const usage = await usageOver({ fence: fence ? [fence.process().pid] : [], member: [pid] }, windowMs);
    const packets = (1_000 * (sent() - before)) / windowMs;
    const alive = (await fence?.metric('members', { state: 'alive' })) ?? size;
    if (alive !== size) throw new Error(`the fence of ${name} knows ${alive} of ${size} members`);
    return { ...usage, packets };
  };
}
