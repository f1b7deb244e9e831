/** The two ways to make the rules of a gateway that is down pass all gossip: from its node, and from another fence. */
import t, { type Test } from 'tap';
import { allowAllGossip, removeGatewayRules } from '../../src/modes/gateway/guard/guard.ts';
import { openPodKernel } from '../../src/modes/gateway/node/pod-kernel.ts';
import { sendProof } from '../../src/proxy/transparent/hold/proof-sender.ts';
import { inNamespace, loadSyscalls } from '../../src/proxy/transparent/syscalls.ts';
import type { Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { isKeptApart, startAnswering, talks } from './hold-kit.ts';
import { countProofs, fence, hasBoth, hasFact, kill, openCluster, podOf } from './proof-kit.ts';
import { config, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

const kernelOf = async (host: Host) => openPodKernel(await loadSyscalls(), `/run/netns/${host.namespace}`);

/** Two members on different nodes, and an app without rules. */
async function setUp(t: Test) {
  const { lab, addMember, addGateway } = openCluster(t, 'enforce');
  const [a, b, bare] = await Promise.all([addMember('a'), addMember('b'), addMember('bare')]);
  const [one, two] = await Promise.all([addGateway('one'), addGateway('two')]);
  const [podA, podB] = [podOf(a, 'one'), podOf(b, 'two')];
  await Promise.all([fence(one, podA, [podB]), fence(two, podB, [podA])]);
  await until('they are members', () => hasBoth(a.host, 'members', b.host) && hasBoth(b.host, 'members', a.host));
  await talks(t, a, b);
  return { lab, a, b, bare, one, two };
}

t.test('allowAllGossip', { skip }, async (t) => {
  const { lab, a, b, bare, one, two } = await setUp(t);
  t.equal(await allowAllGossip(await kernelOf(bare.host)), false, 'a pod without rules');
  const { host: sidecar } = await startAnswering(lab.addHost('sidecar'));
  await sidecar.fence(config('enforce'), { until: 'ready' });
  t.equal(await allowAllGossip(await kernelOf(sidecar)), false, "a sidecar's rules");

  t.equal(await allowAllGossip(await kernelOf(a.host)), true);
  await until('a running fence undoes it', () => hasFact(a.host, 'holding') && !hasFact(a.host, 'observing'));

  await Promise.all([kill(one, a.host), kill(two, b.host)]);
  await isKeptApart(t, a, bare);
  await allowAllGossip(await kernelOf(a.host));
  await t.test('beside rules that still filter', (t) => talks(t, a, b));
  await t.test('with a new member', (t) => talks(t, a, bare));
  await allowAllGossip(await kernelOf(b.host));
  await t.test('beside rules that pass everything', (t) => talks(t, a, b));
  await removeGatewayRules(await kernelOf(b.host));
  await t.test('beside a member whose rules are gone', (t) => talks(t, a, b));
});

t.test("another fence's release", { skip }, async (t) => {
  const { a, b, bare, one, two } = await setUp(t);
  const proofs = countProofs(a.host, bare.host);
  const sender = await kernelOf(bare.host);
  t.teardown(sender.close);
  const calls = inNamespace(await loadSyscalls(), sender.network.namespace);
  const ours = { ring: 'red.default', podUid: `a-${a.host.namespace}`, address: a.host.ipv4, port: 7946 };
  const release = async (pod: typeof ours) => {
    const before = proofs();
    sendProof(calls, 'release', pod);
    await until('it has arrived', () => proofs() > before);
  };

  await release(ours);
  t.notOk(hasFact(a.host, 'observing'), 'the rules beside a running fence ignore it');

  await kill(one, a.host);
  await release({ ...ours, podUid: 'another' });
  await release({ ...ours, ring: 'blue.default' });
  await isKeptApart(t, a, bare);

  await release(ours);
  await two.process().kill('SIGKILL');
  await removeGatewayRules(await kernelOf(b.host));
  await talks(t, a, b);

  one.start();
  await until('a fence that returns filters again', () => hasFact(a.host, 'holding') && !hasFact(a.host, 'observing'));
});
