import t, { type Test } from 'tap';
import { firstStage } from '../../../src/control/adoption/start/first-stage.ts';
import type { Fence } from '../../../src/control/fence/fence.ts';
import { START_WITHIN_MS } from '../../../src/control/fence/unused-port.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { RECONCILE_INTERVAL_MS } from '../../../src/modes/gateway/guard/pod-reconciler.ts';
import { PORT_CHECK_INTERVAL_MS } from '../../../src/modes/gateway/ports/app-ports.ts';
import { ringLabelsOf } from '../../../src/modes/gateway/ring-labels.ts';
import { StartError } from '../../../src/proxy/contract.ts';
import { TOOL_TIMEOUT_MS } from '../../../src/proxy/transparent/kernel/tools.ts';
import { wish } from '../../control/adoption/stages.ts';
import { including, matches } from '../../matches.ts';
import { LEARNED, setUp } from './mock-gateway.ts';
import { alertmanagerPod, podOf, tempoPod } from './pods.ts';

/** A member of the ring tempo.default. `uid`: a later pod of the same name has another. */
const pod = (uid: string, address?: string, parts: Partial<Pod> = {}): Pod => ({
  ...podOf(tempoPod()),
  uid,
  name: uid,
  addresses: address === undefined ? [] : [address],
  ...parts,
});

t.test('the life of a pod', async (t) => {
  const { after, world, spaces, gateway, fences } = setUp(t);
  spaces.set('ns-a', '10.0.0.1').set('ns-b', '10.0.0.2').set('ns-other', '10.0.0.3');
  t.strictSame(await after(() => {}), [], 'nothing happens before all pods are known');
  t.strictSame(
    await after(() => {
      world.pods = [pod('a', '10.0.0.1'), pod('b'), pod('far', '10.0.0.3', { node: 'node-2' })];
    }),
    ['open ns-a tempo.default'],
    'a pod of another node is left to that one',
  );
  matches(t, [...fences], [{ config: { name: 'default/a', sources: [{ kind: 'pods', name: 'tempo.default' }] } }]);
  matches(t, gateway.pods(), [
    { pod: { name: 'a' }, why: undefined },
    { pod: { name: 'b' }, why: 'has no address yet' },
  ]);
  t.strictSame(
    await after(() => {
      world.pods = [pod('a', '10.0.0.1'), pod('b', '10.0.0.2')];
    }),
    ['refresh default/a', 'open ns-b tempo.default'],
    'the ring hears of its new member',
  );
  t.strictSame(
    await after(() => {
      world.pods = [pod('a'), pod('b', '10.0.0.2')];
    }),
    [],
    'an address that the API leaves out for a while stays',
  );
  t.strictSame(
    await after(() => {
      world.pods = [pod('a', '10.0.0.1', { finished: true }), pod('b', '10.0.0.2')];
    }),
    ['refresh default/a', 'refresh default/b', 'leave ns-a'],
  );
  t.strictSame(
    await after(() => {
      world.pods = [pod('b', '10.0.0.2', { annotations: { fence: 'off' } })];
    }),
    ['remove ns-b'],
    'a pod that goes on without a fence loses the rules too',
  );
  t.strictSame([...fences], []);
});

t.test("a running fence's rules follow a member that joins with another gossip port", async (t) => {
  const { after, world, spaces } = setUp(t);
  spaces.set('ns-a', '10.0.0.1');
  const local = pod('a', '10.0.0.1');
  await after(() => {
    world.pods = [local];
  });
  await after(() => {
    world.pods = [local, pod('far', '10.0.0.3', { node: 'node-2', annotations: { port: '7950' } })];
  });
  t.strictSame(world.ringPorts.get('ns-a'), [7946, 7950]);
});

