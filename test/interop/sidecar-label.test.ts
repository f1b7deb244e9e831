/** Sidecars whose ring nobody has named take the label of their apps, with real members and a name server. */
import t from 'tap';
import { TAKE_APP_LABEL_VARIABLE } from '../../src/inputs/config/resolve.ts';
import { copyDist } from '../lab/dist.ts';
import { startDns } from '../lab/dns.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { pause } from '../proxy/sockets.ts';
import { startMember } from './members.ts';
import { eventually } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const LABEL = 'of-its-own-making';
const HEX = Buffer.from(LABEL).toString('hex');
/** Two probes of memberlist in each direction, ms. */
const PROBED_MS = 2_500;

async function briefOf(fence: Fence) {
  const { fences } = (await fence.get('/api/v1/adoption?brief=true')) as {
    fences: [{ label: string; stage: string; starting: boolean }];
  };
  return fences[0];
}

t.test("a ring takes its apps' label, new pods join it, and a copy of the label stays out", { skip }, async (t) => {
  const lab = createLab({ name: 'side-label' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const dns = await startDns(lab);
  t.teardown(() => dns.close());
  const listed: string[] = [];
  const startPod = async (host: Host, label: string) => {
    dns.use(host);
    listed.push(host.ipv4);
    dns.set('ring.test', listed);
    const fence = {
      ...{ name: 'gossip', cluster: 'logs.prod', transparent: {}, admit: { dns: ['ring.test.'] } },
      // The first two wait that long for a stage that nobody knows. For later ones, no busy machine may end the wait.
      limits: { dnsRefresh: '1s', ...(listed.length > 2 && { strangerWait: '30s' }) },
    };
    const config = { fences: [fence], admin: { address: '[::]:9746' } };
    const sidecar = await startFence(host, dist, config, { env: { [TAKE_APP_LABEL_VARIABLE]: 'true' } });
    await sidecar.process().waitFor(/admin API on/);
    return { fence: sidecar, app: await startMember(lab, host, { version: 'v0.6.0', label, fast: true }) };
  };
  const one = await startPod(lab.addHost('one'), LABEL);
  const two = await startPod(lab.addHost('two'), LABEL);
  await eventually(
    'the join',
    PATIENCE_MS,
    async () => (await two.app.command(`join ${one.app.endpoint}`)).error || undefined,
  );
  const pods = [one, two];
  for (const { fence } of pods) {
    await eventually('the label is taken', PATIENCE_MS, async () => {
      const brief = await briefOf(fence);
      return brief.label === HEX && !brief.starting ? undefined : JSON.stringify(brief);
    });
    matches(t, await briefOf(fence), { stage: 'observe' });
  }
  const joins = async (name: string, label: string, stage: string) => {
    const pod = await startPod(lab.addHost(name), label);
    t.equal((await pod.app.command(`join ${one.app.endpoint}`)).error, '', `${name} joins at its first try`);
    matches(t, await briefOf(pod.fence), { label: HEX, stage });
    await pause(PROBED_MS);
    lacks(t, pod.app.process.lines().join('\n'), 'Suspect');
    pods.push(pod);
  };
  for (const { fence } of pods) {
    await eventually('the guard grants accept', PATIENCE_MS, async () => {
      const { ok, output } = await fence.run('stage', 'accept');
      return ok ? undefined : output;
    });
  }
  await joins('three', 'the-next-label', 'accept');
  // The guard would make enforce wait for a whole window.
  for (const stage of ['label', 'enforce']) for (const { fence } of pods) fence.setStage(stage, '--force');
  await joins('four', LABEL, 'enforce');
  await joins('five', '', 'enforce');

  const copy = await startMember(lab, lab.addHost('copy'), { version: 'v0.6.0', label: LABEL });
  matches(t, await copy.command(`join ${one.app.endpoint}`), { ok: false });
  t.strictSame(await one.app.members(), ['five', 'four', 'one', 'three', 'two']);
});
