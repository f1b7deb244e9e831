import t from 'tap';
import {
  CONFLICT_CHECK_INTERVAL_MS,
  maintainRules,
  POLL_INTERVAL_MS,
  SELF_TEST_INTERVAL_MS,
} from '../../../src/modes/run/host-rules.ts';
import { StartError } from '../../../src/proxy/contract.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';

function keep() {
  const clock = createFakeClock();
  const host = {
    hasTable: true,
    hasRoute: true,
    hasChanged: false,
    isAllowed: true,
    installs: 0,
    clash: undefined as string | undefined,
  };
  const logged: string[] = [];
  const say = (_fields: object, message: string) => void logged.push(message);
  maintainRules({
    clock,
    log: { warn: say, error: say },
    path: {
      hasHold: () => host.hasTable,
      notReady: async () => ({ path: host.hasTable && host.hasRoute ? [] : ['missing'], app: ['no app'] }),
    },
    hasRoutingChanged() {
      const { hasChanged } = host;
      host.hasChanged = false;
      return hasChanged;
    },
    findConflict: async () => host.clash,
    async install() {
      host.installs++;
      if (!host.isAllowed) throw new StartError('no_net_admin', 'refused');
      const changes = host.hasTable && host.hasRoute ? [] : ['installed table'];
      Object.assign(host, { hasTable: true, hasRoute: true });
      return { done: ['kept table'], changes, clash: host.clash };
    },
  });
  return { clock, host, logged };
}

t.test('rules are restored at the next look after a flush, and at the next test after other damage', async (t) => {
  const { clock, host, logged } = keep();
  await clock.pass(10 * SELF_TEST_INTERVAL_MS);
  t.equal(host.installs, 0, 'no tool runs while all is well');
  host.hasTable = false;
  await clock.pass(POLL_INTERVAL_MS);
  t.equal(host.hasTable, true);
  host.hasRoute = false;
  await clock.pass(SELF_TEST_INTERVAL_MS + POLL_INTERVAL_MS);
  t.equal(host.hasRoute, true);
  host.hasChanged = true;
  await clock.pass(POLL_INTERVAL_MS);
  t.equal(host.installs, 3);
  matches(
    t,
    logged,
    [/changed the nftables or routing rules/, /changed the nftables or routing rules/],
    'a harmless routing rule is not logged',
  );
});

t.test('a repair that fails is logged once, and tried again', async (t) => {
  const { clock, host, logged } = keep();
  await clock.pass(POLL_INTERVAL_MS);
  Object.assign(host, { hasTable: false, isAllowed: false });
  await clock.pass(10 * SELF_TEST_INTERVAL_MS);
  t.ok(host.installs > 1 && host.installs <= 11, `${host.installs} tries`);
  matches(t, logged, [/lacks CAP_NET_ADMIN/]);
  host.isAllowed = true;
  await clock.pass(2 * SELF_TEST_INTERVAL_MS);
  t.equal(host.hasTable, true);
});

t.test('a clash that breaks no self-test is logged within a minute, and once', async (t) => {
  const { clock, host, logged } = keep();
  await clock.pass(2 * CONFLICT_CHECK_INTERVAL_MS);
  t.equal(host.installs, 0);
  host.clash = 'the uplink is a bridge';
  await clock.pass(CONFLICT_CHECK_INTERVAL_MS + POLL_INTERVAL_MS);
  t.strictSame(logged, ["the fence's rules conflict with another program's: the uplink is a bridge"]);
  await clock.pass(2 * CONFLICT_CHECK_INTERVAL_MS);
  t.equal(logged.length, 1);
});

t.test('a failed repair is not retried before the next test', async (t) => {
  const { clock, host } = keep();
  host.isAllowed = false;
  for (let passedMs = 0; passedMs < 2 * SELF_TEST_INTERVAL_MS; passedMs += POLL_INTERVAL_MS) {
    host.hasChanged = true;
    await clock.pass(POLL_INTERVAL_MS);
  }
  t.equal(host.installs, 2);
});