t.test('a new pod gets its fence before the API server has its address', async (t) => {
  const { after, world, spaces } = setUp(t);
  spaces.set('ns-a', '10.0.0.1');
  const starts = () => {
    world.pods = [pod('a'), pod('far', undefined, { node: 'node-2' })];
  };
  t.strictSame(await after(starts), []);
  t.strictSame(world.asked, ['a']);
  world.addresses.set('a', ['10.0.0.1']);
  t.strictSame(await after(starts), ['open ns-a tempo.default']);
  t.strictSame(world.asked, ['a'], 'it has one now');
  const arrives = () => {
    world.pods = [pod('a', '10.0.0.1'), pod('far', '10.0.0.3', { node: 'node-2' })];
  };
  t.strictSame(await after(arrives), ['refresh default/a'], 'only the other one is news');
});

t.test('many pods at once', async (t) => {
  const { after, world, spaces } = setUp(t);
  const names = Array.from({ length: 9 }, (_, i) => `p${i}`);
  for (const [i, name] of names.entries()) spaces.set(`ns-${name}`, `10.0.0.${i}`);
  const opened = await after(() => {
    world.pods = names.map((name, i) => pod(name, `10.0.0.${i}`));
  });
  t.strictSame(
    opened.sort(),
    names.map((name) => `open ns-${name} tempo.default`),
  );
});

t.test('settings of a pod', async (t) => {
  const { after, world, spaces } = setUp(t);
  spaces.set('ns-a', '10.0.0.1');
  const annotate = (annotations: Record<string, string>) =>
    after(() => {
      world.pods = [pod('a', '10.0.0.1', { annotations })];
    });
  await annotate({});
  t.strictSame(await annotate({ cluster: 'mine' }), ['refresh default/a', 'leave ns-a', 'open ns-a mine']);
  t.strictSame(await annotate({ cluster: '{nothing}' }), [], 'a mistake changes nothing for a pod that has a fence');
  t.strictSame(await annotate({ cluster: 'mine' }), []);
  t.strictSame(
    await after(() => world.annotations.set('default', { fence: 'off' })),
    ['remove ns-a'],
    'those of its namespace',
  );
});

t.test("a pod's next fence is told that an operator opened the former one", async (t) => {
  const { after, world, spaces, fences } = setUp(t);
  spaces.set('ns-a', '10.0.0.1');
  const replace = async (whenDown: string) => {
    await after(() => {
      world.pods = [pod('a', '10.0.0.1', { annotations: { 'when-down': whenDown } })];
    });
    return world.start?.predecessor;
  };
  await replace('closed');
  matches(t, await replace('open'), { stage: 'label', manualStep: undefined });
  for (const { adoption } of fences) await adoption.machine.request(wish('observe', { force: true }));
  matches(t, await replace('closed'), { stage: 'observe', manualStep: { kind: 'down', from: 'label' } });
});

t.test('a pod that cannot be guarded is tried again, ever more seldom', async (t) => {
  const { after, world, spaces, clock, lines, gateway, done } = setUp(t);
  spaces.set('ns-a', '10.0.0.1');
  gateway.start();
  world.fails = 'a mesh is in the pod';
  await after(() => {
    world.pods = [pod('a', '10.0.0.1')];
  });
  matches(t, gateway.pods(), [{ why: 'a mesh is in the pod', isOpening: true }]);
  await clock.pass(60_000);
  matches(t, gateway.pods(), [{ isOpening: undefined }], 'it no longer delays readiness');
  t.strictSame(lines, ['cannot fence default/a: a mesh is in the pod'], 'said once');
  world.fails = undefined;
  await clock.pass(31_000);
  t.strictSame(done, ['open ns-a tempo.default']);
  matches(t, gateway.pods(), [{ why: undefined }]);
});

t.test('a pod with clashing routes is left alone, while another failure keeps it waiting', async (t) => {
  for (const [code, planned] of [
    ['routing_clash', 0],
    ['tool_failed', 1],
  ] as const) {
    const { after, world, spaces, gateway } = setUp(t);
    spaces.set('ns-a', '10.0.0.1');
    await after(() => Object.assign(world, { code, fails: 'no', pods: [pod('a', '10.0.0.1')] }));
    t.strictSame(
      gateway.pods().map(({ plan, why }) => [plan.fences.length, why]),
      [[planned, 'no']],
    );
  }
});

