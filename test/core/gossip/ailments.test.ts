/** What the gossip view makes of pings that are repeated over TCP, and of pings from another address than the advertised one. */
import t from 'tap';
import { LOST_PING_KEPT_MS } from '../../../src/core/gossip/lost-datagrams.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { WRONG_ADDRESS_MS } from '../../../src/core/gossip/wrong-addresses.ts';
import { addressBytes, alive, appFrame, dead, frame, ping, row, START_MS, suspect } from './frames.ts';

function ring() {
  const gossip = createGossipView({
    startedMs: START_MS,
    identity: { cidrs: [], names: [] },
    graceMs: 0,
    proven: () => false,
  });
  let atMs = START_MS;
  const from = (address: string) => ({ atMs, peer: { address, port: 7946 } });
  return {
    gossip,
    /** The app repeats a ping over TCP, and `pauseMs` pass. */
    repeatPing(address: string, change: object = {}, isAnswered = true, pauseMs = 10_000) {
      gossip.message(appFrame({ ...from(address), kind: 'stream', ...change }), ping('other', 'app'));
      if (isAnswered) gossip.frame(appFrame({ ...from(address), kind: 'stream', answer: true }), undefined);
      atMs += pauseMs;
    },
    datagram: (address: string) => gossip.frame(frame(from(address)), undefined),
    lost: (afterMs = 0) => gossip.lostDatagrams.all(atMs + afterMs),
    /** The member `odd` pings three times, 10 s apart. */
    pings(sender: string, advertised: string) {
      for (let i = 0; i < 3; i++, atMs += 10_000)
        gossip.message(frame(from(sender)), { ...ping('app', 'odd'), SourceAddr: addressBytes(advertised) });
    },
    wrong: (afterMs = 0) => gossip.wrongAddresses.all(atMs + afterMs).map((one) => `${one.name} ${one.advertised}`),
  };
}

t.test('a member that answers only over TCP is named, until a datagram of it comes', async (t) => {
  const { gossip, repeatPing, datagram, lost } = ring();
  for (let i = 0; i < 4; i++) {
    t.strictSame(lost(), []);
    repeatPing('10.0.0.1');
    datagram('10.0.0.2');
  }
  t.strictSame(lost(), ['10.0.0.1']);
  t.equal(gossip.heardMs(), START_MS + 40_000);
  datagram('10.0.0.1');
  t.strictSame(lost(), []);
});

t.test(
  'a member is no longer named once the app has stopped retrying its pings, even without a datagram',
  async (t) => {
    const { repeatPing, lost } = ring();
    for (let i = 0; i < 4; i++) repeatPing('10.0.0.1');
    t.strictSame(lost(20_000), ['10.0.0.1'], 'three intervals after the last retry');
    t.strictSame(lost(20_001), []);
  },
);

t.test('the time in which the app did not ping a member does not count', async (t) => {
  const { repeatPing, lost } = ring();
  for (const pauseMs of [1_000, 1_000, 19_000, 1_000, 1_000]) repeatPing('10.0.0.1', {}, true, pauseMs);
  t.strictSame(lost(), []);
});

t.test('an outage of both protocols does not count as time in which only TCP worked', async (t) => {
  const { repeatPing, lost } = ring();
  repeatPing('10.0.0.1');
  for (let i = 0; i < 4; i++) repeatPing('10.0.0.1', {}, false);
  repeatPing('10.0.0.1');
  t.strictSame(lost(), [], 'TCP has only just recovered');
  for (let i = 0; i < 2; i++) repeatPing('10.0.0.1');
  t.strictSame(lost(), ['10.0.0.1'], 'UDP has not recovered');
});

t.test('where no datagram comes at all, one repeated ping for each member is enough', async (t) => {
  const { repeatPing, lost } = ring();
  for (const host of [1, 2, 3, 4]) repeatPing(`10.0.0.${host}`, {}, host !== 2);
  t.strictSame(lost().toSorted(), ['10.0.0.1', '10.0.0.3', '10.0.0.4']);
  t.strictSame(lost(LOST_PING_KEPT_MS), []);
});

t.test('a member that is down, a lossy link and dskit are no blocked UDP', async (t) => {
  const { repeatPing, datagram, lost } = ring();
  for (let i = 0; i < 9; i++) {
    repeatPing('10.0.0.1', {}, false);
    repeatPing('10.0.0.2');
    if (i % 3 === 2) datagram('10.0.0.2');
    repeatPing('10.0.0.3', { transport: 'dskit' });
    datagram('10.0.0.9');
    t.strictSame(lost(), []);
  }
});

t.test('a member that was unreachable, and is first heard again over TCP, is not reported', async (t) => {
  const { repeatPing, lost } = ring();
  for (let i = 0; i < 5; i++) repeatPing('10.0.0.1', {}, false);
  repeatPing('10.0.0.1');
  t.strictSame(lost(), []);
  repeatPing('10.0.0.1');
  repeatPing('10.0.0.1');
  t.strictSame(lost(), ['10.0.0.1'], 'until it has answered only there for 20 s');
});

t.test('a member that advertises loopback is named, until it advertises its own address', async (t) => {
  const { gossip, pings, wrong } = ring();
  gossip.message(frame(), alive('odd', '127.0.0.1'));
  pings('127.0.0.2', '127.0.0.1');
  t.strictSame(wrong(), [], 'a ring on one host');
  pings('10.0.0.5', '127.0.0.1');
  t.strictSame(wrong(), ['odd 127.0.0.1']);
  pings('10.0.0.5', '10.0.0.5');
  t.strictSame(wrong(), []);
});

