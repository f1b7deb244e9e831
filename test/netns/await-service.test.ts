/** The built `ringfence await`, as the init container runs it, in pods whose DNS server is a mock. */
import { join } from 'node:path';
import t from 'tap';
import { ABSENT_MS } from '../../src/modes/webhook/await-evidence.ts';
import { startDns } from '../lab/dns.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';

const skip = requireTools(LAB_TOOLS);
const ENTRY = join(import.meta.dirname, '..', '..', 'dist', 'ringfence.js');
const DOMAIN = 'k8s.example';
const FENCE = "require('node:http').createServer((_, response) => response.end()).listen(9746, '127.0.0.1')";

t.test('a pod waits for its fence for as long as Ringfence is installed and on', { skip }, async (t) => {
  const lab = createLab({ name: 'await' });
  t.teardown(() => lab.close());
  const [cluster, outside, silent] = [
    await startDns(lab, 'dns'),
    await startDns(lab, 'outside', '10.77.0.252'),
    await startDns(lab, 'silent', '10.77.0.251'),
  ];
  for (const dns of [cluster, outside, silent]) t.teardown(() => dns.close());
  silent.answer(false);
  const setService = (name: string, exists: boolean): void =>
    cluster.set(`${name}-await.ringfence.svc.${DOMAIN}`, exists ? ['fd00::2'] : undefined);
  cluster.set(`kubernetes.default.svc.${DOMAIN}`, ['fd00::1']);
  const startPod = (name: string, dns = cluster) => {
    const host = lab.addHost(name);
    dns.use(host, [`logs.svc.${DOMAIN}`, `svc.${DOMAIN}`, DOMAIN]);
    const env = { RINGFENCE_AWAIT_SERVICE: `${name}-await.ringfence.svc` };
    const wait = host.spawn(process.execPath, [ENTRY, 'await'], { env });
    return { wait, startFence: () => host.spawn(process.execPath, ['-e', FENCE]), log: () => wait.lines().join('\n') };
  };

  for (const name of ['replaced', 'removed', 'stopped']) setService(name, true);
  const [replaced, removed, stopped] = [startPod('replaced'), startPod('removed'), startPod('stopped')];
  const [misled, unanswered] = [startPod('misled', outside), startPod('quiet', silent)];
  await Promise.all([replaced, removed, stopped].map(({ wait }) => wait.waitFor(/^Ringfence is installed/)));

  cluster.set(`stopped-off.ringfence.svc.${DOMAIN}`, ['fd00::3']);
  t.equal(await stopped.wait.exited(), 1);
  matches(t, stopped.log(), /stopped waiting: Ringfence is off \(the Service stopped-off.ringfence.svc exists\)/);

  setService('replaced', false);
  await replaced.wait.waitFor(/does not exist/);
  const mark = replaced.wait.mark();
  setService('replaced', true);
  await replaced.wait.waitFor(/^Ringfence is installed/, undefined, mark);

  setService('removed', false);
  const removedMs = performance.now();
  t.equal(await removed.wait.exited(), 1);
  t.ok(performance.now() - removedMs >= ABSENT_MS - 2_000, 'the denial has outlasted every cache');
  matches(t, removed.log(), /stopped waiting: the Service removed-await.ringfence.svc does not exist/);

  matches(t, replaced.log(), /kubectl get pods -n ringfence -o wide\n- If it is Pending.*kubectl ringfence off/s);
  for (const { log } of [misled, unanswered]) {
    matches(t, log(), /DNS does not answer/);
    lacks(t, log(), /does not exist/);
  }
  for (const { wait, startFence } of [replaced, misled, unanswered]) {
    t.ok(wait.running());
    startFence();
    t.equal(await wait.exited(), 0);
  }
});
