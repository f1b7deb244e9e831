import t from 'tap';
import { FenceApp } from '../../../src/control/fence/app.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { NO_IDENTITY_RULES } from '../../../src/core/policy/admission.ts';
import { COUNTER_BYTES, createCounters } from '../../../src/core/policy/counters.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { configOf } from './config-kit.ts';
import { fenceState } from './state-kit.ts';

const row = (i: number) => ({
  ...{ Name: `m-${i}`, Addr: Uint8Array.of(10, 0, 0, i), Port: 7946, Meta: new Uint8Array(0) },
  ...{ Incarnation: 1, State: 0, Vsn: Uint8Array.of(1, 5, 2, 0, 0, 0) },
});

function scene(pushPullNodes = 2, kind = 'transparent', foundRunning = true) {
  const clock = createFakeClock();
  const gossip = createGossipView({ startedMs: 0, identity: NO_IDENTITY_RULES, graceMs: 0, proven: () => false });
  const app = { hasGossiped: false, asked: 0 };
  const counterBuffer = new ArrayBuffer(COUNTER_BYTES);
  const fence = {
    settings: { current: { mode: { kind } } },
    env: { clock, foundRunning },
    labels: { current: configOf().labelModes },
    counterBuffers: () => [counterBuffer],
    context: { ...fenceState().fence.context, payload: { keyring: () => ({}) } },
    tls: { streams: { transport: 'native', limits: { pushPullNodes } } },
    inspection: {
      gossip: Object.assign(gossip, {
        appLabel: () => (app.hasGossiped ? { labelState: 'none' } : undefined),
        appDestination: () => '10.0.0.2',
      }),
    },
  };
  const fenceApp = new FenceApp(fence as never);
  fenceApp.pushRows = async () => {
    app.asked++;
    return { outcome: 'table', rows: [row(1), row(2)] };
  };
  fenceApp.start(() => {});
  return {
    clock,
    gossip,
    app,
    fenceApp,
    counters: createCounters(counterBuffer),
    names: () => gossip.members(clock.now()).map(({ name }) => name),
  };
}

t.test('the app is asked once, after it has gossiped', async (t) => {
  const { clock, gossip, app, names } = scene();
  await clock.pass(5_000);
  t.equal(app.asked, 0);
  app.hasGossiped = true;
  await clock.pass(5_000);
  t.strictSame([app.asked, names(), gossip.tableMs() > 0], [1, ['m-1', 'm-2'], true]);
});

t.test("a table beyond the shield's limit makes no step safe", async (t) => {
  const { clock, gossip, app } = scene(1);
  app.hasGossiped = true;
  await clock.pass(5_000);
  t.strictSame([app.asked, gossip.tableMs()], [1, 0]);
});

t.test('it is not asked once a table was read, or the fence has stopped', async (t) => {
  const [read, stopped] = [scene(), scene()];
  read.gossip.appTable({ address: '10.0.0.1', transport: 'native', atMs: 1 }, [row(1)]);
  stopped.fenceApp.stop();
  for (const { clock, app } of [read, stopped]) {
    app.hasGossiped = true;
    await clock.pass(5_000);
    t.equal(app.asked, 0);
  }
});

t.test('two who refresh the view share one question, and who wants the table gets a fresh one', async (t) => {
  const { app, fenceApp, names } = scene();
  const table = () => fenceApp.table({ address: '10.0.0.1', transport: 'native' });
  app.hasGossiped = true;
  await table();
  t.strictSame([app.asked, names()], [1, []]);
  await Promise.all([fenceApp.refreshView(), fenceApp.refreshView(), table()]);
  t.strictSame([app.asked, names()], [3, ['m-1', 'm-2']]);
  t.strictSame([await fenceApp.refreshView(), app.asked], [true, 4]);
});

t.test("a listen fence's view is never fed", async (t) => {
  const { app, fenceApp, names } = scene(2, 'listen');
  app.hasGossiped = true;
  t.strictSame([await fenceApp.refreshView(), names()], [false, []]);
});

t.test('a member whose end no frame told of does not go on looking like a foreigner', async (t) => {
  const { clock, gossip, app, fenceApp } = scene();
  app.hasGossiped = true;
  gossip.appTable({ address: '10.0.0.1', transport: 'native', atMs: clock.now() }, [1, 2, 3].map(row));
  const later = async () => {
    await clock.pass(31_000);
    fenceApp.recheck();
    await clock.pass(1);
    return [app.asked, gossip.stateOf('m-3')];
  };
  t.strictSame(await later(), [0, 'alive']);
  gossip.setIdentity({ ...NO_IDENTITY_RULES, dns: ['10.0.0.1', '10.0.0.2'] });
  t.strictSame(await later(), [1, 'dead']);
  t.strictSame(await later(), [1, 'dead']);
});

t.test("a frame gets the table before any gossip is decoded, unless it is a new app's first join", async (t) => {
  const { app, fenceApp, counters, names } = scene(2, 'transparent', false);
  const countFrame = (direction: 'inbound' | 'outbound') =>
    counters.limited({ direction, transport: 'native', kind: 'stream' }, 'none', 'streams_limit');
  const table = { outcome: 'table', rows: [row(1), row(2)] };
  countFrame('inbound');
  t.strictSame([await fenceApp.tableForFrame('10.0.0.2'), app.asked], [undefined, 0]);
  t.strictSame(await fenceApp.tableForFrame('10.0.0.2', 'native'), table, 'the fence has restarted');
  t.strictSame(await scene().fenceApp.tableForFrame('10.0.0.2'), table, 'the app was running before the fence');
  countFrame('outbound');
  t.strictSame(await fenceApp.tableForFrame('10.0.0.2'), table);
  t.strictSame(names(), [], "the fence's own list is unchanged");
});

t.test('a fence stops waiting for the first table after a while', async (t) => {
  const { clock, app } = scene();
  await clock.pass(60_000);
  app.hasGossiped = true;
  await clock.pass(5_000);
  t.equal(app.asked, 0);
});

t.test('the first table of an app that may be new counts only if it lists another member', async (t) => {
  for (const [foundRunning, rows, counts] of [
    [false, [1, 2], true],
    [false, [1], false],
    [true, [1], true],
  ] as const) {
    const { clock, gossip, app, fenceApp } = scene(2, 'transparent', foundRunning);
    fenceApp.pushRows = async () => ({ outcome: 'table', rows: rows.map(row) });
    app.hasGossiped = true;
    await clock.pass(5_000);
    t.equal(gossip.tableMs() > 0, counts, `found running: ${foundRunning}, ${rows.length} rows`);
  }
});

t.test('a failed request leaves the view as it is', async (t) => {
  const { app, fenceApp, names } = scene();
  app.hasGossiped = true;
  fenceApp.pushRows = async () => ({ outcome: 'failed' });
  t.strictSame([await fenceApp.refreshView(), names()], [false, []]);
});
