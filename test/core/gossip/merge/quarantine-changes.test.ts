/** Quarantine's rules follow the foreign members, and leave alone what is not theirs or cannot be read. */
import t from 'tap';
import { WARM_UP_MS } from '../../../../src/core/gossip/merge/alarms.ts';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../../src/core/gossip/merge/quarantine.ts';
import { quarantinePushPull } from '../../../../src/core/gossip/merge/quarantine-messages.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { RING_CODEC } from '../../../../src/core/protocol/dskit-ring.ts';
import { MESSAGE_TYPE } from '../../../../src/core/protocol/message-type.ts';
import { encodePushPull } from '../../../../src/core/protocol/messages.ts';
import { finish } from '../../../../src/core/protocol/work.ts';
import { encodeKvRun } from '../../protocol/wire-kit.ts';
import { alive, foreignFrame, frame, row, START_MS } from '../frames.ts';
import { ringDesc } from '../ring-desc-fixture.ts';
import { otherPods, podAt } from './pods.ts';

const THEIRS = { name: 'loki-0', address: '10.0.0.9', port: 7946 };
const LATER_MS = START_MS + 5 * WARM_UP_MS;

function setUp(byGossip: boolean) {
  const scope = { byGossip, pods: otherPods() };
  const view = createGossipView({
    startedMs: START_MS,
    identity: { cidrs: [], names: [] },
    graceMs: 0,
    proven: () => false,
    quarantineScope: () => scope,
  });
  const foreignAt = (ms: number) => view.quarantineRules(LATER_MS + ms).foreign.map(({ name }) => name);
  return { scope, view, foreignAt };
}

t.test('the rules change if one foreign member replaces another', async (t) => {
  const { view, foreignAt } = setUp(true);
  view.message(frame(), alive('a', '10.0.0.1'));
  view.message(frame(), alive('b', '10.0.0.2'));
  view.foreignMembers.guarded('a', '10.0.0.1', Buffer.from('blue'), LATER_MS);
  t.strictSame(foreignAt(0), ['a']);
  view.foreignMembers.guarded('a', '10.0.0.1', undefined, LATER_MS);
  view.foreignMembers.guarded('b', '10.0.0.2', Buffer.from('blue'), LATER_MS);
  t.strictSame(foreignAt(200), ['b']);
});

t.test("without `quarantine: true`, only other rings' pods count, and their changes apply at once", async (t) => {
  const { scope, view, foreignAt } = setUp(false);
  view.message(foreignFrame(), alive('a'));
  t.strictSame(foreignAt(0), []);
  const pods = otherPods();
  scope.pods = { ...pods, scope: pods.scope && { ...pods.scope, isObserving: true } };
  t.equal(view.quarantineRules(LATER_MS).pods?.isObserving, true);
});

t.test("only a row that has left counts as our own declaration about another ring's pod", async (t) => {
  const set = createQuarantine(NO_QUARANTINE_RULES, otherPods(podAt(THEIRS.name, [THEIRS.address])));
  t.strictSame(
    (['left', 'dead'] as const).map((state) => set.isDeclaredLeftRow(row(THEIRS.name, state, THEIRS.address))),
    [true, false],
  );
});

t.test('a message that is no member list, or whose state is cut short, is left as it is', async (t) => {
  const set = createQuarantine({ ...NO_QUARANTINE_RULES, foreign: [THEIRS] });
  const isUntouched = (message: Uint8Array) =>
    finish(quarantinePushPull(message, set, frame({ kind: 'stream', transport: 'dskit' }))).message === message;
  const table = encodePushPull({
    join: false,
    nodes: [row(THEIRS.name, 'alive', THEIRS.address)],
    userState: new Uint8Array(0),
  });
  t.equal(isUntouched(table), false);
  t.equal(isUntouched(Uint8Array.of(MESSAGE_TYPE.user, ...table.subarray(1))), true);
  const value = ringDesc([{ id: THEIRS.name, address: `${THEIRS.address}:9095`, zone: '', timestamp: 1 }]);
  const userState = Buffer.from(
    encodeKvRun([{ key: 'ring', codec: RING_CODEC, deleted: false, updateTimeMs: 0, value }]),
  );
  userState.writeUInt32BE(userState.length);
  t.equal(isUntouched(encodePushPull({ join: false, nodes: [], userState })), true);
});