t.test('a pod that a mesh had taken does not return at the stage that its ring once had', async (t) => {
  const { after, world, spaces, gateway, fences } = setUp(t, '', undefined, true);
  const starts = () =>
    [...fences].map(
      ({ config }) => firstStage(config, { ...world.start, stateFile: undefined, reached: 'enforce' }).stage,
    );
  spaces.set('ns-a', '10.0.0.1');
  const meshed = { ...pod('a', '10.0.0.1'), mesh: { 'linkerd.io/proxy-version': 'edge' } };
  await after(() => Object.assign(world, { pods: [meshed] }));
  t.strictSame(starts(), ['enforce']);
  await after(() => Object.assign(world, { isPortTaken: true }));
  t.strictSame(starts(), []);
  matches(t, gateway.pods(), [
    { why: /^has no fence, because it is in a service mesh \(Linkerd\).*skip-inbound-ports/ },
  ]);
  t.equal(gateway.pods()[0]?.plan.fences.length, 1, 'the leader is told that it lacks a fence');
  await after(() => Object.assign(world, { isPortTaken: false }));
  t.strictSame(starts(), ['observe']);
});

t.test('after a power cut the API server names an address that the node has given to another pod', async (t) => {
  const { after, world, spaces, gateway } = setUp(t);
  spaces.set('ns-of-other', '10.0.0.1').set('ns-a', '10.0.0.2');
  world.addresses.set('other', ['10.0.0.1']).set('a', ['10.0.0.2']);
  const listAt = (address: string) => after(() => Object.assign(world, { pods: [pod('a', address)] }));
  t.strictSame(await listAt('10.0.0.1'), []);
  t.strictSame(
    gateway.pods().map(({ why }) => why),
    ['is listed at 10.0.0.1, but the node has reassigned that address to another pod'],
  );
  t.strictSame(await listAt('10.0.0.2'), ['open ns-a tempo.default']);
});

t.test("a fence in another pod's namespace moves once the pod's true address is known", async (t) => {
  const { after, world, spaces } = setUp(t);
  spaces.set('ns-of-other', '10.0.0.1').set('ns-a', '10.0.0.2');
  const listAt = (address: string) => after(() => Object.assign(world, { pods: [pod('a', address)] }));
  t.strictSame(
    await listAt('10.0.0.1'),
    ['open ns-of-other tempo.default'],
    "the network plugin's results are missing",
  );
  t.strictSame(await listAt('10.0.0.2'), ['refresh default/a', 'remove ns-of-other', 'open ns-a tempo.default']);
});

t.test('a finished pod lacks no fence', async (t) => {
  const { after, world, gateway } = setUp(t);
  await after(() => Object.assign(world, { pods: [pod('a', '10.0.0.1', { finished: true })] }));
  t.strictSame(gateway.pods(), []);
});

t.test("a result that the network plugin writes late takes the fence out of the other pod's namespace", async (t) => {
  const { after, world, spaces, gateway, clock, done } = setUp(t);
  spaces.set('ns-b', '10.0.0.1');
  gateway.start();
  const pods = [pod('a', '10.0.0.1'), pod('b', '10.0.0.1', { annotations: { cluster: 'other' } })];
  t.strictSame(await after(() => Object.assign(world, { pods })), ['open ns-b tempo.default'], 'one guard at a time');
  world.addresses.set('b', ['10.0.0.1']);
  await clock.pass(10_000);
  t.strictSame(done.slice(1), ['remove ns-b', 'open ns-b other']);
});

