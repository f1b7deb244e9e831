/** A gateway on a node whose kernel lacks a module. test/simulation/scenes/unsupported-kernel.test.ts has the GossipRing's side. */
import { chmodSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { FAMILIES, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

/**
 * The kernel answers a rule with an unknown counter as it answers one with an unknown expression: ENOENT. An attempt
 * runs nft with the optional rules and then without them, so only the first run counts.
 */
const nftWithoutTproxy = (attemptsDirectory: string) => `#!/bin/sh
rules=$(cat)
case $rules in *@ih*) mkdir ${attemptsDirectory}/$$ ;; esac
printf '%s\\n' "$rules" | sed -E '/^ *#/!s/^(.* )tproxy /counter name absent &/' | /usr/sbin/nft "$@"
`;

t.test('a kernel without nft_tproxy', { skip }, async (t) => {
  const lab = createLab({ name: 'nomodule' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const member = await startMember(lab.addHost('member'));
  const peer = await startMember(lab.addHost('peer'));
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'observe' });
  const nft = join(gateway.tools, 'nft');
  const attemptsDirectory = join(gateway.stateFile, '..', 'attempts');
  mkdirSync(attemptsDirectory);
  chmodSync(attemptsDirectory, 0o777);
  writeFileSync(nft, nftWithoutTproxy(attemptsDirectory), { mode: 0o755 });
  const attempts = () => readdirSync(attemptsDirectory).length;
  const pods = async () => ((await gateway.get('/api/v1/status')) as Status).gateway?.pods;
  const logged = (pattern: RegExp) =>
    gateway
      .process()
      .lines()
      .filter((line) => pattern.test(line)).length;
  const rules = () => member.host.exec('sh', ['-c', 'nft list ruleset; ip -4 rule; ip -6 rule']);
  const rulesBefore = rules();

  const startMs = Date.now();
  await gateway.setPods([{ host: member.host, name: 'member', release: 'tempo' }]);
  await until('three attempts', async () => {
    for (const family of FAMILIES) {
      await peer.gets(/^udp /, () => member.udp(peer.host[family], 100));
      await member.gets(/^udp /, () => peer.udp(member.host[family], 100));
      await member.gets(/^tcp /, () => peer.tcp(member.host[family], 100));
    }
    return attempts() >= 3;
  });
  t.ok(Date.now() - startMs >= 5_000, 'the attempts back off');
  await until('the last attempt leaves no rule', () => rules() === rulesBefore);
  matches(t, await pods(), [
    { state: 'waiting', why: /^has no fence, because the kernel lacks the module nft_tproxy: / },
  ]);
  t.equal(logged(/cannot fence default\/member: .*nft_tproxy/), 1, 'the problem is logged once');
  t.equal(logged(/fence started/), 1, 'retries are not logged');

  rmSync(nft);
  await gateway.process().waitFor(/guards default\/member/);
  matches(t, await pods(), [{ state: 'fenced' }]);
  t.equal(logged(/fence started/), 2, 'the attempt that succeeds is logged');
  await member.gets(/^udp /, () => peer.udp(member.host.ipv4, 100));
});
