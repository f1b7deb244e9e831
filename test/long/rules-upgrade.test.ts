/**
 * An upgrade from the last release at `enforce`, and the rollback, where the rules outlive the fence: on a host, and in
 * a container's network namespace. Old and new rules and fences meet in every combination. The tests on real nodes do
 * the same for gateways.
 */

import t from 'tap';
import { buildMember } from '../interop/build.ts';
import { startMember } from '../interop/members.ts';
import { GOSSIP_PORT, type Peer } from '../interop/peers.ts';
import { buildRelease, copyDist, type Dist, RELEASED, requireRelease } from '../lab/dist.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { freeze } from '../netns/hold-kit.ts';
import { sleep } from '../netns/transparent-kit.ts';

const skip = requireRelease(RELEASED) || requireTools([...LAB_TOOLS, 'go']);

const FENCED = ['container1', 'container2', 'host'] as const;
const CONTROL = ['control1', 'control2', 'control3'] as const;
/** Longer than memberlist takes to declare a silent member of a ring of three dead, ms. */
const OBSERVATION_MS = 12_000;

t.setTimeout(900_000);

t.test('an upgrade and a rollback lose no member', { skip }, async (t) => {
  await buildMember('v0.6.0');
  const lab = createLab({ name: 'upgrade' });
  t.teardown(() => lab.close());
  const released = buildRelease(RELEASED);
  const current = copyDist();
  t.teardown(() => {
    for (const dist of [released, current]) dist.remove();
  });
  const hosts = FENCED.map((name) => lab.addHost(name));
  const fences = new Map<Host, Fence>();
  const start = async (host: Host, dist: Dist, hasNewRules = true) => {
    const previous = fences.get(host);
    if (previous?.process().running()) await previous.stop();
    const transparent = { port: GOSSIP_PORT, ...(host.name === 'host' && { host: { user: 0 } }) };
    const admit = { cidrs: hosts.map(({ ipv4 }) => ipv4) };
    // The app keeps running, so a stopping fence would wait for it in vain.
    const limits = { drainGrace: '0s' };
    const config = { fences: [{ name: 'ring', cluster: 'ring.prod', stage: 'enforce', transparent, admit, limits }] };
    fences.set(host, await startFence(host, dist, config, { intercept: hasNewRules }));
  };
  const startRing = async (ringHosts: readonly Host[]) => {
    const members: Peer[] = [];
    for (const host of ringHosts) {
      const member = await startMember(lab, host, { version: 'v0.6.0' });
      if (members[0] !== undefined) await member.command(`join ${members[0].endpoint}`);
      members.push(member);
    }
    for (const member of members) await member.waitForMembers(ringHosts.map(({ name }) => name));
    return members;
  };
  for (const host of hosts) await start(host, released);
  const ring = await startRing(hosts);
  const control = await startRing(CONTROL.map((name) => lab.addHost(name)));
  const foreign = await startMember(lab, lab.addHost('foreign'), { version: 'v0.6.0' });
  const count = (members: readonly Peer[], event: string) => members.flatMap((member) => member.events(event)).length;

  const expectWhole = async (changed: Host, when: string) => {
    const [joined] = await Promise.all([foreign.command(`join ${changed.ipv4}:${GOSSIP_PORT}`), sleep(OBSERVATION_MS)]);
    t.notOk(joined.ok, `${when}: a foreign member cannot join`);
    for (const member of ring) {
      t.strictSame(await member.members(), FENCED, `${when}: ${member.name} sees the whole ring`);
    }
    t.equal(count(control, 'leave'), 0, `${when}: the control ring is whole`);
    t.equal(count(ring, 'leave'), 0, `${when}: no member was declared dead`);
  };
  // memberlist's TCP pings would hide the loss of every datagram, so check the members' logs.
  const expectReadable = async (step: string) => {
    const marks = ring.map(({ process }) => process.mark());
    const thaws = await Promise.all(hosts.map((host) => freeze(t, fences.get(host) as Fence, host)));
    await expectWhole(hosts[0] as Host, `${step}, with both releases' rules and frozen fences`);
    for (const thaw of thaws) await thaw();
    const lines = ring.flatMap(({ process }, i) => process.lines(marks[i]));
    lacks(t, lines.join('\n'), /not supported/, `${step}: no member gets a scrambled datagram`);
  };
  // `intercept` keeps the installed rules only if they are the ones that its release would install.
  const interceptAgain = (host: Host) => {
    const fence = fences.get(host) as Fence;
    return fence.cli('intercept', '-c', fence.configFile);
  };
  const chainsOf = (host: Host) => host.exec('nft', ['list', 'ruleset']).match(/chain \S+/g);
  const releasedChains = hosts.map(chainsOf);

  for (const [step, dist] of [
    ['upgrade', current],
    ['rollback', released],
  ] as const) {
    for (const host of hosts) {
      await start(host, dist, false);
      await expectWhole(host, `${step} of the fence of ${host.name}`);
      // The last release's `intercept` empties the kernel fallback, so only an upgrade can do without its fence.
      if (dist === current) {
        await fences.get(host)?.stop();
        matches(t, interceptAgain(host), /installed table inet ringfence/);
        await expectWhole(host, `${step} of the rules of ${host.name}, while its fence does not start`);
      }
      await start(host, dist);
      matches(t, interceptAgain(host), /kept table inet ringfence/, `${step}: ${host.name} has that release's rules`);
      await expectWhole(host, `${step} of the rules of ${host.name}`);
      if (host === hosts[0]) await expectReadable(step);
    }
  }
  t.strictSame(hosts.map(chainsOf), releasedChains, 'the rollback leaves no chain behind');
  t.comment(`suspicions: ${count(ring, 'suspect')} in the fenced ring, ${count(control, 'suspect')} in the control`);
});