t.test("a ring's spec reaches its own pods alone", async (t) => {
  const { after, world, spaces, fences } = setUp(t);
  spaces.set('ns-a', '10.0.0.1').set('ns-b', '10.0.0.2');
  await after(() => {
    world.pods = [pod('a', '10.0.0.1'), pod('b', '10.0.0.2', { namespace: 'other' })];
  });
  const done = await after(() => {
    world.specs = { 'tempo.default': { transparent: { dscpMarks: false } }, 'tempo.other': { of: 'a later release' } };
  });
  t.strictSame(done, ['leave ns-a', 'open ns-a tempo.default']);
  matches(t, [...fences].at(-1), { config: { name: 'default/a', mode: { dscpMarks: false } } });
});

t.test("a ring's new label replaces its fences, which keep their stage and their app's label", async (t) => {
  const { after, world, spaces, fences } = setUp(t);
  spaces.set('ns-a', '10.0.0.1');
  await after(() => {
    world.pods = [pod('a', '10.0.0.1')];
  });
  const labels = { label: 'made', secondLabel: 'tempo.default', isLabelShared: true };
  const done = await after(() => {
    world.specs = { 'tempo.default': { ...labels, stage: 'enforce' } };
  });
  t.strictSame(done, ['leave ns-a', 'open ns-a tempo.default']);
  const [{ config }] = [...fences] as [Fence];
  t.strictSame([ringLabelsOf(config), world.start?.predecessor?.stage, config.learned], [labels, 'label', LEARNED]);
});

t.test('of many pods whose fences are replaced, only a few are without one at a time', async (t) => {
  const { after, world, spaces, clock, done } = setUp(t);
  const addresses = Array.from({ length: 20 }, (_, i) => `10.0.0.${i + 1}`);
  for (const address of addresses) spaces.set(`ns-${address}`, address);
  await after(() => {
    world.pods = addresses.map((address) => pod(address, address));
  });
  await after(() => {
    world.specs = { 'tempo.default': { label: 'made' } };
  });
  for (let i = 0; i < 10; i++) await clock.pass(1);
  let without = 0;
  const counts = done.map((line) => (line.startsWith('leave') ? ++without : --without));
  t.strictSame([done.length, Math.max(...counts), without], [40, 4, 0]);
});

const at = (podIP: string, more = {}) => ({ status: { podIP, podIPs: undefined, ...more } });

t.test('a pod without the label is admitted at once, and fenced from when it listens', async (t) => {
  const { clock, gateway, spaces, world, after, done, podLists, states } = setUp(t);
  const labels = { 'app.kubernetes.io/part-of': 'traces' };
  spaces.set('a', '10.0.0.1').set('b', '10.0.0.2').set('c', '10.0.0.3');
  const pods = [
    tempoPod(at('10.0.0.1')),
    tempoPod({ name: 'querier', labels, ...at('10.0.0.2') }),
    tempoPod({ name: 'memcached', labels, ...at('10.0.0.3') }),
  ];
  world.listening.add('a 7946');
  gateway.start();
  t.strictSame(await after(() => (world.pods = pods.map(podOf))), ['open a tempo.default']);
  t.strictSame(states(), ['default/tempo-ingester-0 fenced']);
  const listed = podLists.of('tempo.default').watch(() => {});
  matches(t, await listed.lookup(new AbortController().signal, true), {
    addresses: ['10.0.0.1', '10.0.0.2', '10.0.0.3'],
    optional: ['10.0.0.2', '10.0.0.3'],
  });

  done.length = 0;
  world.listening.add('b 7946').add('c 11211');
  await clock.pass(2_000);
  t.strictSame(done, ['open b tempo.default']);
  world.listening.delete('b 7946');
  await clock.pass(10 * START_WITHIN_MS);
  t.strictSame(done, ['open b tempo.default'], 'a restart of its app costs it no fence');
  t.strictSame(states(), ['default/tempo-ingester-0 fenced', 'default/querier fenced']);
});

