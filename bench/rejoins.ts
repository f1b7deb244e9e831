/** What the push/pulls of large hash rings cost, beside the last release. */

import { TOKENS } from '../test/core/gossip/large-state.ts';
import { buildDskitPod } from '../test/interop/build.ts';
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import { startFence } from '../test/lab/fence.ts';
import { type LabPod, startGateway } from '../test/lab/gateway.ts';
import { fetchIn } from '../test/lab/http.ts';
import type { Host, Lab } from '../test/lab/lab.ts';
import { copyOf } from './builds.ts';
import { LABEL } from './payloads.ts';
import type { Exchanges, PlayedRing } from './played-peers.ts';
import { peerAddresses, startPeers } from './played-rings.ts';
import { sleep, usageOver } from './processes.ts';
import { type Pace, percent, ratio, type Section } from './section.ts';
import { fenceConfig, guard, inLab } from './stand.ts';

/** As in Mimir's chart. */
const REJOIN_SECONDS = 60;
/** Slow enough that a fence reads every state. */
const SINGLE_EVERY_SECONDS = 6;

interface Load {
  readonly size: number;
  readonly isCompressed: boolean;
  /** With `gateway`, all members rejoin. With `sidecar`, one peer at a time makes a push/pull. */
  readonly proxy: 'gateway' | 'sidecar';
}

const LOADS: readonly Load[] = [
  { proxy: 'gateway', size: 300, isCompressed: false },
  { proxy: 'gateway', size: 300, isCompressed: true },
  { proxy: 'gateway', size: 170, isCompressed: false },
  { proxy: 'sidecar', size: 1_000, isCompressed: false },
  { proxy: 'sidecar', size: 600, isCompressed: true },
];

export const REJOINS: Section = {
  title: 'Rejoins and large push/pulls',
  method: ({ windowMs }) =>
    `One real dskit member in a ring of simulated ingesters with ${TOKENS} tokens each. Their state gets new heartbeats and another order of members every second.
Behind the gateway, every member rejoins every other one each ${REJOIN_SECONDS} s, as in Mimir's chart, and quarantine is on because the cluster has another ring.
Behind the sidecar, a peer makes one push/pull every ${SINGLE_EVERY_SECONDS} s, and the figures are what that adds to the cost at rest. Each build is measured for ${windowMs / 1_000} s.`,
  columns: ['the fence', 'its member', 'fence ÷ member', `fence ÷ member in ${RELEASED}`],
  async measure(addRow, pace) {
    const builds = { current: copyOf('current'), released: copyOf('released') };
    for (const load of LOADS) {
      const what = load.proxy === 'gateway' ? 'a gateway, with rejoins among' : 'a sidecar, with single push/pulls of';
      const name = `${what} ${load.size.toLocaleString('en-US')}, ${load.isCompressed ? 'LZW' : 'uncompressed'}`;
      await addRow(name, async () => {
        const measureBuild = (build: Dist) => inLab((lab) => measureLoad(lab, build, load, pace));
        const current = measureBuild(builds.current);
        // Two rings with rejoins would saturate the machine.
        if (load.proxy === 'gateway') await current;
        // On a slow machine the release cannot keep up, which must not cost this build its figures.
        const releasedCell = measureBuild(builds.released).then(
          ({ fence, member }) => ratio(fence / member),
          (error: Error) => `failed: ${error.message}`,
        );
        const [{ fence, member }, released] = await Promise.all([current, releasedCell]);
        return [percent(fence), percent(member), ratio(fence / member), released];
      });
    }
  },
};

/** Returns the shares of a core. */
export async function measureLoad(
  lab: Lab,
  dist: Dist,
  load: Load,
  pace: Pace,
): Promise<Record<'fence' | 'member', number>> {
  const { size, isCompressed, proxy } = load;
  const host = lab.addHost('member');
  const addresses = peerAddresses(size - 1);
  const ring: PlayedRing = { app: 'dskit', appAddress: host.ipv4, addresses, tokens: { isCompressed } };
  const peers = await startPeers(lab, host, ring);
  const fence =
    proxy === 'gateway'
      ? await startGatewayOf(lab, host, dist, addresses)
      : (await startFence(host, dist, fenceConfig())).process().pid;
  const name = `member-${host.ipv4}`;
  const rejoin = proxy === 'gateway' ? `-memberlist.rejoin-interval=${REJOIN_SECONDS}s` : '';
  const env = { INGESTER_FLAGS: `-memberlist.compression-enabled=${isCompressed} ${rejoin}` };
  const seeds = proxy === 'gateway' ? addresses : addresses.slice(0, 1);
  const { pid } = host.spawn(await buildDskitPod(), ['-role=client', name, name, host.ipv4, ...seeds], { env });

  const exchange = async (perSecond: number): Promise<Exchanges> =>
    JSON.parse(await fetchIn(peers, `http://127.0.0.1:9746/exchange?perSecond=${perSecond}`));
  const measure = async (perSecond: number) => {
    await exchange(perSecond);
    const usage = await usageOver({ fence: [fence], member: [pid] }, pace.windowMs);
    const { completed, failed } = await exchange(perSecond);
    if (failed > 0 || completed < Math.floor((0.8 * perSecond * pace.windowMs) / 1_000))
      throw new Error(`${completed} push/pulls were completed, and ${failed} failed`);
    return { fence: usage.fence.cpu, member: usage.member.cpu };
  };
  const perSecond = proxy === 'gateway' ? size / REJOIN_SECONDS : 1 / SINGLE_EVERY_SECONDS;
  await exchange(perSecond);
  // A member that has joined a large ring tells everybody about everybody for a while.
  await sleep(proxy === 'gateway' ? pace.settleMs : 2 * pace.settleMs);
  const busy = await measure(perSecond);
  if (proxy === 'gateway') return busy;
  const resting = await measure(0);
  return { fence: busy.fence - resting.fence, member: busy.member - resting.member };
}

/** Returns the process id. */
async function startGatewayOf(lab: Lab, host: Host, dist: Dist, peers: readonly string[]): Promise<number> {
  const node = lab.addHost(`node-${lab.name}`);
  const settings = { stage: 'accept', rings: [{ ring: 'mimir.default', cluster: LABEL }] };
  const gateway = await startGateway(node, dist, settings);
  const remotePod = (release: string, address: string): LabPod => {
    const name = `member-${address}`;
    return { host: { name, ipv4: address, ipv6: `fd02::${address}` } as Host, name, release, node: 'elsewhere' };
  };
  await guard(gateway, [
    { host, name: `member-${host.ipv4}`, release: 'mimir' },
    ...peers.map((address) => remotePod('mimir', address)),
    ...peers.map((address) => remotePod('other', address.replace('10.99.', '10.98.'))),
  ]);
  return gateway.process().pid;
}
