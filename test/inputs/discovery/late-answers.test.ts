/** Allowed addresses across changes of the sources, slow look-ups and the end of an allowance. */
import t from 'tap';
import { AllowanceTable } from '../../../src/inputs/discovery/allowance-table.ts';
import { GONE_MAX, type SourceAnswer, SourceResolver } from '../../../src/inputs/discovery/resolver.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { mockCluster, RING, refOf } from './mock-cluster.ts';
import { dnsSources } from './sources.ts';

const GRACE_MS = 5_000;

/** The resolver starts with the source `a`. Each look-up lasts until the test answers it. */
function startResolver() {
  const clock = createFakeClock();
  const open = new Map<string, (answer: SourceAnswer) => void>();
  const resolver = new SourceResolver({
    sources: dnsSources(['a']),
    clock,
    refreshMs: 2_000,
    graceMs: GRACE_MS,
    lookup: ({ name }) => new Promise((resolve) => open.set(name, resolve)),
    onChange() {},
    onProblem() {},
  });
  resolver.start();
  const answer = (name: string, ...addresses: string[]) => {
    open.get(name)?.({ addresses });
    return clock.pass(0);
  };
  const configure = (...names: string[]) => resolver.change({ sources: dnsSources(names), graceMs: GRACE_MS });
  return { clock, resolver, answer, configure };
}

t.test('no address expires during a look-up, which may list it again', async (t) => {
  const { clock, resolver, answer } = startResolver();
  await answer('a', '10.0.0.1');
  await clock.pass(2_000);
  await answer('a');
  await clock.pass(GRACE_MS + 1_000);
  t.strictSame(resolver.addresses(), ['10.0.0.1']);
  await answer('a');
  t.strictSame(resolver.addresses(), []);
});

t.test('sources that never answered do not displace one whose addresses are in their grace period', async (t) => {
  const { resolver, answer, configure } = startResolver();
  await answer('a', '10.0.0.1');
  for (let i = 0; i <= GONE_MAX; i++) configure(`typo-${i}`);
  t.strictSame(resolver.addresses(), ['10.0.0.1']);
});

t.test('an allowance keeps its holder, is published once, and is reviewed until it has ended', async (t) => {
  const clock = createFakeClock();
  const cluster = mockCluster(clock);
  let changes = 0;
  const table = new AllowanceTable({
    clock,
    ring: RING,
    pods: cluster.records,
    arePodsCurrent: () => true,
    answeredMs: () => 1,
    isListedPod: () => false,
    onChange: () => void changes++,
  });
  cluster.put('a', ['10.0.0.1'], { isWatched: false });
  const claim = { address: '10.0.0.1', holder: refOf('a'), asOfMs: clock.now() };
  table.grant(claim, 'probe', 5_000);
  table.grant(claim, 'probe', 5_000);
  table.setGrace(['10.0.0.2']);
  table.review();
  t.strictSame([table.holderOf('10.0.0.1', 0), changes], [refOf('a'), 1]);
  await clock.pass(6_000);
  t.strictSame([table.addresses(), changes], [['10.0.0.2'], 2]);
  table.setGrace([]);
  table.review();
  await clock.pass(10_000);
  t.equal(clock.planned(), 0);
});
