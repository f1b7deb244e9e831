import t from 'tap';
import { createKernelFallbackSync } from '../../../src/control/fence/kernel-fallback-sync.ts';
import { TABLE_EVERY_MS } from '../../../src/control/fence/kernel-path.ts';

const ON_HOST = { kind: 'transparent', host: { user: 'consul' } };

/** Returns a function that changes the fence's world, and gives what the kernel was told then, and how often the app has been asked. */
function start(mode: object, remembered: string[] = []) {
  const world = { nowMs: 1, isBlocked: false, members: [] as string[], reads: 0 };
  const told: string[] = [];
  const fence = {
    settings: { current: { mode } },
    app: { refreshView: async () => ++world.reads > 0 },
    path: { isBlocked: () => world.isBlocked, rulesChanged() {} },
    context: { now: () => world.nowMs },
    rules: { change: ({ addresses }: { addresses: { members: string[] } }) => told.push(addresses.members.join(' ')) },
  };
  const evidence = { knownAddresses: () => ({ members: world.members, foreign: [] }) };
  const before = { addresses: remembered.map((address) => ({ address })) };
  const look = createKernelFallbackSync(fence as never, evidence, before as never);
  return (change: Partial<typeof world>) => {
    Object.assign(world, change);
    look();
    return [told.splice(0), world.reads];
  };
}

t.test('a blocked fence takes no member from the kernel, and asks the app for new ones', async (t) => {
  const after = start(ON_HOST);
  t.strictSame(after({ members: ['a', 'b'] }), [['a b'], 0]);
  t.strictSame(after({ isBlocked: true }), [[], 1]);
  t.strictSame(after({ members: [] }), [[], 1], 'the fence has forgotten the silent members');
  t.strictSame(after({ members: ['c'], nowMs: 1 + TABLE_EVERY_MS }), [['a b c'], 2]);
  t.strictSame(after({ isBlocked: false }), [['c'], 2]);
});

t.test('on a host, the members of the state file stand in until gossip names some', async (t) => {
  const after = start(ON_HOST, ['a', 'b']);
  t.strictSame(after({}), [['a b'], 0]);
  t.strictSame(after({ members: ['b'] }), [['b'], 0]);
  t.strictSame(after({ members: [] }), [[''], 0], 'they do not come back');
  t.strictSame(start({ kind: 'transparent' }, ['a'])({}), [[''], 0], "a pod's old addresses may have new owners");
});
