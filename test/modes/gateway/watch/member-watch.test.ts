import { setImmediate } from 'node:timers/promises';
import t, { type Test } from 'tap';
import type { KubernetesApi, WatchEvent } from '../../../../src/inputs/kubernetes/api.ts';
import { namesWithCopies } from '../../../../src/inputs/kubernetes/copies.ts';
import { matchesSelector } from '../../../../src/inputs/kubernetes/selector.ts';
import { createMemberWatch, SIBLING_VALUES_MAX } from '../../../../src/modes/gateway/watch/member-watch.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { MockApi } from '../../../inputs/kubernetes/mock-api.ts';
import { matches } from '../../../matches.ts';
import { alertmanagerPod, makePod, podOf, tempoPod } from '../pods.ts';

const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const pod = (podName: string, name: string | undefined, more = {}) =>
  makePod(
    podName,
    { 'app.kubernetes.io/instance': 'r', ...(name && { 'app.kubernetes.io/name': name }), ...more },
    [],
    {},
  );

/** A watch beside an API server that filters `pods` by their labels. A list whose selector has `world.slow` in it waits for `answer`. */
function setUp(t: Test, pods: object[], selector?: string[], slow = 'nothing') {
  const clock = createFakeClock();
  const world = { lists: [] as string[], slow, broken: 'nothing', changes: 0, problems: [] as unknown[] };
  const watchers = new Set<{ readonly selector: string; tell(event: WatchEvent): void }>();
  const waiting: (() => void)[] = [];
  const api: KubernetesApi = {
    async get(_, { labelSelector = '', limit }, take) {
      // The request for the collection's size.
      if (limit === '1') return {};
      world.lists.push(labelSelector);
      if (labelSelector.includes(world.broken)) throw new Error('the list failed');
      if (labelSelector.includes(world.slow)) await new Promise<void>((resolve) => waiting.push(resolve));
      for (const one of pods) if (matchesSelector(labelSelector, podOf(one).labels)) take(one);
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    async watch(_, { labelSelector = '' }, signal) {
      const events: WatchEvent[] = [];
      let wake = () => {};
      const tell = (event: WatchEvent) => {
        events.push(event);
        wake();
      };
      const watcher = { selector: labelSelector, tell };
      watchers.add(watcher);
      signal?.addEventListener('abort', () => watchers.delete(watcher));
      return (async function* () {
        for (;;) {
          while (events.length === 0) await new Promise<void>((resolve) => (wake = resolve));
          yield events.shift() as WatchEvent;
        }
      })();
    },
  };
  const watch = createMemberWatch(
    { selector, namespaces: [] },
    { api, clock, onChange: () => world.changes++, onProblem: (why) => world.problems.push(why) },
  );
  watch.start();
  t.teardown(() => watch.stop());
  return {
    ...{ clock, world, watch, watchers },
    async names() {
      await setImmediate();
      return watch
        .pods()
        .map(({ name }) => name)
        .sort();
    },
    add(object: object) {
      pods.push(object);
      for (const one of watchers)
        if (matchesSelector(one.selector, podOf(object).labels)) one.tell({ type: 'ADDED', object });
    },
    answer() {
      for (const resolve of waiting.splice(0)) resolve();
    },
  };
}

t.test('known apps and their siblings come by seven watches, and no other pod', async (t) => {
  const canary = pod('canary', 'loki', { 'app.kubernetes.io/component': 'canary' });
  const pods = [tempoPod({ name: 'a' }), alertmanagerPod({ name: 'b' }), pod('c', 'cortex'), canary, pod('x', 'web')];
  const { names, watch, watchers } = setUp(t, pods);
  t.strictSame(await names(), ['a', 'b', 'c']);
  t.strictSame([watch.synced(), watchers.size], [true, 7]);
});

t.test('a written selector is the only watch', async (t) => {
  const { names, world } = setUp(t, [tempoPod({ name: 'a' }), alertmanagerPod({ name: 'b' })], ['alertmanager']);
  t.strictSame([await names(), world.lists], [['b'], ['alertmanager']]);
});

t.test(
  'the siblings of other apps are listed before the gateway acts, and stay known when an app is added',
  async (t) => {
    const pods = [pod('a', 'shop', MEMBER), pod('b', 'shop'), pod('d', 'cart'), pod('f', undefined)];
    const { names, watch, watchers, world, add, answer } = setUp(t, pods, undefined, 'shop');
    t.strictSame([await names(), watch.synced()], [['a'], false]);
    answer();
    t.strictSame([await names(), watch.synced()], [['a', 'b'], true]);

    add(pod('c', 'cart', MEMBER));
    await names();
    add(pod('e', undefined, MEMBER));
    t.strictSame([await names(), watch.synced()], [['a', 'b', 'c', 'e'], true]);
    world.slow = 'nothing';
    answer();
    t.strictSame([await names(), watchers.size], [['a', 'b', 'c', 'd', 'e', 'f'], 9]);

    const lists = world.lists.length;
    add(pod('g', 'shop', MEMBER));
    await names();
    t.equal(world.lists.length, lists, 'a further pod of an app causes no list');
  },
);

t.test('many new apps push none out that is watched', async (t) => {
  const { names, world, add } = setUp(t, [pod('a', 'shop', MEMBER), pod('sibling', 'shop')]);
  await names();
  for (let i = 0; i < SIBLING_VALUES_MAX + 10; i++) add(pod(`p${i}`, `app${i}`, MEMBER));
  t.equal((await names()).includes('sibling'), true);
  t.equal(
    /\((.*)\)/.exec(world.lists.at(-1) ?? '')?.[1]?.split(',').length,
    SIBLING_VALUES_MAX * namesWithCopies('app').length,
  );
});

t.test('a failing list of siblings is reported once, and so is its recovery', async (t) => {
  const { clock, names, world, watch, watchers, add } = setUp(t, [pod('b', 'shop')]);
  await names();
  world.broken = 'shop';
  world.changes = 0;
  add(pod('a', 'shop', MEMBER));
  t.strictSame([await names(), world.changes > 0], [['a'], true]);
  await clock.pass(5_000);
  matches(t, [world.problems, watch.problem()], [[/the list failed/], /the list failed/]);
  world.broken = 'nothing';
  await clock.pass(60_000);
  t.strictSame([await names(), world.problems.slice(1)], [['a', 'b'], [undefined]]);
  add(pod('c', 'cart', MEMBER));
  watch.stop();
  await names();
  t.equal(watchers.size, 0, 'a stopped watch leaves no request open');
});

t.test('a pod without a release has no siblings to watch', async (t) => {
  const { names, watchers } = setUp(t, [pod('a', 'shop', { ...MEMBER, 'app.kubernetes.io/instance': '' })]);
  t.strictSame([await names(), watchers.size], [['a'], 7]);
});

t.test('a watch covers the pods that it would deliver', async (t) => {
  const sibling = pod('querier', 'cortex');
  const { watch, names } = setUp(t, [pod('ingester', 'cortex', MEMBER)]);
  await names();
  const candidates = [tempoPod(), alertmanagerPod(), sibling, pod('web', 'nginx')].map(podOf);
  t.strictSame(candidates.map(watch.covers), [true, true, true, false]);

  const options = { api: new MockApi(), clock: createFakeClock(), onChange() {}, onProblem() {} };
  const narrow = createMemberWatch({ selector: ['app.kubernetes.io/name=tempo'], namespaces: ['default'] }, options);
  const others = [tempoPod(), tempoPod({ namespace: 'other' }), alertmanagerPod()].map(podOf);
  t.strictSame(others.map(narrow.covers), [true, false, false]);
});

t.test("a rollout controller's copies are watched, and so are the originals of copies", async (t) => {
  const members = [pod('a', 'shop', MEMBER), pod('b', 'cart-primary', MEMBER)];
  const others = ['shop-primary', 'cart', 'cortex-primary', 'loki-canary', 'shop-cache'].map((name) => pod(name, name));
  const { names } = setUp(t, [...members, ...others]);
  t.strictSame([...(await names())].sort(), ['a', 'b', 'cart', 'cortex-primary', 'shop-primary']);
});
