import t from 'tap';
import { SYSTEM_CLOCK } from '../../../../src/base/process/clock.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { createPodIndex } from '../../../../src/modes/gateway/watch/pod-index.ts';
import { matches } from '../../../matches.ts';
import { podOf, tempoPod } from '../pods.ts';
import { takingLists } from '../whole-lists.ts';

function setUp() {
  const lines: string[] = [];
  return { lines, podIndex: takingLists(createPodIndex({ warn: (_, line) => lines.push(line) }, SYSTEM_CLOCK)) };
}

const member = (name: string, parts: Partial<Pod>, ...rings: string[]) => ({
  pod: { ...podOf(tempoPod()), name, ...parts },
  rings: rings.map((cluster) => ({ cluster })),
});

t.test('whose an address is', async (t) => {
  const { podIndex } = setUp();
  const say = (address: string, unlisted = false) => podIndex.peerText({ peer: { address }, unlisted });
  t.equal(say('10.0.0.3', true), '10.0.0.3 is not a known pod yet');
  t.equal(say('10.0.0.3'), undefined, 'it was rejected for something else');
  podIndex.take([
    member('loki-0', { addresses: ['10.0.0.3', 'fd00::3'] }, 'loki.default'),
    member('old-0', { addresses: ['10.0.0.3'], finished: true }),
    member('consul-0', { addresses: ['10.0.0.4'] }, 'dc1', 'wan'),
    { ...member('odd-0', { addresses: ['10.0.0.5'] }), rings: undefined },
    ...['a', 'b', 'c'].map((name) => member(name, { addresses: ['10.9.0.1'] }, 'hosts')),
    member('x'.repeat(300), { addresses: ['10.0.0.6'] }, 'a"\n'),
  ]);
  t.equal(say('10.0.0.3'), '10.0.0.3 is default/loki-0 of the ring loki.default');
  t.equal(say('::ffff:10.0.0.3'), '::ffff:10.0.0.3 is default/loki-0 of the ring loki.default');
  t.equal(say('fd00::3', true), 'fd00::3 is default/loki-0 of the ring loki.default');
  t.equal(say('10.0.0.4'), '10.0.0.4 is default/consul-0 of the rings dc1 and wan');
  t.equal(say('10.0.0.5'), '10.0.0.5 is default/odd-0, whose ring is not known');
  t.equal(say('10.9.0.1'), '10.9.0.1 is default/a of the ring hosts, or one of 2 more pods with this address');
  matches(t, say('10.0.0.6'), /^10\.0\.0\.6 is default\/x{120}\.\.\. of the ring a\\x22\\x0a$/);
});

t.test('a ring that may be several is said once', async (t) => {
  const { podIndex, lines } = setUp();
  const app = (name: string) => member(name, { labels: { 'app.kubernetes.io/name': name } }, 'one');
  podIndex.take([app('loki')]);
  t.strictSame([...podIndex.doubts()], []);
  podIndex.take([app('loki'), app('tempo')]);
  podIndex.take([app('loki'), app('tempo')]);
  matches(t, [...podIndex.doubts()], [['one', /^its members belong to several apps \(loki, tempo\)/]]);
  matches(t, lines, [/^the ring one may be several rings with the same name: its members belong to several apps/]);
  t.equal(lines.length, 1);
});

t.test('a pod with a mistake in its settings does not count as skipped', async (t) => {
  for (const isMisconfigured of [false, true]) {
    const { podIndex } = setUp();
    podIndex.take([
      { ...member('a', { addresses: ['10.0.0.3'] }), plan: { skipped: { why: 'is odd', isMisconfigured } } },
    ]);
    t.equal(podIndex.podAt('10.0.0.3')?.whySkipped, isMisconfigured ? undefined : 'is odd');
  }
});

t.test("an address shows its pod's phase only if one pod has it, and a ring lists its own pods", async (t) => {
  const { podIndex } = setUp();
  t.notOk(podIndex.hasSynced());
  podIndex.take([
    member('ready', { addresses: ['10.0.0.1'], ready: true }, 'one'),
    member('leaving', { addresses: ['10.0.0.2'], leaving: true }, 'one'),
    ...['a', 'b'].map((name) => member(name, { addresses: ['10.0.0.3'] }, 'hosts')),
  ]);
  matches(t, ['10.0.0.1', '10.0.0.2', '10.0.0.3', '10.0.0.4'].map(podIndex.podAt), [
    { isReady: true, isTerminating: undefined },
    { isReady: undefined, isTerminating: true },
    undefined,
    undefined,
  ]);
  matches(t, [podIndex.hasSynced(), podIndex.podsOf('one')], [true, [{ name: 'ready' }, { name: 'leaving' }]]);
});
