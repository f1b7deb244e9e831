/** A ring of sidecars follows the advice of `status --fleet`, from no cluster label to its own label and no fences. */
import t from 'tap';
import type { LabelHandover } from '../../src/control/api/summaries.ts';
import { TAKE_APP_LABEL_VARIABLE } from '../../src/inputs/config/resolve.ts';
import { copyDist } from '../lab/dist.ts';
import { startDns } from '../lab/dns.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { pause } from '../proxy/sockets.ts';
import { startMember } from './members.ts';
import { eventually, type Peer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const TOKEN = 'a-token-that-is-long-enough';
/** A ring is not known to be healthy in its first minute. */
const STATE_TIMEOUT_MS = 180_000;
/** Three probes of memberlist. */
const PROBED_MS = 3_000;

interface Pod {
  readonly fence: Fence;
  readonly app: Peer;
}

t.test("sidecars hand over to their apps' own label", { skip }, async (t) => {
  const lab = createLab({ name: 'side-hand' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const dns = await startDns(lab);
  t.teardown(() => dns.close());
  const pods: Pod[] = [];
  const addresses = () => pods.map(({ app }) => app.host.ipv4);
  const oldest = () => pods[0] as Pod;

  const startPod = async (name: string, label: string) => {
    const host = lab.addHost(name);
    dns.use(host);
    dns.set('ring.test', [...addresses(), host.ipv4]);
    const limits = { dnsRefresh: '1s', mergeWarmUp: '1s', probeInterval: '1s' };
    const fence = { name: 'gossip', cluster: 'logs.prod', transparent: {}, admit: { dns: ['ring.test.'] }, limits };
    const config = { fences: [fence], admin: { address: '[::]:9746', writeToken: TOKEN } };
    const env = { [TAKE_APP_LABEL_VARIABLE]: 'true', RINGFENCE_TOKEN: TOKEN };
    const sidecar = await startFence(host, dist, config, { env });
    const app = await startMember(lab, host, { version: 'v0.6.0', label, fast: true });
    const seed = pods[0]?.app.endpoint;
    if (seed !== undefined)
      await eventually(
        'the join',
        STATE_TIMEOUT_MS,
        async () => (await app.command(`join ${seed}`)).error || undefined,
      );
    pods.push({ fence: sidecar, app });
  };
  const stopOldestPod = async () => {
    const { app, fence } = pods.shift() as Pod;
    await app.command('leave');
    await app.process.kill('SIGKILL');
    await fence.stop();
    dns.set('ring.test', addresses());
  };
  const handoverWhen = async (pattern: RegExp): Promise<LabelHandover> => {
    let handover: LabelHandover | undefined;
    await eventually(`${pattern}`, STATE_TIMEOUT_MS, async () => {
      const { output } = await oldest().fence.run('status', '--fleet', '--json');
      [{ labelHandover: handover }] = JSON.parse(output).rings;
      return pattern.test(JSON.stringify(handover)) ? undefined : JSON.stringify(handover);
    });
    return handover as LabelHandover;
  };

  for (const name of ['old-a', 'old-b', 'old-c']) await startPod(name, '');
  const output = oldest().fence.setStage('enforce', '--fleet', '--force');
  for (const { app, fence } of pods)
    matches(t, await fence.get('/api/v1/adoption'), { fences: [{ stage: 'enforce' }] }, `${app.name} after ${output}`);
  const { change } = await handoverWhen(/"state":"available"/);
  const names = ['new-a', 'new-b', 'new-c'];
  for (const name of names) {
    await stopOldestPod();
    await startPod(name, change?.label ?? '');
    if (name === 'new-b') await handoverWhen(/"state":"in_progress".*"done":2,"total":3/);
  }

  const { reasons } = await handoverWhen(/ringfence stage/);
  const command = /ringfence (stage .*)/.exec(reasons.join('\n'))?.[1] ?? '';
  oldest().fence.cli(...command.split(' '));
  await handoverWhen(/"state":"removable"/);
  for (const { fence } of pods) {
    fence.cli('intercept', '-c', fence.configFile, '--remove');
    await fence.stop();
    await pause(PROBED_MS);
  }

  const foreign = await startMember(lab, lab.addHost('foreign'), { version: 'v0.6.0' });
  matches(t, await foreign.command(`join ${oldest().app.endpoint}`), { ok: false });
  for (const { app } of pods) {
    t.strictSame(await app.members(), names, `${app.name} lists exactly its own ring`);
    lacks(t, app.process.lines().join('\n'), /Marking new-\w as failed/);
  }
});
