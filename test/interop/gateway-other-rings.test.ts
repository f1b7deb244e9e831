/** A pod meets another ring before it has its fence. At `accept` it brings nothing of that ring to ours, and becomes clean itself. */

import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';
import { pause } from '../proxy/sockets.ts';
import { instances, RING_KEY, startKv } from './kv-peers.ts';
import { eventually, type Peer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go']);
const CLEAN_MS = 60_000;
const OLD_ADDRESS = '192.0.2.9';
/** Longer than a fence needs to read a table and renew its rules. */
const READ_MS = 5_000;

const SCENES = [
  // After a reboot, an app's push/pulls can go to dead and foreign members for minutes.
  { name: 'the selector fits the other ring, and no push/pull passes', isSelected: true, hasNoPushPull: true },
  { name: 'only its Service tells of the other ring', isSelected: false, quarantine: undefined },
  { name: 'its Service still lists an old address', isSelected: false, quarantine: undefined, isLate: true },
  { name: 'quarantine: false', isSelected: true, quarantine: false },
];

for (const { name, isSelected, quarantine, isLate, hasNoPushPull } of SCENES) {
  t.test(name, { skip }, async (t) => {
    const lab = createLab({ name: 'gw-others' });
    const dist = copyDist();
    t.teardown(() => lab.close().then(dist.remove));
    const hosts = ['red-0', 'red-1', 'blue-0'].map((name) => lab.addHost(name));
    const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'accept', quarantine });
    const giveFences = async (count: number) => {
      const podOf = (host: Host, i: number) => ({
        host,
        name: host.name,
        release: host.name.slice(0, -2),
        node: i < count ? 'node' : 'elsewhere',
      });
      await gateway.setPods(hosts.slice(0, isSelected ? 3 : 2).map(podOf));
      const fences = async () => ((await gateway.get('/api/v1/status')) as Status).fences;
      await until(`${count} fences`, async () => (await fences()).length === count);
    };
    if (!isSelected) {
      // The gateway tells that it has the list only after it was refused once.
      await gateway.process().waitFor(/EndpointSlices.* returned HTTP 403/);
      await gateway.setEndpointSlices([sliceOf(hosts[2] as Host, isLate ? OLD_ADDRESS : undefined)]);
      await gateway.process().waitFor(/EndpointSlices.*recovered/, 40_000);
    }
    await giveFences(1);
    const peers = await Promise.all(
      hosts.map((host) => startKv(lab, host, { family: 'ipv4', label: '', skipCheck: false, hasNoPushPull })),
    );
    const [fenced, early, foreign] = peers as [Peer, Peer, Peer];
    const run = async (peer: Peer, command: string) =>
      t.equal((await peer.command(command)).ok, true, `${peer.name}: ${command}`);
    for (const peer of peers) await run(peer, `cas ${RING_KEY} ${peer.name}`);
    const view = async (peer: Peer) =>
      `members ${(await peer.members()).toSorted()}; instances ${(await instances(peer)).toSorted()}`;
    const OWN = 'members red-0,red-1; instances red-0,red-1';
    const MERGED = 'members blue-0,red-0,red-1; instances blue-0,red-0,red-1';

    if (isLate) {
      // A name is enough only once the fence knows which members its app has.
      await run(early, `join ${fenced.endpoint}`);
      await pause(READ_MS);
    }
    await run(early, `join ${foreign.endpoint}`);
    await run(early, `join ${fenced.endpoint}`);
    await until('the join is merged', async () => /instances.*red-1/.test(await view(fenced)));
    // The app's broadcasts about the other ring end meanwhile.
    if (isLate || hasNoPushPull) await pause(READ_MS);
    t.equal(await view(early), MERGED);
    t.equal(await view(fenced), quarantine === false ? MERGED : OWN);
    if (quarantine === false) return;
    if (isLate) await gateway.setEndpointSlices([sliceOf(hosts[2] as Host)]);
    await giveFences(2);
    const isClean = async () => {
      // Without push/pulls, only a heartbeat, which every real instance writes, brings the pod a frame of the hash ring.
      if (hasNoPushPull) await fenced.command(`cas ${RING_KEY} ${fenced.name}`);
      return (await view(early)) === OWN ? undefined : view(early);
    };
    await t.resolves(eventually('the pod that ran without a fence is clean', CLEAN_MS, isClean));
    t.equal(await view(fenced), OWN);
    await t.resolves(gateway.process().waitFor(/members of another ring, so the fence marked them as left: blue-0/));
  });
}

function sliceOf({ name, ipv4 }: Host, address = ipv4): object {
  return {
    metadata: { uid: 'slice', namespace: 'other', labels: { 'kubernetes.io/service-name': 'blue' } },
    ports: [{ port: 7946 }],
    endpoints: [{ addresses: [address], targetRef: { kind: 'Pod', name } }],
  };
}
