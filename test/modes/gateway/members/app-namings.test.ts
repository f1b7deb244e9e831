/** A ring keeps its name and its fences while labels, the selector, other apps and other gateways come and go. */
import t, { type Test } from 'tap';
import { START_WITHIN_MS } from '../../../../src/control/fence/unused-port.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { AppNamings } from '../../../../src/modes/gateway/members/app-namings.ts';
import { wish } from '../../../control/adoption/stages.ts';
import { matches } from '../../../matches.ts';
import { setUp } from '../mock-gateway.ts';
import { makePod, podOf } from '../pods.ts';

const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const PART = { 'app.kubernetes.io/component': 'part' };
const NAMES = ['a', 'b', 'c'];
const addressOf = (name: string) => `10.0.0.${NAMES.indexOf(name) + 1}`;

/** A ready pod of the release `r`. Tempo without a component fits a row of the table. */
function pod(name: string, app: string, more = {}): Pod {
  const labels = { 'app.kubernetes.io/name': app, 'app.kubernetes.io/instance': 'r', ...more };
  return { ...podOf(makePod(name, labels, [], {})), uid: name, addresses: [addressOf(name)], ready: true };
}

/** A running gateway whose fences start at `stage`. `former` is the memory of the gateway before it. */
function start(t: Test, stage: Stage, settings = '', former?: AppNamings) {
  const kept = new AppNamings();
  kept.restore(JSON.parse(JSON.stringify(former?.list() ?? [])));
  const played = setUp(t, settings, kept);
  const { world, spaces, gateway, clock, fences } = played;
  world.stage = stage;
  for (const name of NAMES) {
    spaces.set(name, addressOf(name));
    world.listening.add(`${name} 7946`);
  }
  gateway.start();
  /** The fences after a change, as `POD RING`. */
  const rings = async (pods = world.pods) => {
    await played.after(() => (world.pods = pods));
    await clock.pass(2_000);
    return [...fences].map(({ config }) => `${config.name.replace('default/', '')} ${config.cluster}`).sort();
  };
  const open = async () => {
    world.stage = 'observe';
    for (const { adoption } of fences) await adoption.machine.request(wish('observe', { force: true }));
    return rings();
  };
  return { ...played, rings, open };
}

const KNOWN = [pod('a', 'tempo'), pod('b', 'tempo')];
const OF_TABLE = ['a tempo.r.default', 'b tempo.r.default'];

t.test("a known app keeps its ring when it gets the members' label, pod by pod", async (t) => {
  for (const stage of ['observe', 'enforce'] as const) {
    const { rings, fences, kept } = start(t, stage, 'stage: enforce');
    t.strictSame(await rings(KNOWN), OF_TABLE);
    const before = [...fences];
    const labelled = [pod('a', 'tempo', MEMBER), pod('b', 'tempo', MEMBER)];
    t.strictSame(await rings([labelled[0], KNOWN[1]] as Pod[]), OF_TABLE);
    t.strictSame(await rings(labelled), OF_TABLE);
    t.ok(
      before.every((fence) => fences.has(fence)),
      'no fence is replaced',
    );
    const next = start(t, stage, 'stage: enforce', kept);
    t.strictSame(await next.rings(labelled), OF_TABLE, 'after a restart');
    matches(t, [...next.fences][0], { config: { stage: undefined, goal: 'enforce', birthStage: undefined } });
  }
});

t.test("a gateway on a new node goes by the rings' objects", async (t) => {
  const { rings, kept } = start(t, 'enforce');
  kept.setFromGossipRings([{ id: 'default/r/tempo', naming: 'table', isAdvanced: true }]);
  t.strictSame(await rings([pod('a', 'tempo', MEMBER)]), ['a tempo.r.default']);
});

