import t from 'tap';
import { NO_OTHER_PODS, otherPodsOf } from '../../../../src/core/gossip/merge/other-pods.ts';
import { createQuarantine } from '../../../../src/core/gossip/merge/quarantine.ts';
import { CONFIRM_WITHIN_MS, FORGET_AFTER_MS } from '../../../../src/core/gossip/merge/unconfirmed-pods.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { NO_IDENTITY_RULES } from '../../../../src/core/policy/admission.ts';
import { RING_CODEC } from '../../../../src/core/protocol/dskit-ring.ts';
import { finish } from '../../../../src/core/protocol/work.ts';
import { addressBytes, alive, appFrame, frame, recordPair, row, START_MS } from '../frames.ts';
import { ringDesc } from '../ring-desc-fixture.ts';
import { directoryOf, LISTED_MS, otherPods, podAt, SCOPE } from './pods.ts';

const [LISTED, NEW] = ['10.0.0.9', '10.0.0.7'];
const LATE_MS = START_MS + CONFIRM_WITHIN_MS;
const lokiAt = (...addresses: string[]) => otherPods(podAt('loki-0', addresses));
const LOKI = lokiAt(LISTED);
const instanceAt = (address: string) => ({
  ...{ key: 'ring', codec: RING_CODEC, deleted: false, updateTimeMs: 0 },
  value: ringDesc([{ id: 'loki-0', address: `${address}:9095`, zone: '', timestamp: 1 }]),
});

function setUp({ pods = LOKI, hasTable = true, foundRunning = true } = {}) {
  const scope = { byGossip: false, pods };
  const view = createGossipView({
    ...{ startedMs: 0, identity: NO_IDENTITY_RULES, graceMs: 0, proven: () => false },
    foundRunning,
    quarantining: () => true,
    quarantineScope: () => scope,
  });
  const readTable = () => view.tableRead(appFrame({ kind: 'stream' }), { header: { join: false }, names: [] });
  if (hasTable) readTable();
  /** Whether the member of loki-0 at the new address is stripped, and whether its instance is. */
  const strips = (nowMs: number, address = NEW) => {
    const set = createQuarantine(structuredClone(view.quarantineRules(nowMs)), scope.pods);
    const member = set.foreignAlive('loki-0-a03d5676', addressBytes(address), 7946);
    return [member, set.instances.hasId('loki-0') && set.instances.has('loki-0', `${address}:9095`)];
  };
  return { scope, view, readTable, strips };
}

const [STRIPPED, PASSES] = [
  [true, true],
  [false, false],
];

t.test("another ring's pod is stripped before the API server lists its new address", async (t) => {
  const { scope, view, strips } = setUp();
  t.strictSame(strips(START_MS), STRIPPED, 'before gossip has named it');
  view.node(frame({ kind: 'stream' }), row('loki-0-a03d5676', 'alive', NEW));
  view.message(frame(), alive('tempo-0', NEW));
  t.strictSame([view.stateOf('loki-0-a03d5676'), view.stateOf('tempo-0')], [undefined, 'alive']);
  t.equal(view.isOtherPod({ name: 'loki-0', address: NEW, port: 7946 }, START_MS), false, 'it is not declared left');
  scope.pods = lokiAt(NEW, LISTED);
  t.strictSame(strips(LATE_MS), STRIPPED);
  t.strictSame(strips(LATE_MS, '10.0.0.8'), STRIPPED, 'and again after its next start');
});

t.test('a member of that name passes if the API server does not confirm its address', async (t) => {
  const { view, strips } = setUp();
  view.message(frame(), alive('loki-0-a03d5676', NEW));
  view.message(frame({ atMs: LATE_MS - 1 }), alive('loki-0-a03d5676', NEW));
  t.strictSame(strips(LATE_MS - 1), STRIPPED);
  t.strictSame(strips(LATE_MS), PASSES, 'repeating it does not prolong the wait');
  t.strictSame(strips(LATE_MS, '10.0.0.8'), PASSES, 'it does not wait again at its next address');
  t.strictSame(strips(LATE_MS, LISTED), STRIPPED, "the other ring's pod stays out");
  t.strictSame(strips(LATE_MS + FORGET_AFTER_MS), STRIPPED, 'until gossip no longer names it');
});

t.test('so does an instance', async (t) => {
  const { view, strips } = setUp();
  recordPair(view, frame(), instanceAt(NEW));
  t.strictSame([strips(LATE_MS - 1), strips(LATE_MS)], [STRIPPED, PASSES]);
});

t.test('gossip about the listed address starts no wait', async (t) => {
  const { view, strips } = setUp();
  view.message(appFrame(), alive('loki-0', LISTED));
  t.strictSame(strips(LATE_MS), STRIPPED);
});

t.test('a pod passes at an address that admission rules name or that shows our label', async (t) => {
  const { scope, view, strips } = setUp();
  view.message(frame(), alive('loki-0', NEW));
  scope.pods = otherPodsOf(directoryOf(podAt('loki-0', [NEW])), SCOPE, () => LISTED_MS + 1);
  t.strictSame(strips(START_MS), PASSES);
});

t.test('what the app has already is never stripped by its name', async (t) => {
  const earlier = [setUp({ pods: NO_OTHER_PODS }), setUp({ pods: NO_OTHER_PODS })] as const;
  earlier[0].view.message(frame(), alive('loki-0-a03d5676', NEW));
  finish(earlier[1].view.kv(frame(), instanceAt(NEW)));
  for (const { scope, strips } of earlier) {
    scope.pods = LOKI;
    t.strictSame(strips(START_MS), PASSES, "when the other ring's pod appears");
  }
  const directory = directoryOf();
  const watching = setUp({ pods: otherPodsOf(directory, SCOPE, () => 0) });
  watching.view.message(frame(), alive('loki-0-a03d5676', NEW));
  directory.apply({ changed: [podAt('loki-0', [LISTED])], forgotten: [] });
  t.strictSame(watching.strips(START_MS), PASSES, 'when it appears in the same directory');
  const written = setUp();
  written.view.node(appFrame({ kind: 'stream' }), row('loki-0-a03d5676', 'alive', NEW));
  t.strictSame(written.strips(START_MS), PASSES, 'when the app writes it');
  written.view.message(frame(), alive('loki-0-0a1b2c3d', '10.0.0.8'));
  written.scope.pods = lokiAt('10.0.0.8');
  t.strictSame(written.strips(START_MS), PASSES, "when the other ring's pod moves");
  const started = setUp({ hasTable: false });
  t.strictSame(started.strips(START_MS), PASSES, 'while a new fence has read no table');
  started.readTable();
  t.strictSame(started.strips(START_MS), STRIPPED);
  const newApp = setUp({ hasTable: false, foundRunning: false });
  t.strictSame(newApp.strips(START_MS), STRIPPED, 'a new app has no members, so its first table is stripped too');
});
