/** The example of docs/install/containers.md, with the real image and real Alertmanagers, but without a Docker engine. */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { parseDocument } from 'yaml';
import { createLab, type Lab } from '../../../lab/lab.ts';
import { PATIENCE_MS } from '../../../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../../../lab/tools.ts';
import { containing, matches } from '../../../matches.ts';
import { openImage } from '../image.ts';
import { EXAMPLE, openProject, type Project } from './project.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'buildah', 'busybox', 'iptables-legacy', 'prometheus-alertmanager']);
const MEMBERS = [1, 2];
const AMTOOL = 'amtool --alertmanager.url=http://127.0.0.1:9093';

t.test('the Compose example', { skip }, async (t) => {
  const image = openImage(t);
  const lab = createLab({ name: 'compose' });
  const files: Record<string, string> = { './ringfence.yaml': withShortTimers() };
  const project = openProject(lab, image, files);
  t.teardown(() => project.cutPower().finally(lab.close));
  const { exec, until, get, stages, gossips } = observe(lab, project);
  const start = (kind: string, ...flags: string[]) =>
    MEMBERS.map((member) => project.start(`${kind}-${member}`, ...flags));

  await t.test('the ring reaches enforce by itself', async (t) => {
    project.boot();
    start('network');
    start('fence');
    // The shortened window must hold an exchange of member tables.
    start('alertmanager', '--cluster.pushpull-interval=1s');
    await until('both fences enforce', () => stages().every((stage) => stage === 'enforce'));
    await gossips(t, 'First');
  });
  if (!t.passing()) return;
  // With the example's own timers, a fence that forgot its stage could not climb back in time.
  delete files['./ringfence.yaml'];

  await t.test('the host boots, and the containers come up in the worst order', async (t) => {
    await project.cutPower();
    project.boot();
    const apps = start('alertmanager');
    start('fence');
    await until('both fences answer', () => MEMBERS.every((member) => get(member, '9746/healthz').ok));
    await Promise.all(apps.map((app) => app.waitFor(/Waiting for the fence/, PATIENCE_MS, app.mark())));
    for (const member of MEMBERS) t.notOk(get(member, '9093/-/healthy').ok, 'no app runs without kernel rules');
    start('network');
    await gossips(t, 'Booted');
  });

  for (const [service, signal] of [
    ['alertmanager-1', 'TERM'],
    ['fence-1', 'KILL'],
  ] as const) {
    await t.test(`${service} restarts alone`, async (t) => {
      await project.stop(service, signal);
      project.start(service);
      await gossips(t, service);
    });
  }

  await t.test('a stranger on the network is rejected', async (t) => {
    const stranger = lab.addHost('stranger', { ipv4: '10.79.46.130', ipv6: false });
    // The byte 6 begins a push/pull without a label.
    await stranger.run('sh', ['-c', `printf '\\006' | busybox nc -w 5 ${lab.host('network-1').ipv4} 9094`]);
    await until('the fence names the stranger', () => get(1, '9746/api/v1/rejections').output.includes(stranger.ipv4));
    t.pass('the fence names it among its rejections');
  });

  await t.test('one command opens the ring', async (t) => {
    // This fence has just restarted, and knows no members yet.
    exec('fence-1', 'ringfence stage observe --fleet --force');
    t.strictSame(stages(), ['observe', 'observe']);
  });
});

function withShortTimers(): string {
  const config = parseDocument(readFileSync(`${EXAMPLE}/ringfence.yaml`, 'utf8'));
  config.setIn(['fences', 0, 'memory', 'window'], '5s');
  for (const limit of ['settle', 'probeInterval', 'mergeWarmUp']) config.setIn(['fences', 0, 'limits', limit], '1s');
  return config.toString();
}

function observe(lab: Lab, project: Project) {
  const exec = (service: string, command: string) => project.container(service).exec(...command.split(' '));
  const get = (member: number, portAndPath: string) =>
    lab.host(`network-${member}`).tryExec('curl', ['-sf', '--noproxy', '*', `http://127.0.0.1:${portAndPath}`]);
  const stages = () =>
    MEMBERS.map((member) => /"stage": ?"(\w+)"/.exec(get(member, '9746/api/v1/adoption').output)?.[1]);
  const until = async (what: string, holds: () => boolean) => {
    const endMs = Date.now() + PATIENCE_MS;
    while (!holds()) {
      if (Date.now() > endMs) throw new Error(`waited in vain until ${what}:\n${project.logs()}`);
      await sleep(500);
    }
  };
  /** An Alertmanager takes a new name at every start. */
  const isWhole = () => {
    const answers = MEMBERS.map((member) => get(member, '9093/api/v2/status'));
    if (!answers.every(({ ok }) => ok)) return false;
    const views = answers.map(({ output }): { name: string; peers: { name: string }[] } => JSON.parse(output).cluster);
    return views.every(({ peers }) => views.every(({ name }) => peers.some((peer) => peer.name === name)));
  };
  const gossips = async (t: Test, alert: string) => {
    await until('both fences are ready', () => MEMBERS.every((member) => get(member, '9746/readyz').ok));
    await until('the members know each other', isWhole);
    const id = exec('alertmanager-1', `${AMTOOL} silence add alertname=${alert} --author=me --comment=test`).trim();
    await until('the silence arrives', () => get(2, `9093/api/v2/silence/${id}`).ok);
    matches(
      t,
      exec('alertmanager-2', `${AMTOOL} silence query`),
      containing(alert),
      'a silence reaches the other member',
    );
    t.strictSame(stages(), ['enforce', 'enforce']);
  };
  return { exec, until, get, stages, gossips };
}
