/** What the gossip view concludes from pings that come from another address than the advertised one. */
import t from 'tap';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { PINGING_MS } from '../../../src/core/gossip/wrong-addresses.ts';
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
    /** The member `odd` pings three times, 10 s apart. */
    pings(sender: string, advertised: string) {
      for (let i = 0; i < 3; i++, atMs += 10_000)
        gossip.message(frame(from(sender)), { ...ping('app', 'odd'), SourceAddr: addressBytes(advertised) });
    },
    wrong: (afterMs = 0) =>
      gossip.wrongAddresses
        .all(atMs + afterMs)
        .map((one) => `${one.name} ${one.advertised}${one.isCertain ? '' : '?'}`),
  };
}

t.test('a member that advertises loopback is named, until it advertises its own address', async (t) => {
  const { gossip, pings, wrong } = ring();
  gossip.message(frame(), alive('odd', '127.0.0.1'));
  pings('127.0.0.2', '127.0.0.1');
  t.strictSame(wrong(), [], 'a ring on one host');
  pings('10.0.0.5', '127.0.0.1');
  t.strictSame(wrong(), ['odd 127.0.0.1']);
  gossip.message(appFrame(), alive('odd', '10.0.0.5', { Incarnation: 2 }));
  t.strictSame(wrong(), []);
});

t.test('an address behind NAT may be wrong while the app takes its member for failed', async (t) => {
  const { gossip, pings, wrong } = ring();
  gossip.message(frame(), alive('odd', '192.0.2.1'));
  pings('10.0.0.5', '192.0.2.1');
  t.strictSame(wrong(), []);
  gossip.message(appFrame(), suspect('odd'));
  for (let i = 0; i < 2; i++) pings('10.0.0.5', '192.0.2.2');
  t.strictSame(wrong(), [], 'another ring may have a member of that name');
  pings('10.0.0.5', '192.0.2.1');
  t.strictSame(wrong(), ['odd 192.0.2.1?']);
  t.strictSame(wrong(PINGING_MS), []);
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
  t.equal(gossip.wrongAddresses.pingedMs('odd'), 0, 'another ring may have a member of that name');
  pings('10.0.0.5', '192.0.2.1');
  t.equal(gossip.wrongAddresses.pingedMs('odd'), START_MS + 50_000);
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