t.test('a selector that is written later renames no ring, and takes no fence away above observe', async (t) => {
  const first = start(t, 'enforce');
  const pods = [...KNOWN, pod('c', 'tempo', PART)];
  const all = await first.rings(pods);
  t.strictSame(all, [...OF_TABLE, 'c tempo.r.default']);
  const without = start(t, 'enforce', 'selector: other', first.kept);
  t.strictSame(await without.rings(pods), all);
  t.equal(without.world.start?.pod?.wasNotAdvanced, false);
  t.strictSame(await without.open(), []);
  const selector = 'selector: "!app.kubernetes.io/component"';
  const fitting = start(t, 'enforce', selector, first.kept);
  t.strictSame(await fitting.rings(pods), all);
  t.strictSame(await fitting.open(), OF_TABLE);
  const named = start(t, 'enforce', `${selector}, cluster: mine`, first.kept);
  t.strictSame(await named.rings(pods), all);
  t.strictSame(await named.open(), ['a mine', 'b mine'], 'a written name counts from observe on');
});

const CORTEX = [pod('a', 'cortex', MEMBER), pod('b', 'cortex')];

t.test('a later selector keeps the siblings of the members that it fits', async (t) => {
  const first = start(t, 'enforce');
  const all = await first.rings(CORTEX);
  t.strictSame(all, ['a r.default', 'b r.default']);
  t.strictSame(await start(t, 'enforce', 'selector: app.kubernetes.io/part-of', first.kept).rings(CORTEX), all);
  t.strictSame(await start(t, 'enforce', 'selector: other', first.kept).rings(CORTEX), []);
});

t.test('above observe, siblings keep their fences while no member is listed', async (t) => {
  const { rings, open, kept } = start(t, 'enforce');
  await rings(CORTEX);
  t.strictSame(await rings(CORTEX.slice(1)), ['b r.default']);
  t.strictSame(await start(t, 'enforce', '', kept).rings([pod('c', 'cortex')]), ['c r.default'], 'after a restart');
  t.strictSame(await open(), []);
});

t.test('above observe, a pod that is said to be ready keeps its fence although it does not listen yet', async (t) => {
  const { rings, world, clock, open } = start(t, 'enforce');
  world.listening.clear();
  await rings(KNOWN);
  await clock.pass(2 * START_WITHIN_MS);
  t.strictSame(await rings(), OF_TABLE);
  t.strictSame(await open(), []);
});

t.test('a sibling that fits a row has a fence before its app starts, because the webhook lets it wait', async (t) => {
  const { rings, world, clock } = start(t, 'observe');
  world.listening.clear();
  const [member, ready] = [pod('a', 'tempo', { ...MEMBER, ...PART }), pod('b', 'tempo')];
  const { ready: _, ...starting } = ready;
  t.strictSame(await rings([member, starting]), ['a r.default', 'b r.default']);
  await rings([member, ready]);
  await clock.pass(START_WITHIN_MS);
  t.strictSame(await rings(), ['a r.default'], 'it loses the fence if it never listens');
});

t.test('such a sibling keeps its fence if it becomes ready before its app listens', async (t) => {
  const { rings, world, clock, fences } = start(t, 'enforce');
  world.listening.delete('b 7946');
  const [member, ready] = [pod('a', 'tempo', { ...MEMBER, ...PART }), pod('b', 'tempo')];
  const { ready: _, ...starting } = ready;
  await rings([member, starting]);
  const before = [...fences];
  t.strictSame(await rings([member, ready]), ['a r.default', 'b r.default']);
  world.listening.add('b 7946');
  await clock.pass(2 * START_WITHIN_MS);
  t.strictSame(await rings(), ['a r.default', 'b r.default']);
  t.ok(
    before.every((fence) => fences.has(fence)),
    'no fence is replaced',
  );
});

t.test('a known app is left to another installation, unless its ring has advanced here', async (t) => {
  const otherGateways = { ofOtherInstallation: 'other/gateway' };
  const upgraded = start(t, 'observe');
  upgraded.world.otherGateways = otherGateways;
  t.strictSame(await upgraded.rings([...KNOWN, pod('c', 'loki', MEMBER)]), ['c r.default']);
  matches(t, upgraded.states().sort()[0], /^default\/a alone: may already be fenced by the gateway other\/gateway of/);
  const first = start(t, 'enforce');
  await first.rings(KNOWN);
  first.world.otherGateways = otherGateways;
  t.strictSame(await first.rings(), OF_TABLE);
});

const [LOKI, TEMPO] = [pod('a', 'loki', MEMBER), pod('b', 'tempo', { ...MEMBER, ...PART })];

