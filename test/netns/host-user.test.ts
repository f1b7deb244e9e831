/** A fence on a host whose app runs as another user than `transparent.host.user`. The apps are mocks. */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Fence } from '../lab/fence.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { openLab } from './hold-kit.ts';
import { config, notReady, startMember, until } from './transparent-kit.ts';

const skip = requireTools(LAB_TOOLS);
const ON_HOST = { host: { user: 'nobody' } };
const DAEMON_UID = 1;
const SAMPLES = 12;

const adoptionOf = async (fence: Fence) => JSON.stringify(await fence.get('/api/v1/adoption'));

t.test('inbound traffic does not hide the wrong user', { skip }, async (t) => {
  const lab = openLab(t);
  const host = lab.addHost('ours');
  const [ours, peer] = await Promise.all([startMember(host, 7946, 9100, DAEMON_UID), startMember(lab.addHost('peer'))]);
  const fence = await host.fence(config('accept', ON_HOST), { hasNetAdmin: true });
  for (let i = 0; i < SAMPLES; i++) {
    await ours.gets(/^tcp /, () => peer.tcp(host.ipv4, 20));
    await sleep(500);
  }
  lacks(t, fence.lines().join('\n'), '"msg":"ready"', 'it was never ready');
  await t.resolves(notReady(fence, /has uid 1 \(daemon\)/));
  matches(t, await fence.run('await'), { ok: true }, '/startupz succeeds');
  matches(t, await fence.run('status', '--exit-code'), { ok: false, output: /bypasses the fence.*\(daemon\)/s });
  matches(t, await fence.run('stage', 'label'), { ok: false, output: /bypasses\s+the\s+fence/ });
  matches(t, await fence.run('stage', 'observe'), { ok: true });

  await ours.app.kill();
  await notReady(fence, /does not listen/);
  matches(t, await adoptionOf(fence), /"isBypassed":true/, 'stopping the app does not end the bypass');
  await startMember(host);
  await fence.process().waitFor(/"msg":"ready"/);
  await t.resolves(until('nothing reports a bypass', async () => !(await adoptionOf(fence)).includes('ypassed')));
});

t.test(
  'another program on the port number is no bypass, before the app starts or while it restarts',
  { skip },
  async (t) => {
    const lab = openLab(t);
    const host = lab.addHost('ours');
    const second = '10.77.0.101';
    host.exec('ip', ['addr', 'add', `${second}/24`, 'dev', 'eth0']);
    const listen = async (address: string, uid: number) => {
      const script = `net.createServer().listen(7946, '${address}', () => console.log('up'))`;
      const program = host.spawn(process.execPath, ['-e', script], { uid });
      await program.waitFor(/^up$/);
      return program;
    };
    await listen(second, DAEMON_UID);
    const fence = await host.fence(config('observe', ON_HOST), { hasNetAdmin: true });
    await notReady(fence, /has uid 1 /);
    lacks(t, await adoptionOf(fence), 'ypassed');
    const app = await listen(host.ipv4, 65_534);
    await fence.waitUntil('ready');
    await app.kill();
    await notReady(fence, /does not listen/);
    lacks(t, await adoptionOf(fence), 'ypassed');
  },
);