t.test('a pod that opens no gossip port keeps its fence, unless it is a ready pod of a known app', async (t) => {
  const { clock, gateway, spaces, world, after, done, states } = setUp(t);
  const ready = { conditions: [{ type: 'Ready', status: 'True' }] };
  spaces.set('a', '10.0.0.1').set('b', '10.0.0.2').set('c', '10.0.0.3');
  const pods = [
    tempoPod(at('10.0.0.1', ready)),
    alertmanagerPod(at('10.0.0.2', ready)),
    alertmanagerPod({ name: 'slow', ...at('10.0.0.3') }),
  ];
  gateway.start();
  world.stage = 'observe';
  t.equal((await after(() => (world.pods = pods.map(podOf)))).length, 3, 'all are fenced before their apps listen');
  done.length = 0;
  await clock.pass(START_WITHIN_MS + 1_000);
  t.strictSame(done, ['remove b']);
  t.strictSame(states(), [
    'default/tempo-ingester-0 fenced',
    'default/alertmanager-main-0 alone: does not gossip: nothing listens on port 9094',
    'default/slow fenced',
  ]);
  await clock.pass(10 * START_WITHIN_MS);
  world.listening.add('a 7946').add('b 9094').add('c 9094');
  await clock.pass(PORT_CHECK_INTERVAL_MS + 1_000);
  t.strictSame(done, ['remove b', 'open b alertmanager.main.default']);
  t.strictSame(states(), [
    'default/tempo-ingester-0 fenced',
    'default/alertmanager-main-0 fenced',
    'default/slow fenced',
  ]);
});

t.test('a ready pod keeps its fence if its app is known to have idle components', async (t) => {
  const { clock, gateway, spaces, world, after, states } = setUp(t);
  spaces.set('b', '10.0.0.2');
  gateway.start();
  world.stage = 'observe';
  const pod = podOf(tempoPod(at('10.0.0.2', { conditions: [{ type: 'Ready', status: 'True' }] })));
  await after(() => (world.pods = [{ ...pod, labels: { 'tempo-gossip-member': 'true' } }]));
  await clock.pass(2 * START_WITHIN_MS);
  t.strictSame(states(), ['default/tempo-ingester-0 fenced']);
});

t.test('a pod that is no longer listed keeps its rules only if it was deleted', async (t) => {
  const unlist = async (named: object[], fencedForMs: number) => {
    const { clock, gateway, podRecords, spaces, world, after } = setUp(t);
    spaces.set('ns-a', '10.0.0.1');
    gateway.start();
    await after(() => {
      world.pods = [pod('a', '10.0.0.1')];
    });
    await clock.pass(fencedForMs);
    world.podsNamed = async () => named;
    await podRecords.read(pod('a'));
    const done = await after(() => {
      world.pods = [];
    });
    return done.filter((line) => line.endsWith(' ns-a'));
  };
  const relabelled = { metadata: { uid: 'a', name: 'a', namespace: 'default' }, status: { phase: 'Running' } };
  t.strictSame(await unlist([], 2 * RECONCILE_INTERVAL_MS), ['leave ns-a'], 'force-deleted');
  t.strictSame(await unlist([relabelled], 2 * RECONCILE_INTERVAL_MS), ['remove ns-a'], 'deselected');
  t.strictSame(await unlist([], 0), ['remove ns-a'], "the namespace may be another pod's");
});

