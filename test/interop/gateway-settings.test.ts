/** No stage comes by surprise at a gateway: neither by an annotation, nor from an installation that was removed. */
import { existsSync } from 'node:fs';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';
import { startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

t.test('the stage of running pods', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-live' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const start = (name: string) => startAgent(lab, lab.addHost(name), 'ipv4');
  const [one, two, late] = await Promise.all([start('one'), start('two'), start('late')]);
  const pods = [one, two];
  const gateway = await startGateway(lab.addHost('node'), dist, {});
  const annotate = (values: Record<string, string>) => {
    const annotations = Object.fromEntries(
      Object.entries(values).map(([key, value]) => [`ringfence.dev/${key}`, value]),
    );
    return gateway.setPods(pods.map((agent) => ({ host: agent.host, name: agent.name, release: 'red', annotations })));
  };
  const status = async () => (await gateway.get('/api/v1/status')) as Status;
  const stages = async () => (await status()).fences.map(({ stage }) => stage).join();
  const problems = async () => (await status()).gateway?.pods.flatMap((pod) => pod.problems) ?? [];
  const starts = () =>
    gateway
      .process()
      .lines()
      .filter((line) => line.includes('fence started')).length;
  const refusal = /^has new settings that are not applied yet: default\/(one|two): enforce is 3 stages from observe/;

  await annotate({ stage: 'observe' });
  await until('two fences', async () => (await stages()) === 'observe,observe');
  await one.join(two);
  await annotate({ stage: 'enforce' });
  await until('both refusals', async () => (await problems()).length === 2);
  matches(t, await problems(), [refusal, refusal]);
  t.strictSame([await stages(), starts()], ['observe,observe', 2], 'the same fences run on at observe');

  await annotate({ stage: 'enforce', 'when-down': 'open' });
  await until('new fences', async () => starts() === 4 && (await problems()).length === 2);
  t.equal(await stages(), 'observe,observe', 'a setting that takes new fences does not skip the guard');

  await annotate({ stage: 'accept', 'when-down': 'open' });
  await until('a safe step', async () => (await one.join(two)).ok && (await stages()) === 'accept,accept');
  await annotate({ 'when-down': 'closed' });
  await until('new fences again', async () => starts() === 6 && (await status()).fences.length === 2);
  t.equal(await stages(), 'accept,accept', 'where no stage is named, new fences go on at that of the former ones');
  await annotate({ 'when-down': 'open' });
  await until('and again', async () => starts() === 8 && (await status()).fences.length === 2);
  await annotate({ stage: 'observe', 'when-down': 'open' });
  await until('a step down', async () => (await stages()) === 'observe,observe');
  t.strictSame([await problems(), starts()], [[], 8]);

  await annotate({ stage: 'enforce', 'when-down': 'open' });
  await until('both refuse again', async () => (await problems()).length === 2);
  pods.push(late);
  await annotate({ stage: 'enforce', 'when-down': 'open' });
  await until('a fence for the new pod', () => starts() === 9);
  await until('the new pod joins', async () => (await late.join(one)).ok);
  await until('the new pod refuses too', async () => (await problems()).length === 3);
  t.equal(await stages(), 'observe,observe,observe', 'a new pod starts where its ring is');

  t.equal(existsSync(gateway.stateFile), true);
  await gateway.post('/api/v1/retire');
  await gateway.process().kill('SIGTERM');
  t.equal(existsSync(gateway.stateFile), false, 'the stages go with the rules');
});
