/** A gateway that lacks a ring's key or certificates, or loses them while it runs. */
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { createAuthority } from '../lab/certificates.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { openLab } from './hold-kit.ts';
import { startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
const KEY = 'ab'.repeat(32);

/** `prepare` writes files into `folder`, and returns the gateway's settings. */
async function open(t: Test, prepare: (folder: string) => object) {
  const dist = copyDist();
  t.teardown(dist.remove);
  const lab = openLab(t);
  const hosts = [lab.addHost('ours'), lab.addHost('peer')] as const;
  const gateway = await startGateway(lab.addHost('node'), dist, prepare(dist.root));
  const setPods = (nodeOfPeer: string, release = 'red') =>
    gateway.setPods(hosts.map((host, i) => ({ host, name: host.name, release, node: i === 0 ? 'node' : nodeOfPeer })));
  await setPods('elsewhere');
  return { gateway, hosts, setPods, folder: dist.root };
}

for (const [name, way, prefix, hasKey, need] of [
  ['no key', 'udp', '01ff', false, /needs the gossip key to read the member list: set encryption.keyFiles/],
  ['a wrong key', 'udp', '01ff', true, /needs the app's key to read the member list/],
  ['no certificates', 'tcp', '160301004001', false, /needs certificates to read the member list: set app.transport/],
] as const) {
  t.test(`with ${name}, the verdict and the next step say what is needed`, { skip }, async (t) => {
    const { gateway, hosts } = await open(t, (folder) => {
      writeFileSync(join(folder, 'key'), KEY);
      return hasKey ? { encryption: { keyFiles: [join(folder, 'key')] } } : {};
    });
    const [ours] = await Promise.all([startMember(hosts[0]), startMember(hosts[1])]);
    await gateway.process().waitFor(/guards default\/ours/);
    await until('the step names the need', async () => {
      await ours[way](hosts[1].ipv4, 63, { prefix });
      return need.test(JSON.stringify(await gateway.get('/api/v1/adoption')));
    });
    const overview = await gateway.get('/api/v1/overview');
    matches(t, overview, { rings: [{ verdict: { kind: 'unsure', text: need } }] });
    lacks(t, JSON.stringify(overview), 'next push/pull');
  });
}

for (const kind of ['gossip key', 'TLS key']) {
  t.test(`an unreadable ${kind} is named, and fences go on with the last good one`, { skip }, async (t) => {
    let content = KEY;
    const { gateway, setPods, folder } = await open(t, (folder) => {
      const [keyFile, certFile] = [join(folder, 'secret'), join(folder, 'cert')];
      if (kind === 'gossip key') return { encryption: { keyFiles: [keyFile] } };
      const { cert, key } = createAuthority(folder, 'ca').issue('member', ['member.test']);
      content = key;
      writeFileSync(certFile, cert);
      return { app: { transport: 'dskit-tls' }, tls: { keyFile, certFile, caFile: certFile } };
    });
    const says = (line: RegExp) => gateway.process().waitFor(line);
    await says(/cannot fence default\/ours: .*secret: no such file/);
    t.equal(await gateway.isReady(), false);
    writeFileSync(join(folder, 'secret'), content);
    await says(/guards default\/ours/);
    t.equal(await gateway.isReady(), true);
    rmSync(join(folder, 'secret'));
    await says(/still using the last valid \w+: .*secret: no such file/);

    // Another ring's name replaces the first pod's fence, and the second pod is new on this node.
    await setPods('node', 'blue');
    const blue = async () => JSON.stringify(await gateway.get('/api/v1/adoption?brief=true')).match(/"blue.default"/g);
    await until('both pods have new fences', async () => (await blue())?.length === 2);
    const status = (await gateway.get('/api/v1/status')) as { gateway: { pods: { problems: string[] }[] } };
    matches(
      t,
      status.gateway.pods.map(({ problems }) => problems.join()),
      [/secret: no such file/, /secret: no such file/],
    );
  });
}
