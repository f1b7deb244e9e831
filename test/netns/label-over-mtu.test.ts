/** A label that pushes the app's datagrams over the MTU, on a network that drops fragments and on one that carries them. The peer is one serf agent. */
import t from 'tap';
import type { Step } from '../../src/control/adoption/readiness/readiness.ts';
import { encodePushPull } from '../../src/core/protocol/messages.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { config, sleep, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'serf']);
const MTU = 1_400;
/** The largest payload over IPv4. The label header of the fences has 10 bytes. */
const ROOM = MTU - 28;
/** Before the kernel puts fragments together. */
const DROP_FRAGMENTS =
  'table ip network { chain pre { type filter hook prerouting priority -450; ip frag-off & 0x3fff != 0 drop; }; }';
/** Longer than the fence keeps its evidence, ms. */
const NEW_EVIDENCE_MS = 1_500;

t.test('the label would push datagrams over the MTU', { skip }, async (t) => {
  const lab = createLab({ name: 'label-mtu' });
  t.teardown(() => lab.close());
  const [ours, theirs] = [lab.addHost('ours', { mtu: MTU }), lab.addHost('theirs', { mtu: MTU })];
  theirs.exec('nft', [DROP_FRAGMENTS]);
  const app = await startMember(ours);
  theirs.spawn('serf', ['agent', '-node=two', `-bind=${theirs.ipv4}:7946`]);
  const [fence] = await Promise.all([
    ours.fence(config('observe', {}, { probeInterval: '500ms' }), { until: 'ready' }),
    theirs.fence(config('accept'), { until: 'ready' }),
  ]);
  const step = async (to: string): Promise<Step | undefined> => {
    const { fences } = (await fence.get('/api/v1/adoption')) as { fences: { steps: Step[] }[] };
    return fences[0]?.steps.find((one) => one.to === to);
  };
  const reaches = (to: string, readiness: string) =>
    until(`${to} is ${readiness}`, async () => (await step(to))?.readiness === readiness);
  const trafficAgainstLabel = async () => {
    await sleep(NEW_EVIDENCE_MS);
    return (await step('label'))?.against.filter(({ code }) => code === 'would_reject');
  };
  /** The app puts one byte in front. */
  const send = (bytes: number) => app.udp(theirs.ipv4, bytes - 1);
  const emptyTable = encodePushPull({ join: false, nodes: [], userState: new Uint8Array(0) });
  await app.tcp(theirs.ipv4, 0, { prefix: Buffer.from(emptyTable).toString('hex') });
  await reaches('accept', 'safe');

  await send(ROOM - 10);
  await send(ROOM + 1);
  t.strictSame(await trafficAgainstLabel(), [], 'one fits with the label, and the other does not fit without it');

  await send(ROOM - 9);
  const sizes =
    'the 10-byte cluster label would fragment 1363-byte UDP packets sent to this member, because MTU 1400 allows only 1372 bytes';
  matches(t, await trafficAgainstLabel(), [{ name: 'two', cuts: false, text: containing(sizes) }], 'seen at observe');
  fence.setStage('accept');

  await send(ROOM);
  await until('the pings are over', async () => (await step('label'))?.readiness !== 'unknown');
  matches(t, await step('label'), {
    readiness: 'unsafe',
    against: [{ name: 'two', text: /1372-byte .* Fragments do not reach this member: shorten the cluster label/ }],
  });
  matches(t, await fence.run('stage', 'label'), {
    ok: false,
    output: containing('Fragments do not reach this member'),
  });

  theirs.exec('nft', ['delete table ip network']);
  await reaches('label', 'safe');
  matches(t, await fence.run('stage', 'label'), { ok: true }, 'where fragments arrive the ring goes on');
});