t.test('neither the arrival nor the departure of a second app renames a ring of the release', async (t) => {
  const { rings } = start(t, 'enforce');
  t.strictSame(await rings([LOKI]), ['a r.default']);
  t.strictSame(await rings([LOKI, TEMPO]), ['a r.default', 'b tempo.r.default']);
  t.strictSame(await rings([TEMPO]), ['b tempo.r.default']);
});

t.test('the apps that are recorded in one ring stay there until the leader separates them', async (t) => {
  const { rings, kept } = start(t, 'observe');
  const together = { naming: 'release', isAdvanced: false } as const;
  kept.restore([
    { id: 'default/r/loki', ...together },
    { id: 'default/r/tempo', ...together },
  ]);
  t.strictSame(await rings([LOKI, TEMPO]), ['a r.default', 'b r.default']);
  kept.setFromGossipRings([
    { id: 'default/r/loki', naming: 'app', isAdvanced: false },
    { id: 'default/r/loki', ...together },
  ]);
  t.strictSame(await rings(), ['a loki.r.default', 'b r.default']);
});

t.test('a selector that is removed renames no ring above observe', async (t) => {
  for (const [selector, pods] of [
    ['app.kubernetes.io/part-of=memberlist', [LOKI, TEMPO]],
    ['app.kubernetes.io/name=tempo', KNOWN],
  ] as const) {
    const together = ['a r.default', 'b r.default'];
    const first = start(t, 'enforce', `selector: ${selector}`);
    t.strictSame(await first.rings([...pods]), together);
    t.equal(first.kept.needsDiscoveryWatch(), false, 'no pod outside of the selector is needed');
    t.strictSame(await start(t, 'enforce', '', first.kept).rings([...pods]), together);
    t.strictSame(await start(t, 'enforce', 'selector: other', first.kept).rings([...pods]), []);
  }
});

t.test('a gateway on a new node guards the siblings of a ring that has no member', async (t) => {
  for (const [naming, ring] of [
    ['release', 'r.default'],
    ['app', 'cortex.r.default'],
  ] as const) {
    const { rings, kept } = start(t, 'enforce');
    kept.setFromGossipRings([{ id: 'default/r/cortex', naming, isAdvanced: true }]);
    t.strictSame(await rings(CORTEX.slice(1)), [`b ${ring}`]);
  }
});

t.test("a ring keeps its name when its object no longer counts, as after the Lease's deletion", async (t) => {
  const { rings, kept } = start(t, 'enforce');
  kept.setFromGossipRings([{ id: 'default/r/loki', naming: 'app', isAdvanced: true }]);
  t.strictSame(await rings([LOKI]), ['a loki.r.default']);
  kept.setFromGossipRings([]);
  t.strictSame(await rings(), ['a loki.r.default']);
});

t.test("an app's record combines this node's knowledge with the GossipRing's", async (t) => {
  const merged = (local: object, shared: object) => {
    const namings = new AppNamings();
    const record = { id: 'a', naming: 'app', isAdvanced: false, isBySelector: true } as const;
    namings.restore([{ ...record, ...local }]);
    namings.setFromGossipRings([{ ...record, ...shared }]);
    const { isAdvanced, isBySelector } = namings.get('a') ?? {};
    return [isAdvanced, isBySelector];
  };
  const other = { isAdvanced: true, isBySelector: false };
  t.strictSame(
    [merged({}, {}), merged(other, {}), merged({}, other)],
    [
      [false, true],
      [true, false],
      [true, false],
    ],
  );
});

t.test('an app is recorded once a pod has an address, and is saved only when it changes', async (t) => {
  let saves = 0;
  const namings = new AppNamings(() => saves++);
  const update = (addresses: string[]) => {
    const members = [{ pod: { ...pod('a', 'shop'), addresses }, rings: [] }];
    namings.update(new Map([['shop', members]]), new Map(), { selector: undefined });
    return [namings.list().length, saves];
  };
  t.strictSame(
    [update([]), update(['10.0.0.1']), update([])],
    [
      [0, 0],
      [1, 1],
      [1, 1],
    ],
  );
  matches(t, namings.list(), [{ isBySelector: false }]);
});
