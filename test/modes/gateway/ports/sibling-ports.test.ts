import t from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { setUp } from '../mock-gateway.ts';
import { podOf, tempoPod } from '../pods.ts';

function memberOn(port: number): Pod {
  const containers = [{ name: 'app', ports: [{ name: 'http-memberlist', containerPort: port }] }];
  return podOf(tempoPod({ name: `ingester-${port}`, spec: { nodeName: 'node-2', containers } }));
}

function sibling(ports: readonly object[]): Pod {
  const labels = { 'app.kubernetes.io/part-of': 'tempo', 'app.kubernetes.io/component': 'query-frontend' };
  return podOf(tempoPod({ name: 'frontend', labels, spec: { containers: [{ name: 'app', ports }] } }));
}

for (const declared of [[], [{ name: 'peers', containerPort: 7946 }]]) {
  t.test(`a sibling with ${declared.length} declared ports keeps a fence while the members move`, async (t) => {
    const { after, world, spaces, fences } = setUp(t);
    const pod = sibling(declared);
    spaces.set('ns', pod.addresses[0] ?? '');
    world.listening.add('ns 7946');
    const moveTo = (...ports: number[]): Promise<string[]> =>
      after(() => {
        world.pods = [pod, ...ports.map(memberOn)];
      });
    await moveTo(7946);
    const done = [...(await moveTo(7946, 7947)), ...(await moveTo(7947))];
    const ports = [...fences].map(({ config: { mode } }) => mode.kind === 'transparent' && mode.port);
    t.ok(ports.includes(7946));
    t.notOk(done.includes('remove ns'));
    if (declared.length > 0) t.notOk(done.includes('leave ns'), 'its fence is not replaced');
  });
}
