import t from 'tap';
import { CERTAIN_AFTER_MS, createForeignRemoval } from '../../../../src/control/identity/repair/foreign-removal.ts';
import type { Contact } from '../../../../src/core/gossip/open-joins.ts';
import type { PushPullNode } from '../../../../src/core/protocol/messages.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { row } from '../../../core/gossip/frames.ts';

const SIGHTING: Contact = { address: '10.0.0.3', transport: 'dskit', atMs: 1 };

function setUp() {
  const clock = createFakeClock();
  const world = {
    sighting: undefined as Contact | undefined,
    table: [row('tempo-0'), row('loki-0', 'suspect', '10.0.0.3', { Incarnation: 7 }), row('loki-1', 'dead')],
    foreign: /^loki/,
    sent: [] as (readonly PushPullNode[])[],
    found: [] as number[],
    buried: [] as string[],
  };
  const removal = createForeignRemoval({
    clock,
    sighting: () => world.sighting,
    isOtherPod: ({ name }) => world.foreign.test(name),
    async toApp(_, rows) {
      world.sent.push(rows);
      const before = world.table;
      world.table = before.map((one) => rows.find(({ Name }) => Name === one.Name) ?? one);
      return { outcome: 'table', rows: before };
    },
    onFound: (members) => world.found.push(members.length),
    onRemoved: (members) => world.buried.push(...members.map(({ name }) => name)),
  });
  removal.start();
  return { clock, world, removal };
}

t.test(
  'a foreigner that stays in the table leaves under its own incarnation, and the app is then left alone',
  async (t) => {
    const { clock, world, removal } = setUp();
    await clock.pass(60_000);
    t.strictSame(world.sent, [], 'nothing without a sighting');
    world.sighting = SIGHTING;
    await clock.pass(CERTAIN_AFTER_MS);
    t.strictSame(world.sent, [[]]);
    await clock.pass(600_000);
    t.strictSame(world.sent, [[], [], [row('loki-0', 'left', '10.0.0.3', { Incarnation: 7 })], []]);
    t.strictSame(world.found, [1, 1, 0]);
    t.strictSame(world.buried, ['loki-0']);
    removal.stop();
    t.equal(clock.planned(), 0);
  },
);

t.test('a member that only looked foreign for a moment stays', async (t) => {
  const { clock, world } = setUp();
  world.sighting = SIGHTING;
  await clock.pass(5_000);
  world.foreign = /^mimir/;
  await clock.pass(600_000);
  t.strictSame(world.sent, [[], []]);
});