t.test(
  "without the API server, the node's pods are fenced at the addresses that they got after a reboot",
  async (t) => {
    const { clock, gateway, spaces, world, after, done, states } = setUp(t);
    const ofGuards = () => done.filter((line) => !line.startsWith('refresh'));
    world.isClusterCurrent = false;
    // `a` has got the old address of `b`, whose old CNI results remain.
    spaces.set('ns-a', '10.0.0.2').set('ns-b', '10.0.0.3');
    world.addresses.set('a', ['10.0.0.2']).set('b', ['10.0.0.9', '10.0.0.2', '10.0.0.3']);
    gateway.start();
    await after(() => {
      world.pods = [pod('a', '10.0.0.1'), pod('b', '10.0.0.2')];
    });
    await clock.pass(2 * RECONCILE_INTERVAL_MS);
    t.strictSame(states(), ['default/a fenced', 'default/b fenced']);
    t.strictSame(
      gateway.members().map(({ pod }) => pod.addresses),
      [['10.0.0.2'], ['10.0.0.3']],
    );

    await after(() => {
      world.isClusterCurrent = true;
    });
    await clock.pass(600_000);
    t.strictSame(ofGuards(), [], 'the API server is back, but has not reported the new addresses yet');
    spaces.delete('ns-b');
    spaces.set('ns-c', '10.0.0.4');
    await after(() => {
      world.pods = [pod('a', '10.0.0.2'), pod('b', '10.0.0.4')];
    });
    t.strictSame(ofGuards(), ['leave ns-b', 'open ns-c tempo.default'], 'then it takes precedence');
    await clock.pass(RECONCILE_INTERVAL_MS);
    await after(() => {
      world.pods = [pod('a', '10.0.0.1')];
    });
    t.strictSame(gateway.members()[0]?.pod.addresses, ['10.0.0.1'], 'a pod may return to its old address later');
  },
);

t.test('without the API server, the fence of a pod on another node confirms its new addresses', async (t) => {
  const { gateway, world, after } = setUp(t);
  const remote = { ...pod('far', '10.0.1.1'), node: 'another', addresses: ['10.0.1.1', 'fd00::1'] };
  const addressesAfter = async (found: string) => {
    await after(() => gateway.onPodFound(remote.uid, found));
    return gateway.members()[0]?.pod.addresses;
  };
  await after(() => {
    world.pods = [remote];
  });
  t.strictSame(await addressesAfter('10.0.1.2'), ['10.0.1.1', 'fd00::1'], 'a current list takes precedence');
  world.isClusterCurrent = false;
  t.strictSame(await addressesAfter('10.0.1.2'), ['10.0.1.2']);
  t.strictSame(await addressesAfter('fd00::2'), ['10.0.1.2', 'fd00::2']);
  world.isClusterCurrent = true;
  t.strictSame(await addressesAfter('10.0.1.1'), ['fd00::2', '10.0.1.1'], 'it moves again before it is reported');
});

t.test('a terminating pod keeps its rules when it leaves the list, because its app may still gossip', async (t) => {
  const { after, world, spaces } = setUp(t);
  const list = (...pods: Pod[]) => after(() => Object.assign(world, { pods }));
  spaces.set('ns-a', '10.0.0.1');
  await list(pod('a', '10.0.0.1'));
  await list(pod('a', '10.0.0.1', { leaving: true }));
  t.equal((await list()).at(-1), 'leave ns-a');
});

t.test('only a few pods get their fences at the same time, and the others follow', async (t) => {
  const { after, world, spaces, clock, fences, gateway } = setUp(t);
  const pods = Array.from({ length: 20 }, (_, i) => pod(`p${i}`, `10.0.0.${i}`));
  for (const { name, addresses } of pods) spaces.set(name, addresses.join());
  world.opensAfter = new Promise((resolve) => clock.after(100, resolve));
  const opened = await after(() => Object.assign(world, { pods }));
  t.ok(opened.length > 0 && opened.length < pods.length / 2, `${opened.length} at once`);
  t.equal(gateway.pods().filter(({ isOpening }) => isOpening).length, pods.length, 'the queued pods count as opening');
  for (let seconds = 0; seconds < 20 && fences.size < pods.length; seconds++) {
    await clock.pass(1_000);
    await after(() => {});
  }
  t.equal(fences.size, pods.length);
  world.opensAfter = new Promise((resolve) => clock.after(10_000, resolve));
  await after(() => Object.assign(world, { isPortTaken: true }));
  await clock.pass(3_000);
  t.equal(pods.length - fences.size, opened.length, 'the same limit applies when the fences are replaced');
  await clock.pass(10_000);
});

