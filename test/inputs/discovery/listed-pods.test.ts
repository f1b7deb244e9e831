/** What a fence concludes from a gateway's list of pods, alone and beside a DNS name. */
import t, { type Test } from 'tap';
import { FenceAdmission, PODS_GAP_MS } from '../../../src/inputs/discovery/admission.ts';
import { Discovery } from '../../../src/inputs/discovery/discovery.ts';
import { createPodLists, type RingMember } from '../../../src/inputs/discovery/pod-lists.ts';
import { type SourceAnswer, SourceResolver } from '../../../src/inputs/discovery/resolver.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { mockCluster, RING, refOf } from './mock-cluster.ts';
import { dnsSources } from './sources.ts';

const GRACE_MS = 60_000;
const REFRESH_MS = 30_000;
const member = (address: string, port = 7946): RingMember => ({
  pod: { addresses: [address] },
  rings: [{ cluster: RING, port }],
});
const sibling = (address: string): RingMember => ({ ...member(address), origin: { siblingOf: [] } });

function setUp(t: Test, dns: () => Promise<SourceAnswer> = async () => ({ addresses: ['10.0.9.9'] })) {
  const clock = createFakeClock();
  const lists = createPodLists(clock);
  const faults: string[] = [];
  const sources = [{ kind: 'pods', name: RING } as const, ...dnsSources(['ring.test'])];
  const admission = new FenceAdmission({
    config: { cidrs: [], sources, names: [], graceMs: GRACE_MS },
    clock,
    refreshMs: REFRESH_MS,
    asksMembers: false,
    gossip: undefined,
    discovery: new Discovery(dns, lists.of(RING)),
    absolve() {},
    onFault: ({ code }) => void faults.push(code),
  });
  admission.start(() => {});
  t.teardown(() => admission.stop());
  const list = async (...members: RingMember[]) => {
    lists.take(new Map([[RING, members]]));
    await clock.pass(2 * PODS_GAP_MS);
  };
  return { admission, clock, lists, list, faults };
}

t.test('a sibling is allowed, but no member is expected there until it gets the member label', async (t) => {
  const { admission, list } = setUp(t);
  await list(member('10.0.0.1'), sibling('10.0.0.2'));
  t.strictSame(admission.listed(), ['10.0.0.1', '10.0.0.2', '10.0.9.9']);
  t.strictSame(admission.listedByDns(), ['10.0.9.9']);
  t.strictSame(admission.expected(), ['10.0.0.1', '10.0.9.9']);
  await list(member('10.0.0.1'), member('10.0.0.2'));
  t.strictSame(admission.expected(), admission.listed());
});

t.test("a change of a pod's gossip port applies at once", async (t) => {
  const { admission, list } = setUp(t);
  await list(member('10.0.0.1'), member('10.0.0.2'));
  await list(member('10.0.0.1'), member('10.0.0.2', 7000));
  t.equal(admission.listedPortAt('10.0.0.2', [7946]), 7000);
});

t.test('a deleted pod loses its allowance at once, and counts as recently listed for the grace period', async (t) => {
  const { admission, clock, list } = setUp(t);
  const recent = () => ['10.0.0.1', '10.0.0.2'].filter((address) => admission.wasRecentlyListed(address));
  await list(member('10.0.0.1'), member('10.0.0.2'));
  await list(member('10.0.0.1'));
  t.strictSame(admission.rules().dns, ['10.0.0.1', '10.0.9.9']);
  await list(member('10.0.0.1'), member('10.0.0.3'));
  t.strictSame(recent(), ['10.0.0.2']);
  await list(member('10.0.0.2'));
  t.strictSame(recent(), ['10.0.0.1']);
  await clock.pass(GRACE_MS);
  t.strictSame(recent(), []);
});

t.test('an outage of the API server makes the pods stale, and is not reported as a DNS failure', async (t) => {
  const { admission, clock, lists, list, faults } = setUp(t);
  await list(member('10.0.0.1'));
  t.equal(admission.arePodsCurrent(), true);
  lists.setProblem('down');
  await clock.pass(PODS_GAP_MS);
  t.strictSame([admission.arePodsCurrent(), faults], [false, []]);
});

t.test('the first list does not wait for pods without an address, and is no answer for DNS', async (t) => {
  const { admission, list } = setUp(t, () => new Promise(() => {}));
  await list(member('10.0.0.1'), { pod: { addresses: [] } });
  t.strictSame([admission.listed(), admission.answeredMs()], [['10.0.0.1'], undefined]);
});

t.test('a change of the Services reaches a ring whose pods have not changed', async (t) => {
  const lists = createPodLists(createFakeClock());
  const pods = new Map([[RING, [member('10.0.0.1')]]]);
  const services = [{ name: 'a/join', address: '10.96.0.1', port: 7946, pods: [] }];
  lists.take(pods, new Map());
  lists.take(pods, new Map([[RING, services]]), new Set());
  const answer = await lists
    .of(RING)
    .watch(() => {})
    .lookup(new AbortController().signal, true);
  t.strictSame(answer.services, services);
});

t.test('a pod that changes stays the holder of its address, and a finished one does not', async (t) => {
  const cluster = mockCluster(createFakeClock());
  cluster.put('a', ['10.0.0.1']);
  cluster.put('b', ['10.0.0.1']);
  cluster.put('a', ['10.0.0.1'], { finished: true });
  matches(t, cluster.records.at('10.0.0.1'), [{ name: 'b' }]);
  cluster.put('b', ['10.0.0.1'], { ring: 'other' });
  t.strictSame(cluster.records.lastHolder(RING, '10.0.0.1', 0), refOf('b'));
});

t.test('a source reports only changes: of its addresses, of its health, and becoming empty', async (t) => {
  const clock = createFakeClock();
  const events: string[] = [];
  let answer: SourceAnswer = { addresses: [], problem: 'empty' };
  const resolver = new SourceResolver({
    sources: dnsSources(['a']),
    clock,
    refreshMs: REFRESH_MS,
    graceMs: 100 * REFRESH_MS,
    lookup: async () => answer,
    onChange: () => void events.push('change'),
    onProblem: (_, why) => void events.push(why ?? 'recovered'),
  });
  t.teardown(() => resolver.stop());
  const after = async (next: SourceAnswer) => {
    answer = next;
    await clock.pass(REFRESH_MS);
    return events.splice(0);
  };
  resolver.start();
  t.strictSame(await after(answer), ['empty', 'change']);
  t.strictSame(await after({ addresses: ['10.0.0.1'], problem: 'partial' }), ['change']);
  t.strictSame(await after({ addresses: ['10.0.0.2'], problem: 'partial' }), ['change']);
  t.strictSame(await after({ addresses: [], problem: 'empty' }), ['empty', 'change']);
  t.strictSame(await after({ addresses: ['10.0.0.1'], origin: 'a.test.' }), ['recovered', 'change']);
  t.strictSame(await after(answer), []);
  matches(t, resolver.sources(), [{ answer: { origin: 'a.test.' } }]);
});
