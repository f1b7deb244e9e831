/** What a fence tells its peers and its reports about its app and the senders that it has seen. */
import t from 'tap';
import { foreignAddresses } from '../../../src/control/fence/own-senders.ts';
import {
  labelledSenders,
  natEndpointOf,
  peerRecords,
  podFieldsOf,
  wantedLabelOf,
} from '../../../src/control/fence/state.ts';
import { row } from '../../core/gossip/frames.ts';
import { mockCluster } from '../../inputs/discovery/mock-cluster.ts';
import { configOf } from './config-kit.ts';
import { APP_ADDRESS, bytesOf, hex } from './mock-network.ts';
import { MockPod } from './mock-pod.ts';
import { fenceState } from './state-kit.ts';

t.test("a sidecar proposes its app's label only if a list of members alone decides who is allowed", async (t) => {
  const dns = ['ring.test'];
  const proposal = (settings: object, label?: string, takesAppLabel = true) => {
    const { fence } = fenceState({ config: { ...configOf({ admit: { dns }, ...settings }), takesAppLabel } });
    const learned = label === undefined ? undefined : ({ label: Buffer.from(label), wire: 'own' } as const);
    return wantedLabelOf({ ...fence, app: { learned }, labels: { learned } } as typeof fence);
  };
  t.strictSame([proposal({}), proposal({}, ''), proposal({}, 'mine')], [null, hex('blue'), hex('mine')]);
  t.equal(proposal({}, 'mine', false), undefined);
  t.equal(proposal({ admit: { dns, cidrs: ['10.0.0.0/8'] } }, 'mine'), undefined);
  t.equal(proposal({ admit: undefined }, 'mine'), undefined);
});

t.test('a fence reports the endpoint that its app advertises, if DNS lists the app elsewhere', async (t) => {
  for (const [advertised, listed, expected] of [
    [APP_ADDRESS, [APP_ADDRESS], {}],
    [APP_ADDRESS, [], {}],
    [APP_ADDRESS, ['10.0.0.2'], { advertises: `${APP_ADDRESS}:7946` }],
    ['192.0.2.1', [], { advertises: '192.0.2.1:7946' }],
  ] as const) {
    const pod = new MockPod(t);
    pod.listed.clear();
    for (const address of listed) pod.listed.add(address);
    pod.app.rows[0] = row('app', 'alive', advertised);
    const fence = await pod.startFence();
    pod.showAppTable(fence);
    t.strictSame(natEndpointOf(fence), expected, `${advertised} among ${listed}`);
  }
});

t.test("a gateway's fence names its pod, as far as the gateway knows it", async (t) => {
  const { fence } = fenceState();
  const cluster = mockCluster(new MockPod(t).clock);
  cluster.put('b-1', []);
  const fieldsOf = (podUid: string) =>
    podFieldsOf({ ...fence, env: { ...fence.env, podUid, podRecords: cluster.records } });
  t.strictSame(podFieldsOf(fence), {});
  t.strictSame(fieldsOf('uid-b-1'), { podUid: 'uid-b-1', podNamespace: 'default', podName: 'b-1' });
  t.strictSame(fieldsOf('uid-other'), { podUid: 'uid-other' });
});

t.test('senders of the own and of a foreign label are remembered for a limited time', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence();
  const nowMs = pod.clock.now();
  fence.context.peers.learn(bytesOf('10.0.0.2'), 'own', nowMs);
  fence.context.peers.learn(bytesOf('10.0.0.9'), 'foreign', nowMs);
  t.strictSame([labelledSenders(fence, 1_000), labelledSenders(fence, 1_000, nowMs + 1_001)], [['10.0.0.2'], []]);
  const foreignAfter = (ms: number) => [...foreignAddresses(fence, nowMs + ms, peerRecords(fence, nowMs))];
  t.strictSame([foreignAfter(0), foreignAfter(fence.config.memory.windowMs + 1)], [['10.0.0.9'], []]);
});