/** A gateway that has started, and has found the pod `a`. */
async function withPod(t: Test, change: Partial<ReturnType<typeof setUp>['world']> = {}, address = '10.0.0.1') {
  const kit = setUp(t);
  kit.spaces.set('ns-a', address);
  kit.gateway.start();
  await kit.after(() => Object.assign(kit.world, { pods: [pod('a', address)], ...change }));
  return kit;
}

t.test('rules that block gossip are removed, and tested before they are installed again', async (t) => {
  const { world, clock, after, done, states } = await withPod(t, {}, 'fd00::1');
  matches(t, world.context, { needsRuleTest: false, families: [6] });
  t.strictSame(
    await after(() => Object.assign(world, { blockingError: new StartError('tool_failed', 'blocks gossip') })),
    ['remove ns-a'],
  );
  matches(t, states(), [/blocks gossip$/]);
  world.blockingError = undefined;
  await clock.pass(3 * RECONCILE_INTERVAL_MS);
  matches(t, [done.at(-1), world.context], ['open ns-a tempo.default', { needsRuleTest: true }]);
  await after(() => Object.assign(world, { pods: [pod('a', 'fd00::1', { annotations: { cluster: 'other' } })] }));
  matches(t, world.context, { needsRuleTest: false }, 'the rules have worked since');
});

t.test('a problem with the kernel is reported until a fence has opened', async (t) => {
  const { world, clock, after, gateway, spaces } = await withPod(t, { fails: 'no nftables', code: 'kernel_lacks' });
  matches(t, gateway.pods(), [{ kernelProblem: 'no nftables', why: 'has no fence, because no nftables' }]);
  world.fails = undefined;
  t.strictSame(await after(() => {}), [], 'a change does not shorten the pause');
  await clock.pass(3 * RECONCILE_INTERVAL_MS);
  matches(t, world.context, { wasRefusedByKernel: true });
  await after(() => spaces.clear());
  matches(t, gateway.pods(), [
    {
      kernelProblem: undefined,
      isOpening: undefined,
      why: 'has no network namespace on this node yet',
      plan: { fences: [Object] },
    },
  ]);
});

t.test('a fence that opens while the gateway stops or retires is closed again', async (t) => {
  for (const [end, expected] of [
    ['stop', 'leave ns-a'],
    ['retire', 'remove ns-a'],
  ] as const) {
    let open = () => {};
    const { gateway, clock, done, fences, after } = await withPod(t, {
      opensAfter: new Promise((resolve) => (open = resolve)),
    });
    matches(t, gateway.pods(), [{ why: 'is getting its fence', isOpening: true }]);
    await gateway[end]();
    open();
    await clock.pass(0);
    t.strictSame([done.at(-1), fences.size, clock.planned(), gateway.isRetired()], [expected, 0, 0, end === 'retire']);
    t.strictSame(await after(() => {}), []);
    t.equal(gateway.pods()[0]?.isOpening === true, end === 'stop', 'a retired gateway can still become ready');
  }
});

t.test('pods whose attempts keep timing out do not hold up a new pod', async (t) => {
  const { gateway, after, world, spaces, clock, fences } = setUp(t);
  const hanging = Array.from({ length: 20 }, (_, i) => pod(`p${i}`, `10.0.0.${i}`));
  const newPod = pod('new', '10.0.1.1');
  for (const { name, addresses } of [...hanging, newPod]) spaces.set(name, addresses.join());
  world.timesOut = new Set(hanging.map(({ name }) => name));
  gateway.start();
  await after(() => Object.assign(world, { pods: hanging }));
  await clock.pass(20 * TOOL_TIMEOUT_MS);
  await after(() => Object.assign(world, { pods: [...hanging, newPod] }));
  await clock.pass(TOOL_TIMEOUT_MS + RECONCILE_INTERVAL_MS);
  t.equal(fences.size, 1);
  await gateway.stop();
  await clock.pass(TOOL_TIMEOUT_MS);
});

