/** The rings of a process: which fences are together, what they share, and what is left when they go. */
import t from 'tap';
import type { Objection, Step } from '../../../src/control/adoption/readiness/readiness.ts';
import { EMPTY_RINGS_MAX } from '../../../src/control/ring/rings.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { matches } from '../../matches.ts';
import { adminFence } from '../../report/admin/helpers.ts';
import { machineAt, wish } from '../adoption/stages.ts';
import { fenceState, type StateChange } from '../fence/state-kit.ts';
import { ringsOf } from './rings-kit.ts';

const ofRing = (name: string, cluster: string) => ({ name, cluster, label: new TextEncoder().encode(cluster) });
const member = (name: string, cluster: string, change: StateChange = {}) =>
  fenceState({ ...change, config: ofRing(name, cluster) });

t.test('fences are grouped by the name of their ring, and a ring without a fence is not listed', async (t) => {
  const [a, b, c] = [member('a', 'tempo').fence, member('b', 'loki').fence, member('c', 'tempo').fence];
  const rings = ringsOf([a, b, c]);
  const listed = () => rings.list().map(({ name, fences }) => `${name}: ${fences.map(({ config }) => config.name)}`);
  t.strictSame(listed(), ['loki: b', 'tempo: a,c']);
  rings.remove(b);
  rings.remove(b);
  t.strictSame(listed(), ['tempo: a,c']);
  t.strictSame(rings.fences, [a, c]);
  t.equal(await rings.of(b.config).report(), undefined);
});

t.test("a member is asked once for a ring's fences, and a single fence always asks", async (t) => {
  const [a, b, other] = [member('a', 'tempo').fence, member('b', 'tempo').fence, member('c', 'loki').fence];
  const rings = ringsOf([a, other]);
  let asked = 0;
  const ask = (fence: typeof a) =>
    rings.of(fence.config).answers.recent('', () => 600_000)('ping', async () => ++asked);
  t.strictSame([await ask(a), await ask(a)], [1, 2]);
  rings.add(b);
  t.strictSame([await ask(a), await ask(b), await ask(other)], [3, 3, 4]);
  rings.remove(b);
  rings.add(b);
  t.equal(await ask(b), 5, 'answers are not kept for a fence that may never come');
});

t.test('the counters of a ring outlast its fences, for a bounded number of rings', async (t) => {
  const rings = ringsOf([member('stays', 'busy').fence]);
  const comeAndGo = (cluster: string) => {
    const { fence, counters } = member('x', cluster);
    counters.dropped('backlog_full');
    rings.add(fence);
    rings.remove(fence);
  };
  const dropped = async (cluster: string) => {
    const { fence } = member('next', cluster);
    rings.add(fence);
    return (await rings.of(fence.config).report())?.counters.dropped.reduce((sum, { value }) => sum + value, 0);
  };
  comeAndGo('busy');
  for (let i = 0; i <= EMPTY_RINGS_MAX + 1; i++) comeAndGo(`ring-${i}`);
  t.strictSame([await dropped('ring-2'), await dropped('ring-0'), await dropped('busy')], [1, 0, 1]);
});

t.test('a fence that goes while the report is made is not read any more, and its counts stay', async (t) => {
  const appUp = () => {
    throw new Error('its network is closed');
  };
  const [a, b] = [member('a', 'tempo'), member('b', 'tempo', { path: { appUp: () => true } })];
  b.counters.dropped('backlog_full', 4);
  const rings = ringsOf([a.fence, b.fence]);
  const making = rings.reports();
  rings.remove(b.fence);
  Object.assign(b.fence.path, { appUp });
  const [report] = await making;
  t.strictSame(
    report?.fences.map(({ config }) => config.name),
    ['a'],
  );
  t.equal(report?.counters.dropped.find(({ reason }) => reason === 'backlog_full')?.value, 4);
});

t.test('the next step is that of the fences furthest behind, with each objection once', async (t) => {
  const objection = (name: string, cuts: boolean): Objection => ({
    code: 'never_seen',
    cuts,
    name,
    address: '10.0.0.7',
    port: 7946,
    text: '',
  });
  const fence = (name: string, stage: Stage, step: Omit<Step, 'to' | 'notes'>) =>
    adminFence({ config: ofRing(name, 'tempo') }, { stage, step: (to) => ({ ...step, to, notes: [] }) });
  const [report] = await ringsOf([
    fence('ahead', 'accept', { readiness: 'unsafe', against: [objection('z', true)], againstTotal: 1 }),
    fence('a', 'observe', { readiness: 'unknown', against: [objection('x', false)], againstTotal: 40 }),
    fence('b', 'observe', {
      readiness: 'unsafe',
      against: [objection('x', false), objection('y', true)],
      againstTotal: 2,
    }),
    fence('c', 'observe', { readiness: 'safe', against: [], againstTotal: 0 }),
  ]).reports();
  matches(t, report?.next, {
    ...{ to: 'accept', readiness: 'unsafe', fences: 3, safe: 1, againstTotal: 40 },
    against: [
      { objection: { name: 'y' }, fences: ['b'] },
      { objection: { name: 'x' }, fences: ['a', 'b'] },
    ],
  });
});

t.test("a request at one pod's address changes the stage of that pod alone", async (t) => {
  const [a, b] = ['a', 'b'].map((name) => adminFence({ config: ofRing(name, 'tempo') }, { stage: 'observe' }));
  if (a === undefined || b === undefined) throw new Error('two fences were made');
  const ring = ringsOf([a, b]).of(a.config);
  const request = { stage: 'accept', force: false, origin: 'api', by: 'a test' } as const;
  await ring.requestStage(request, [b]);
  t.strictSame([a.stage(), b.stage()], ['observe', 'accept']);
  await ring.requestStage(request);
  t.strictSame([a.stage(), b.stage()], ['accept', 'accept']);
});

/** A ring with one fence for each stage machine. */
function ringWith(...machines: ReturnType<typeof machineAt>['machine'][]) {
  const fences = machines.map((machine, i) => member(`f${i}`, 'tempo', { adoption: { machine } }).fence);
  return ringsOf(fences).of(ofRing('f', 'tempo') as never);
}

t.test('a check and a change each query the members once, and a starting fence blocks neither', async (t) => {
  let queries = 0;
  const { machine } = machineAt('observe', { refresh: async () => void queries++ });
  const ring = ringWith(machine, machineAt('observe', { starting: true }).machine);
  await ring.checkStage(wish('accept'));
  t.strictSame([queries, machine.stage()], [1, 'observe']);
  await ring.requestStage(wish('accept'));
  t.strictSame([queries, machine.stage()], [2, 'accept']);
});

t.test('a --fleet command limits the stage of new fences, until a user raises a fence here', async (t) => {
  const { machine } = machineAt('label');
  const ring = ringWith(machine, machineAt('label').machine);
  await ring.requestStage(wish('accept', { fleet: { sequence: 3, atMs: 3 } }));
  t.strictSame([ring.loweredStage(), ring.lastOrder()], ['accept', { sequence: 3, atMs: 3 }]);
  await machine.request(wish('observe'));
  t.equal(ring.loweredStage(), 'accept');
  await machine.request(wish('accept'));
  t.equal(ring.loweredStage(), undefined);
});
