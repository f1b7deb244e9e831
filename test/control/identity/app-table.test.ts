import t from 'tap';
import { askFirstTable } from '../../../src/control/identity/app-table.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { NO_IDENTITY_RULES } from '../../../src/core/policy/admission.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

const row = (i: number) => ({
  ...{ Name: `m-${i}`, Addr: Uint8Array.of(10, 0, 0, i), Port: 7946, Meta: new Uint8Array(0) },
  ...{ Incarnation: 1, State: 0, Vsn: Uint8Array.of(1, 5, 2, 0, 0, 0) },
});

function scene(rowsMax = 2) {
  const clock = createFakeClock();
  const gossip = createGossipView({ startedMs: 0, identity: NO_IDENTITY_RULES, graceMs: 0, proven: () => false });
  const app = { hasGossiped: false, asked: 0 };
  const stop = askFirstTable({
    ...{ clock, gossip, rowsMax },
    contact: () => (app.hasGossiped ? { address: '10.0.0.1', transport: 'native' } : undefined),
    async toApp() {
      app.asked++;
      return { outcome: 'table', rows: [row(1), row(2)] };
    },
  });
  return { clock, gossip, app, stop, names: () => gossip.members(clock.now()).map(({ name }) => name) };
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
  stopped.stop();
  for (const { clock, app } of [read, stopped]) {
    app.hasGossiped = true;
    await clock.pass(5_000);
    t.equal(app.asked, 0);
  }
});
