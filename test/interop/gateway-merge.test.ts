/** Two rings of serf without any label merge behind a gateway that rejects nothing yet: it says so, and whose members they are. */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';
import { type Agent, startRing } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

t.test('a merge of two rings that know no labels', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-merge' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const ring = (...names: string[]) =>
    startRing(
      lab,
      names.map((name) => lab.addHost(name)),
      'ipv4',
    );
  const [red, blue] = await Promise.all([ring('r1', 'r2'), ring('b1', 'b2')]);
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'observe' });
  const podsOf = (release: string, agents: readonly Agent[]) =>
    agents.map(({ host }) => ({ host, name: host.name, release }));
  await gateway.setPods([...podsOf('red', red), ...podsOf('blue', blue)]);
  const rings = async () => ((await gateway.get('/api/v1/status')) as Status).gateway?.rings ?? [];
  const fenced = async () => (await rings()).map(({ pods }) => pods.fenced).join() === '2,2';
  await until('a fence for each pod', fenced);
  const [r1] = red as [Agent, Agent];
  const joined = await (blue[1] as Agent).join(r1);
  t.ok(joined.ok, joined.output);
  await until('an alarm for each foreigner', async () => {
    return (await rings()).every(({ mergeAlarms }) => mergeAlarms.total === 2);
  });
  const [ofBlue, ofRed] = await rings();
  matches(t, ofBlue?.mergeAlarms.shown.join('\n'), /r1 at .* belongs to cluster "red\.default"/);
  matches(t, ofRed?.mergeAlarms.shown.join('\n'), /b1 at .* belongs to cluster "blue\.default"/);
  const logged = () =>
    gateway
      .process()
      .lines()
      .filter((line) => line.includes('"finding":"merge_alarm"'));
  await until('each fence has both alarms', async () => {
    const { fences } = (await gateway.get('/api/v1/status')) as Status;
    return fences.every(({ ring }) => ring?.mergeAlarms.total === 2) && logged().length >= 4;
  });
  // Fences that started together tell the log at about the same time.
  await sleep(2_000);
  t.equal(logged().length, 4, 'one line for each foreigner, however many fences see it');
  const overview = (await gateway.get('/api/v1/overview')) as Overview;
  t.strictSame(
    overview.rings.map(({ verdict }) => verdict.text),
    ['2 of its 4 members belong to red.default.', '2 of its 4 members belong to blue.default.'],
  );
  matches(t, overview.rings[0]?.ladder.next?.command, /^ringfence stage accept --ring blue\.default( --admin \S+)?$/);
});