t.test('a pod whose port another program takes is logged, and keeps its rules for the new guard', async (t) => {
  const { world, after, lines } = await withPod(t);
  t.strictSame(await after(() => Object.assign(world, { isPortTaken: true })), [
    'leave ns-a',
    'open ns-a tempo.default',
  ]);
  matches(t, lines, including(/^cannot fence default\/a: has no fence, because/));
  await after(() => Object.assign(world, { isPortTaken: false }));
  matches(t, world.context, { needsRuleTest: true });
});

t.test('the CNI results are polled only for running pods with their own network', async (t) => {
  const pods = [
    pod('new'),
    pod('finished', undefined, { finished: true }),
    pod('host', undefined, { hostNetwork: true }),
  ];
  t.strictSame([...new Set((await withPod(t, { pods })).world.asked)], ['new']);
});

t.test('a pod that has lost its fence because it never listens says so', async (t) => {
  const idle = { ...podOf(alertmanagerPod()), addresses: ['10.0.0.1'], ready: true as const };
  const { clock, gateway } = await withPod(t, { pods: [idle], stage: 'observe' });
  matches(t, gateway.pods(), [{ hasNoListener: undefined }]);
  await clock.pass(START_WITHIN_MS + PORT_CHECK_INTERVAL_MS);
  matches(t, gateway.pods(), [{ hasNoListener: true }]);
  matches(t, (await withPod(t, { pods: [pod('a', '10.0.0.1', { annotations: { fence: 'off' } })] })).gateway.pods(), [
    { hasNoListener: undefined },
  ]);
});

t.test("a pod's new address, reported by its fence, is used only while the API server is unreachable", async (t) => {
  const { after, world, gateway, clock } = setUp(t);
  await after(() => (world.pods = [pod('far', '10.0.0.3', { node: 'node-2' })]));
  const addressesAfter = async (uid: string) => {
    gateway.onPodFound(uid, '10.0.0.9');
    await clock.pass(1);
    return gateway.members().flatMap((one) => one.pod.addresses);
  };
  t.strictSame(await addressesAfter('far'), ['10.0.0.3']);
  world.isClusterCurrent = false;
  t.strictSame(await addressesAfter('unknown'), ['10.0.0.3']);
  t.strictSame(await addressesAfter('far'), ['10.0.0.9']);
});

t.test('only a running pod with its own network is looked up on the node', async (t) => {
  const { after, world } = setUp(t);
  const pods = [pod('a'), pod('b', undefined, { finished: true }), pod('c', undefined, { hostNetwork: true })];
  await after(() => (world.pods = pods));
  t.strictSame([...new Set(world.asked)], ['a']);
});

t.test('a gateway plans only after a change, and not at all once it has stopped', async (t) => {
  const { after, world, spaces, gateway, clock } = setUp(t);
  spaces.set('ns-a', '10.0.0.1');
  world.listening.add('ns-a 7946');
  gateway.start();
  await after(() => (world.pods = [pod('a', '10.0.0.1'), pod('b')]));
  await clock.pass(START_WITHIN_MS + PORT_CHECK_INTERVAL_MS);
  // Each round of planning asks the node for the address of pod b.
  world.asked.length = 0;
  const [member] = gateway.members();
  await clock.pass(3 * RECONCILE_INTERVAL_MS);
  gateway.refresh();
  await after(() => {});
  t.strictSame(world.asked, ['b'], 'a burst of changes causes one round');
  t.equal(gateway.members()[0], member, 'an unchanged pod keeps its plan');
  gateway.refresh();
  await gateway.stop();
  await after(() => {});
  t.strictSame([world.asked, clock.planned()], [['b'], 0]);
});