t.test('an address behind NAT is wrong only while the app takes its member for failed', async (t) => {
  const { gossip, pings, wrong } = ring();
  gossip.message(frame(), alive('odd', '192.0.2.1'));
  pings('10.0.0.5', '192.0.2.1');
  t.strictSame(wrong(), []);
  gossip.message(appFrame(), suspect('odd'));
  pings('10.0.0.5', '192.0.2.2');
  t.strictSame(wrong(), [], 'another ring may have a member of that name');
  pings('10.0.0.5', '192.0.2.1');
  t.strictSame(wrong(), ['odd 192.0.2.1']);
  t.strictSame(wrong(WRONG_ADDRESS_MS.kept), []);
  pings('10.0.0.5', '192.0.2.1');
  gossip.message(frame(), alive('odd', '192.0.2.1', { Incarnation: 2 }));
  pings('10.0.0.5', '192.0.2.1');
  t.strictSame(wrong(), [], 'it has stayed alive');
});

t.test("a member whose table has only our app's address advertises that address too", async (t) => {
  const DOCKER0 = '172.17.0.1';
  const scene = (isLocal: boolean) => {
    const gossip = createGossipView({
      startedMs: START_MS,
      identity: { cidrs: [], names: [] },
      graceMs: 0,
      proven: () => false,
      isLocal: (address) => address === '10.0.0.1' || (isLocal && address === DOCKER0),
    });
    gossip.message(appFrame(), ping('', 'app'));
    gossip.message(appFrame(), alive('app', DOCKER0));
    const table = (address: string, rows: Record<string, string>, unread: string[] = []) => {
      const source = frame({ kind: 'stream', peer: { address, port: 50_000 } });
      for (const [name, advertised] of Object.entries(rows)) gossip.node(source, row(name, 'alive', advertised));
      gossip.tableRead(source, { header: { join: true }, names: [...Object.keys(rows), ...unread] });
    };
    const wrong = (afterMs = 0) =>
      gossip.wrongAddresses.all(START_MS + afterMs).map(({ name, sendsFrom }) => `${name} from ${sendsFrom}`);
    return { gossip, table, wrong };
  };
  for (const isLocal of [true, false]) {
    const { gossip, table, wrong } = scene(isLocal);
    table('10.0.0.9', { 'former-app': DOCKER0, healthy: '10.0.0.9' });
    table('10.0.0.1', { 'former-app': DOCKER0 });
    table('10.0.0.8', { app: DOCKER0 });
    table('10.0.0.7', { 'former-app': DOCKER0 }, ['stripped']);
    table('10.0.0.6', { restarted: DOCKER0 });
    gossip.tableRead(frame({ kind: 'stream', answer: true }), { header: { join: false }, names: ['restarted'] });
    t.strictSame(wrong(), [], 'a restart of the app, and joins with itself');
    table('10.0.0.2', { other: DOCKER0, restarted: DOCKER0 });
    table('10.0.0.3', { other: DOCKER0 });
    gossip.message(appFrame(), dead('other'));
    gossip.members(START_MS + 1_800_000);
    t.strictSame(wrong(1_800_000), ['other from 10.0.0.3,10.0.0.2'], 'also after it was declared dead and forgotten');
    table('10.0.0.2', { renamed: '10.0.0.2' });
    t.strictSame(wrong(), []);
    table('10.0.0.4', { gone: DOCKER0 });
    t.strictSame([wrong(), wrong(3_600_001)], [['gone from 10.0.0.4'], []]);
  }
});

t.test('a ping shows that its member is running, whichever address it comes from', async (t) => {
  const { gossip, pings } = ring();
  gossip.message(frame(), alive('odd', '192.0.2.1'));
  pings('10.0.0.5', '192.0.2.2');
  t.equal(gossip.pingedMs('odd'), 0, 'another ring may have a member of that name');
  pings('10.0.0.5', '192.0.2.1');
  t.equal(gossip.pingedMs('odd'), START_MS + 50_000);
});

t.test('skipped merge warnings do not count towards the limit', async (t) => {
  const identity = { cidrs: [], names: ['ours-*'] };
  const gossip = createGossipView({
    startedMs: START_MS,
    identity,
    graceMs: 0,
    proven: () => false,
    limits: { warnings: 1 },
  });
  for (const [i, name] of ['explained', 'unknown'].entries())
    gossip.message(frame({ atMs: START_MS + i }), alive(name));
  const warnings = gossip.warnings(START_MS + 10, { skips: ({ name }) => name === 'explained' });
  t.strictSame(
    warnings.map(({ name }) => name),
    ['unknown'],
  );
});

t.test("members at the app's address stay reported when the app's own table lists them", async (t) => {
  const identity = { cidrs: [], names: [] };
  const isLocal = (address: string) => address === '172.17.0.1';
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false, isLocal });
  const table = (answer: boolean, ...names: string[]) => {
    const source = appFrame({ kind: 'stream', answer });
    for (const name of names) gossip.node(source, row(name, 'alive', '172.17.0.1'));
    gossip.tableRead(source, { header: { join: true }, names });
  };
  table(false, 'app');
  table(true, 'other');
  table(false, 'app', 'other');
  t.strictSame(
    gossip.wrongAddresses.all(START_MS).map(({ name }) => name),
    ['other'],
  );
});
