/** Real dskit members whose fences open the kernel path: what it passes, what closes it, and a recycled address while it is open. */
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { instances, RING_KEY, shares, startKv } from '../interop/kv-peers.ts';
import { eventually, type Peer } from '../interop/peers.ts';
import { holdEach } from '../interop/recycled.ts';
import { startDns } from '../lab/dns.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lists } from '../netns/hold-kit.ts';
import { sleep } from '../netns/transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const NAME = 'ring.ours.svc.cluster.local';
const PATIENCE_MS = 180_000;
/** Longer than a push/pull interval, so that the members have dialled every address that they know. */
const WATCH_MS = 40_000;

t.setTimeout(900_000);
t.jobs = 2;

async function untilNote(fences: readonly Fence[], wanted: RegExp): Promise<void> {
  for (const fence of fences) {
    await eventually(`the status says ${wanted}`, PATIENCE_MS, async () => {
      const note = ((await fence.status()) as Status).fences[0]?.notes.find((one) => one.includes('kernel path'));
      return wanted.test(note ?? '') ? undefined : `it says: ${note}`;
    });
  }
}

async function startRing(t: Test, stage: string, label: string) {
  const lab = createLab({ name: `kp-${stage}` });
  t.teardown(() => lab.close());
  const dns = await startDns(lab);
  t.teardown(() => dns.close());
  const fences: Fence[] = [];
  const peers: Peer[] = [];
  const start = async (host: Host, label: string, seed?: Peer, skipCheck = false) => {
    const peer = await startKv(lab, host, { family: 'ipv4', label, skipCheck });
    // As dskit does, it tries again: the fence of the first member learns its app's label only from the first join.
    const joins = async () =>
      seed === undefined || (await peer.command(`join ${seed.endpoint}`)).ok ? undefined : 'not yet';
    await eventually(`${peer.name} joins`, PATIENCE_MS, joins);
    await peer.command(`cas ${RING_KEY} ${peer.name}`);
    return peer;
  };
  const addMember = async (name: string) => {
    const host = lab.addHost(name);
    dns.set(NAME, [...peers.map((peer) => peer.host.ipv4), host.ipv4]);
    dns.use(host);
    const ring = {
      name: 'ring',
      cluster: 'ours',
      stage,
      transparent: { kernelPath: true },
      admit: { dns: [`${NAME}.`] },
    };
    fences.push(await host.fence({ admin: { address: '0.0.0.0:9746' }, fences: [ring] }));
    peers.push(await start(host, label, peers[0]));
    await holdEach(peers);
  };
  for (const name of ['a1', 'a2', 'a3']) await addMember(name);
  await untilNote(fences, /is open/);
  return { lab, fences, peers, start, addMember };
}

for (const [stage, label] of [
  ['accept', ''],
  ['enforce', 'ours'],
] as const) {
  t.test(`at ${stage}, with ${label === '' ? 'no' : "the app's own"} label`, { skip }, async (t) => {
    const { lab, fences, peers, start, addMember } = await startRing(t, stage, label);
    const [first, second, dies] = peers as [Peer, Peer, Peer];
    const [fence, secondFence] = fences as [Fence, Fence];

    const counts = () => Promise.all([fence.metric('kernel_path_connections_total'), fence.metric('frames_total')]);
    const before = await counts();
    for (let i = 0; i < 30; i++) {
      await shares(t, first, second, `a1-${i}`);
      await sleep(500);
    }
    const [inKernel, seen] = (await counts()).map((count, i) => count - (before[i] ?? 0)) as [number, number];
    t.ok(seen > 0 && inKernel > 2 * seen, `${inKernel} connections took the kernel path, and the fence saw ${seen}`);

    await addMember('a4');
    await untilNote(fences, /is open/);
    for (const one of fences)
      t.equal(await one.metric('members', { state: 'alive' }), 4, 'the fence knows of a new member');

    // DNS goes on listing the address, so the paths stay open until a frame to it has been rejected.
    const theirs = [await start(lab.addHost('b1'), label && 'theirs', undefined, true)];
    const { ipv4, ipv6 } = dies.host;
    await eventually('a1 dials a3 on the kernel path', PATIENCE_MS, async () =>
      lists(first.host, 'tagged', ipv4) ? undefined : 'not yet',
    );
    await untilNote([fence, secondFence], /is open/);
    await dies.host.remove();
    theirs.push(await start(lab.addHost('b2', { ipv4, ipv6 }), label && 'theirs', theirs[0], true));
    t.notOk((await first.command(`join ${dies.endpoint}`)).ok, 'a member of ours cannot join the new owner');
    await untilNote([fence, secondFence], /is closed/);
    await sleep(WATCH_MS);
    const ours = peers.filter((peer) => peer !== dies);
    for (const peer of [...ours, ...theirs]) {
      const known = [...(await peer.members()), ...(await instances(peer))];
      t.strictSame(
        known.filter((name) => name[0] !== peer.name[0]),
        [],
        `${peer.name} has nothing of the other ring`,
      );
    }
    await t.resolves(holdEach(ours), 'our ring is whole');
    await shares(t, second, first, 'a2-last');
  });
}
