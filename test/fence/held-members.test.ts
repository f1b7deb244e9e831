import t from 'tap';
import { keepHoldCurrent } from '../../src/fence/held-members.ts';
import { TABLE_EVERY_MS } from '../../src/fence/kernel-path.ts';

t.test(
  'while gossip cannot pass the fence, the kernel loses no member, and the app is asked for new ones',
  async (t) => {
    const world = { nowMs: 1, isBlocked: false, members: ['a', 'b'], reads: 0 };
    const told: string[] = [];
    const fence = {
      config: { mode: { kind: 'transparent' } },
      path: { isBlocked: () => world.isBlocked },
      context: { now: () => world.nowMs },
      setRules: ({ addresses }: { addresses: { members: string[] } }) => told.push(addresses.members.join(' ')),
    };
    const evidence = { knownAddresses: () => ({ members: world.members, foreigners: [] }) };
    const look = keepHoldCurrent(fence as never, evidence, async () => ++world.reads > 0);
    const after = (change: Partial<typeof world>) => {
      Object.assign(world, change);
      look();
      return [told.splice(0), world.reads];
    };
    t.strictSame(after({}), [['a b'], 0]);
    t.strictSame(after({ isBlocked: true }), [[], 1]);
    t.strictSame(after({ members: [] }), [[], 1], 'the fence has forgotten the silent members');
    t.strictSame(after({ members: ['c'], nowMs: 1 + TABLE_EVERY_MS }), [['a b c'], 2]);
    t.strictSame(after({ isBlocked: false }), [['c'], 2]);
  },
);
