/** A gateway without a selector finds members that lack the label, and apps that it knows. */
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { eventually } from './peers.ts';
import { startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

t.test('a ring with an unlabelled member, and a known app', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-found' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const add = (name: string) => lab.addHost(name);
  const [writer, reader, cache, one, two, node] = [
    add('writer'),
    add('reader'),
    add('cache'),
    add('one'),
    add('two'),
    add('node'),
  ];
  const agents = [];
  for (const [host, other] of [
    [writer, reader],
    [one, two],
  ] as const) {
    const pair = [await startAgent(lab, host, 'ipv4'), await startAgent(lab, other, 'ipv4')] as const;
    await host.run('serf', ['join', pair[1].endpoint]);
    agents.push(...pair);
  }
  const gateway = await startGateway(node, dist, {
    limits: { settle: '3s' },
    rings: [
      { ring: 'shop.default', stage: 'auto' },
      { ring: 'pyroscope.*', stage: 'label' },
    ],
  });
  const unlabelled = { 'app.kubernetes.io/part-of': 'other' };
  const pyroscope = { ...unlabelled, 'app.kubernetes.io/name': 'pyroscope' };
  await gateway.setPods([
    { host: writer, name: 'writer', release: 'shop' },
    ...[reader, cache].map((host) => ({ host, name: host.name, release: 'shop', labels: unlabelled })),
    ...[one, two].map((host) => ({ host, name: host.name, release: 'shop', labels: pyroscope })),
  ]);

  const expected = [
    'default/one pyroscope.shop.default',
    'default/reader shop.default',
    'default/two pyroscope.shop.default',
    'default/writer shop.default',
  ];
  await t.resolves(
    eventually('both rings are labelled', 3 * PATIENCE_MS, async () => {
      const { fences } = (await gateway.get('/api/v1/status')) as Status;
      const labelled = fences.filter(({ stage }) => stage === 'label' || stage === 'enforce');
      const found = labelled.map(({ name, cluster }) => `${name} ${cluster}`).sort();
      return fences.length === 4 && found.join() === expected.join() ? undefined : found.join();
    }),
    'the pod that does not listen gets no fence, and holds nobody back',
  );
  // A fence that has just started may follow the other one, and not judge that step itself.
  const hasStep = (step: string) =>
    gateway
      .process()
      .lines()
      .some((line) => /default\/(one|two)/.test(line) && line.includes(`${step} by auto`));
  await t.resolves(
    eventually('the log has both steps', PATIENCE_MS, async () =>
      ['from observe to accept', 'from accept to label'].find((step) => !hasStep(step)),
    ),
    'the known app took every step through the guard',
  );
  for (const agent of agents) t.strictSame(Object.values(await agent.members()), ['alive', 'alive']);
});
