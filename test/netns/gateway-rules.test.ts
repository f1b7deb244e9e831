/** The rules that a gateway keeps in a pod follow its stage and `whenDown`. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import type { Status } from '../../src/admin/status.ts';
import { askStage } from '../interop/adoption-kit.ts';
import { copyDist } from '../lab/dist.ts';
import { fetchIn } from '../lab/fence.ts';
import { API_URL, startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { sleep, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

async function guardedPod(t: Test, settings: object) {
  const lab = createLab({ name: 'gw-rules' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [pod, node] = [lab.addHost('pod'), lab.addHost('node')];
  const gateway = await startGateway(node, dist, settings);
  await gateway.setPods([{ host: pod, name: 'pod', release: 'loki' }]);
  await gateway.process().waitFor(/guards default\/pod/);
  return { lab, pod, node, gateway };
}

for (const whenDown of ['open', 'closed']) {
  t.test(`a gateway is killed at accept, with whenDown: ${whenDown}`, { skip }, async (t) => {
    const { lab, pod, gateway } = await guardedPod(t, { stage: 'accept', transparent: { whenDown } });
    const [member, stranger] = await Promise.all([startMember(pod), startMember(lab.addHost('stranger'))]);
    const knock = () => stranger.udp(pod.ipv4, 100);
    await knock();
    await until('the rejection', async () =>
      JSON.stringify(await gateway.get('/api/v1/rejections')).includes(stranger.host.ipv4),
    );
    await gateway.process().kill('SIGKILL');
    if (whenDown === 'open') matches(t, await member.gets(/^udp /, knock), containing(stranger.host.ipv4));
    else t.strictSame(await member.during(knock), []);
  });
}

t.test('while nft hangs, no further changes pile up before the removal', { skip }, async (t) => {
  const { pod, node, gateway } = await guardedPod(t, { stage: 'observe' });
  const nft = join(gateway.tools, 'nft');
  writeFileSync(`${nft}.tries`, '');
  node.exec('chmod', ['a+w', `${nft}.tries`]);
  const hangs = `#!/bin/sh
rules=$(cat)
case $rules in *tproxy*) echo try >>"$0.tries"; until [ -e "$0.go" ]; do sleep 0.1; done; exit 1; esac
printf '%s\\n' "$rules" | ${node.exec('which', ['nft']).trim()} "$@"
`;
  writeFileSync(nft, hangs, { mode: 0o755 });
  const tries = () => readFileSync(`${nft}.tries`, 'utf8');
  matches(t, await askStage(node, 'accept', true), { ok: true });
  await until('the gateway changes the rules', async () => tries() !== '');
  // It compares stage and rules every second.
  await sleep(3_000);
  await fetchIn(node, `${API_URL}/pods`, '-X', 'PUT', '--data-binary', '[]');
  await until('the pod is let go', async () => ((await gateway.get('/api/v1/status')) as Status).fences.length === 0);
  const before = tries();
  writeFileSync(`${nft}.go`, '');
  await until('the rules are gone', async () => pod.exec('nft', ['list', 'tables']) === '');
  t.equal(tries(), before);
});
