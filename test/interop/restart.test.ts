/** A fence that is restarted while DNS is dead: its ring goes on, and whoever got the address of a member meanwhile stays out. */

import { chownSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import t from 'tap';
import { FENCE_UID } from '../lab/dist.ts';
import { type LabDns, startDns } from '../lab/dns.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Lab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { joinRing, LABEL, type MemberOptions, startMember } from './members.ts';
import { eventually, type Peer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const NAME = 'ring.test';
const OLD: MemberOptions = { version: 'v0.2.2' };
const NEW: MemberOptions = { version: 'v0.6.0', skipCheck: true };
/** memberlist suspects a member after a second that a fence refuses, and buries it some 5 s later. */
const WATCH_MS = 10_000;

t.jobs = 3;

interface Scene {
  readonly lab: Lab;
  readonly dns: LabDns;
  readonly ring: readonly Peer[];
  readonly fences: ReadonlyMap<string, Fence>;
}

/** Members that predate labels, in one ring, which DNS lists; those in `fenced` behind fences at `stage`. */
async function ringOf(
  t: Test,
  lab: Lab,
  fenced: readonly string[],
  stage: string,
  more: object,
  how = OLD,
): Promise<Scene> {
  t.teardown(() => lab.close());
  const dns = await startDns(lab);
  t.teardown(() => dns.close());
  const hosts = ['one', 'two', 'three', 'four'].map((name) => lab.addHost(name));
  dns.set(
    NAME,
    hosts.map(({ ipv4 }) => ipv4),
  );
  const config = {
    fences: [
      {
        ...{ name: 'ring', cluster: LABEL, stage, admit: { dns: [`${NAME}.`] }, limits: { drainGrace: '0s' } },
        transparent: {},
      },
    ],
    ...more,
  };
  const guarded = hosts.filter(({ name }) => fenced.includes(name));
  for (const host of guarded) dns.use(host);
  const started = await Promise.all(guarded.map(async (host) => [host.name, await host.fence(config)] as const));
  const ring = await Promise.all(hosts.map((host) => startMember(lab, host, how)));
  await joinRing(ring);
  return { lab, dns, ring, fences: new Map(started) };
}

/** Restarts the fence of `one` without DNS. The host of `dying` goes while the fence is down. */
async function restart({ dns, fences, ring }: Scene, dying?: Peer): Promise<void> {
  const fence = fences.get('one') as Fence;
  await eventually('the fence knows who is there', 60_000, async () => {
    const { fences: rows } = (await fence.get('/api/v1/members')) as {
      fences: [{ ring: { members: { total: number } } }];
    };
    const { total } = rows[0].ring.members;
    return total === ring.length ? undefined : `${total} members`;
  });
  // What is gathered of them is up to a second old.
  await new Promise((resolve) => setTimeout(resolve, 1_500));
  dns.answer(false);
  await fence.stop();
  // The ring stands still while the fence is down, or a slow start would bury its member. What happens afterwards is the fence's work.
  const signalAll = (signal: NodeJS.Signals) => {
    for (const peer of ring) if (peer !== dying) process.kill(peer.process.pid, signal);
  };
  signalAll('SIGSTOP');
  try {
    await dying?.host.remove();
    await fence.start('ready');
  } finally {
    signalAll('SIGCONT');
  }
}

async function goesOn(t: Test, ring: readonly Peer[]): Promise<void> {
  const marks = ring.map(({ process }) => process.mark());
  await new Promise((resolve) => setTimeout(resolve, WATCH_MS));
  const names = ring.map(({ name }) => name).toSorted();
  for (const [i, peer] of ring.entries()) {
    const lost = peer.events('leave', marks[i]).filter(({ name }) => names.includes(String(name)));
    t.strictSame([lost, await peer.members()], [[], names], `as ${peer.name} sees it`);
  }
}

t.test('with a state file members without fences stay, and a new tenant stays out', { skip }, async (t) => {
  const lab = createLab({ name: 'restate' });
  const dir = lab.directory('state');
  chownSync(dir, FENCE_UID, FENCE_UID);
  const scene = await ringOf(t, lab, ['one'], 'accept', { stateFile: join(dir, 'state.json') });
  const [one, two, three, four] = scene.ring as [Peer, Peer, Peer, Peer];
  await restart(scene, four);
  await eventually('the dead one is buried', 60_000, async () => {
    const seen = await Promise.all([one, two, three].map((peer) => peer.members()));
    return seen.some((names) => names.includes('four')) ? `${seen.join('; ')}` : undefined;
  });
  // For 30 s, members still gossip to a dead member's address. Only a fence can prevent that, so the members without
  // one are blocked from the address. Any gossip that the new tenant receives has then passed the fence.
  const block = `chain out { type filter hook output priority 0; ip daddr ${four.host.ipv4} drop; }`;
  for (const { host } of [two, three]) host.exec('nft', [`table ip block { ${block}; }`]);
  const thief = await startMember(lab, lab.addHost('thief', { ipv4: four.host.ipv4 }), OLD);
  matches(t, await thief.command(`join ${one.endpoint}`), { ok: false }, 'it is told nothing of the ring');
  matches(t, await one.command('announce'), { ok: true }, 'the fenced member has something to gossip about');
  await goesOn(t, [one, two, three]);
  t.strictSame(await thief.members(), ['thief']);
});

t.test('without one, fences speak for their members', { skip }, async (t) => {
  const lab = createLab({ name: 'refence' });
  const all = ['one', 'two', 'three', 'four'];
  const scene = await ringOf(t, lab, all, 'accept', { admin: { address: '0.0.0.0:9746' } });
  await restart(scene);
  await goesOn(t, scene.ring);
});

t.test('without one, and with no admin API to ask, labels do', { skip }, async (t) => {
  const lab = createLab({ name: 'relabel' });
  const scene = await ringOf(t, lab, ['one', 'two', 'three', 'four'], 'label', {}, NEW);
  await restart(scene);
  await goesOn(t, scene.ring);
  // The others showed their label unasked. This one has sent nothing, so the fence must ask it.
  const host = lab.addHost('five');
  const fence = { name: 'ring', cluster: LABEL, stage: 'label', admit: { cidrs: ['10.0.0.0/8'] }, transparent: {} };
  await host.fence({ fences: [{ ...fence, limits: { drainGrace: '0s' } }] });
  const five = await startMember(lab, host, NEW);
  await t.resolves(
    eventually('the member may dial one whose fence answers with the label', 60_000, async () => {
      const answer = await (scene.ring[0] as Peer).command(`join ${five.endpoint}`);
      return answer['ok'] === true ? undefined : JSON.stringify(answer);
    }),
  );
});
