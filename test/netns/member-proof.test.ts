/** While a gateway is down, its pods' rules learn new members from the proofs of their fences, and nobody else. */
import t from 'tap';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { BRIEFLY, isKeptApart, lists, talks } from './hold-kit.ts';
import { countProofs, fence, hasBoth, kill, openCluster, podOf } from './proof-kit.ts';
import { digest, FAMILIES, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

const RED_LABEL = `f40b${Buffer.from('red.default').toString('hex')}`;

for (const stage of ['accept', 'label', 'enforce']) {
  t.test(`a new member at ${stage}`, { skip }, async (t) => {
    const { addMember, addGateway } = openCluster(t, stage);
    const [old, fresh, down, healthy] = await Promise.all([
      addMember('old'),
      addMember('fresh'),
      addGateway('one'),
      addGateway('two'),
    ]);
    await fence(down, podOf(old, 'one'), []);
    await kill(down, old.host);

    await fence(healthy, podOf(fresh, 'two'), [podOf(old, 'one')]);
    t.strictSame(old.app.lines(), ['up'], 'the app sees no proof');
    for (const family of FAMILIES) {
      const { answer } = await fresh.tcp(old.host[family], 20, { timeout: '5000' });
      t.equal(answer, digest('08', 20), `the first connection gets through over ${family}`);
    }
    await talks(t, old, fresh);

    await kill(healthy, fresh.host);
    await t.test('both gateways are down', (t) => talks(t, old, fresh));
  });
}

t.test('lost proofs are repeated, and need no UDP', { skip }, async (t) => {
  const { addMember, addGateway } = openCluster(t, 'enforce');
  const [old, fresh, down, healthy] = await Promise.all([
    addMember('old'),
    addMember('fresh'),
    addGateway('one'),
    addGateway('two'),
  ]);
  await fence(down, podOf(old, 'one'), []);
  await kill(down, old.host);
  const proofs = countProofs(old.host, fresh.host);
  const drop = (protocol: string) =>
    `table inet no_${protocol} { chain in { type filter hook prerouting priority raw + 1; ${protocol} dport 7946 drop; }; }`;
  old.host.exec('nft', [`${drop('tcp')}; ${drop('udp')}`]);
  await fence(healthy, podOf(fresh, 'two'), [podOf(old, 'one')]);
  await until('three proofs are lost', () => proofs() >= 3);
  t.notOk(lists(old.host, 'members', fresh.host.ipv4));

  old.host.exec('nft', ['delete table inet no_tcp']);
  await until('the member is known', () => hasBoth(old.host, 'members', fresh.host));
  await until('its kernel knows that the fence is down', () => hasBoth(fresh.host, 'away_peers', old.host));
  t.equal((await fresh.tcp(old.host.ipv4, 20)).answer, digest('08', 20));
  t.equal((await old.tcp(fresh.host.ipv4, 20)).answer, digest('08', 20));
});

t.test('nobody else is learned', { skip }, async (t) => {
  const { lab, addMember, addGateway } = openCluster(t, 'accept');
  const [old, down] = await Promise.all([addMember('old'), addGateway('one')]);
  await fence(down, podOf(old, 'one'), []);
  await kill(down, old.host);

  // Both rings list our pod's address, so their packets to it carry DSCP marks.
  const foreignRings = {
    'a ring of the same name in another cluster': { name: 'namesake', ours: { name: 'gone' }, release: 'red' },
    'another ring that sends the same cluster label': { name: 'sharer', ours: { release: 'blue' }, release: 'blue' },
  };
  for (const [title, { name, ours, release }] of Object.entries(foreignRings)) {
    await t.test(title, async (t) => {
      const [foreign, gateway] = await Promise.all([addMember(name), addGateway(`${name}-n`)]);
      const proofs = countProofs(old.host, foreign.host);
      await fence(gateway, podOf(foreign, `${name}-n`, { release }), [podOf(old, 'one', ours)]);
      await until('its proofs arrive', () => proofs() >= 2);
      for (const family of FAMILIES) t.notOk(lists(old.host, 'members', foreign.host[family]));
      await isKeptApart(t, old, foreign);
      await kill(gateway, foreign.host);
      // Its own rules would now pass everything, and still send DSCP marks.
      foreign.host.exec('nft', ['add element inet ringfence observing_7946 { 0 }']);
      const labelled = { ...BRIEFLY, prefix: `${RED_LABEL}08` };
      const send = async () => [
        await foreign.udp(old.host.ipv4, 9, labelled),
        await foreign.tcp(old.host.ipv4, 9, labelled),
      ];
      t.strictSame(await old.during(send), [], 'nor with our cluster label');
    });
  }

  await t.test("a foreign pod at a learned member's address", async (t) => {
    const [fresh, healthy] = await Promise.all([addMember('fresh'), addGateway('two')]);
    await fence(healthy, podOf(fresh, 'two'), [podOf(old, 'one')]);
    await talks(t, old, fresh);
    await healthy.process().kill('SIGKILL');
    const { ipv4, ipv6 } = fresh.host;
    await fresh.host.remove();
    const heir = await addMember('heir', { ipv4, ipv6 });
    old.host.exec('ip', ['neigh', 'flush', 'all']);
    for (const family of FAMILIES) {
      await heir.gets(/^udp /, () => old.udp(heir.host[family], 1));
      const send = async () => [await heir.udp(old.host[family], 9), await heir.tcp(old.host[family], 9, BRIEFLY)];
      t.strictSame(await old.during(send), [], `${family}: it sends nothing in`);
      t.strictSame(await heir.during(() => old.tcp(heir.host[family], 9, BRIEFLY)), [], `${family}: it gets no stream`);
    }
  });

  await t.test('an app without rules sees no proof', async (t) => {
    const [bare, gateway] = await Promise.all([addMember('bare'), addGateway('three')]);
    const sender = lab.addHost('sender');
    const proofs = countProofs(bare.host, sender);
    await fence(gateway, podOf({ host: sender }, 'three'), [podOf(bare, 'far')]);
    await until('the proofs arrive', () => proofs() >= 3);
    t.strictSame(bare.app.lines(), ['up']);
  });
});
