import t from 'tap';
import { createAppMembers, RETRY_AFTER_MS, TABLE_WAIT_MS } from '../../../src/control/identity/app-members.ts';
import { NODE_STATE, type PushPullNode } from '../../../src/core/protocol/messages.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

const WINDOW_MS = 600_000;

function row(host: number, State: number): PushPullNode {
  const none = new Uint8Array(0);
  return {
    Name: `m-${host}`,
    Addr: Uint8Array.of(10, 0, 0, host),
    Port: 7946,
    Meta: none,
    Incarnation: 1,
    State,
    Vsn: none,
  };
}

function setUp() {
  const clock = createFakeClock();
  const app = {
    rows: [row(1, NODE_STATE.alive), row(2, NODE_STATE.dead)] as PushPullNode[] | undefined,
    delayMs: 0,
    fails: false,
    reads: 0,
  };
  const members = createAppMembers({
    clock,
    windowMs: WINDOW_MS,
    async readTable() {
      app.reads++;
      if (app.delayMs > 0) await new Promise<void>((resolve) => clock.after(app.delayMs, resolve));
      if (app.fails) return { outcome: 'failed' };
      return app.rows && { outcome: 'table', rows: app.rows };
    },
  });
  const namesAt = async (address: string) => {
    await members.lookUp(address);
    return members.at(address).map(({ name }) => name);
  };
  return { clock, app, members, namesAt };
}

t.test('one table serves the lookups of all its members, alive or dead', async (t) => {
  const { app, namesAt } = setUp();
  t.strictSame(await Promise.all([namesAt('10.0.0.1'), namesAt('10.0.0.1')]), [['m-1'], ['m-1']]);
  t.strictSame(await namesAt('10.0.0.2'), ['m-2']);
  t.equal(app.reads, 1);
});

t.test('a member that joined after the last table is found', async (t) => {
  const { app, namesAt } = setUp();
  await namesAt('10.0.0.1');
  app.rows?.push(row(3, NODE_STATE.alive));
  t.strictSame(await namesAt('10.0.0.3'), ['m-3']);
});

t.test('addresses without a member cause one request each, until the results expire', async (t) => {
  const { clock, app, namesAt } = setUp();
  for (const address of ['192.0.2.1', '192.0.2.2', '192.0.2.1', '192.0.2.2']) t.strictSame(await namesAt(address), []);
  t.equal(app.reads, 2);
  await clock.pass(RETRY_AFTER_MS);
  await namesAt('192.0.2.1');
  t.equal(app.reads, 3);
});

t.test('a dead member is remembered after the app has forgotten it', async (t) => {
  const { clock, app, members, namesAt } = setUp();
  await namesAt('10.0.0.2');
  app.rows = [];
  await clock.pass(WINDOW_MS - 1);
  await namesAt('192.0.2.1');
  t.equal(members.at('10.0.0.2')[0]?.name, 'm-2');
  await clock.pass(1);
  t.strictSame(members.at('10.0.0.2'), []);
});

t.test('a failed request is repeated only after a pause', async (t) => {
  const { clock, app, namesAt } = setUp();
  app.fails = true;
  t.strictSame([await namesAt('10.0.0.1'), await namesAt('10.0.0.2'), app.reads], [[], [], 1]);
  app.fails = false;
  await clock.pass(RETRY_AFTER_MS);
  t.strictSame(await namesAt('10.0.0.1'), ['m-1']);
});

t.test('a request that cannot be sent yet is not taken for an empty table', async (t) => {
  const { app, namesAt } = setUp();
  const { rows } = app;
  app.rows = undefined;
  t.strictSame(await namesAt('10.0.0.1'), []);
  app.rows = rows;
  t.strictSame(await namesAt('10.0.0.1'), ['m-1']);
});

t.test('a slow app does not hold up the frame, and its table serves later lookups', async (t) => {
  const { clock, app, namesAt } = setUp();
  app.delayMs = 4 * TABLE_WAIT_MS;
  const first = namesAt('10.0.0.1');
  await clock.pass(TABLE_WAIT_MS);
  t.strictSame(await first, []);
  t.strictSame(await namesAt('10.0.0.1'), [], 'a second frame does not wait again');
  await clock.pass(app.delayMs);
  t.strictSame([await namesAt('10.0.0.1'), app.reads], [['m-1'], 1]);
});
