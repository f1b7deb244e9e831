/**
 * Whose table is it? One of another ring is warned of at once, whatever DNS lists. Nothing that a ring of our own lives through is, even if DNS lags behind
 * it for minutes. The tables are those that memberlist's members send in such a story.
 */
import t from 'tap';
import { REAPED_MS } from '../../../../src/core/gossip/members.ts';
import { warningText } from '../../../../src/core/gossip/merge/texts.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import type { NODE_STATE } from '../../../../src/core/protocol/messages.ts';
import { appFrame, dead, frame, ping, row, START_MS } from '../frames.ts';

type State = keyof typeof NODE_STATE;
/** The last number of the address; a member that is not alive has its state too. */
type Table = Readonly<Record<string, number | readonly [number, State]>>;

/** `dials`: a peer calls our app; `answers`: our app called it. `joins`, `joined`: the same to join a ring. */
type How = 'dials' | 'answers' | 'joins' | 'joined';

const at = (host: number) => `10.0.0.${host}`;
const APP = 1;

/** Our app `a1`, in a ring with `others`. DNS lists them all. */
function ringOf(others: Table) {
  let nowMs = START_MS;
  const dnsOf = (hosts: readonly number[]) => ({ cidrs: [], names: [], dns: hosts.map(at) });
  const hostsOf = (table: Table) => Object.values(table).map((where) => (typeof where === 'number' ? where : where[0]));
  const ring = createGossipView({
    ...{ startedMs: START_MS, warmUpMs: 0, graceMs: 600_000, proven: () => false },
    identity: dnsOf([APP, ...hostsOf(others)]),
    isLocal: (address) => address === at(APP),
  });
  const read = (source: ReturnType<typeof frame>, table: Table, join: boolean) => {
    const header = { nodes: Object.keys(table).length, userStateBytes: 0, join };
    ring.pushPull(source, header);
    for (const [name, where] of Object.entries(table)) {
      const [host, state] = typeof where === 'number' ? ([where, 'alive'] as const) : where;
      ring.node(source, row(name, state, at(host)));
    }
    ring.tableRead(source, { header, names: Object.keys(table) });
  };
  const story = {
    pass(ms: number) {
      nowMs += ms;
    },
    /** DNS lists these hosts and no other. */
    list: (...hosts: readonly number[]) => ring.setIdentity(dnsOf(hosts)),
    /** Gossip says that the member is dead, or that it left. */
    bury(name: string, leaves = false) {
      ring.message(frame({ atMs: ++nowMs }), dead(name, 1, leaves ? name : 'accuser'));
    },
    /** The app of this fence starts again under another name, and knows nobody. */
    restartApp(name: string) {
      ring.message(appFrame({ atMs: ++nowMs }), ping('anybody', name));
      read(appFrame({ atMs: nowMs, kind: 'stream' }), { [name]: APP }, true);
    },
    /** The member at `host` sends its table. Gives who is warned of. */
    hear(host: number, how: How, table: Table): string[] {
      const peer = { address: at(host), port: how === 'dials' || how === 'joins' ? 50_000 : 7946 };
      const direction = how === 'dials' || how === 'joins' ? 'inbound' : 'outbound';
      const answer = direction === 'outbound';
      const source = frame({ atMs: ++nowMs, kind: 'stream', peer, direction, answer });
      read(source, table, how === 'joins' || how === 'joined');
      return ring.warnings(nowMs).map((warning) => {
        if (!/; it was introduced by 10\.0\.0\.\d+:\d+, whose member list/.test(warningText(warning)))
          throw new Error(`no word of who brought it: ${warningText(warning)}`);
        return warning.name;
      });
    },
  };
  story.restartApp('a1');
  read(appFrame({ atMs: nowMs, kind: 'stream' }), { a1: APP, ...others }, false);
  story.pass(2 * REAPED_MS);
  return story;
}

const OURS = { a2: 2, a3: 3, a4: 4 };
const THEIRS = { b1: 101, b2: 4, b3: 103 };

t.test("a dead member's address goes to another ring, and our app still dials it", async (t) => {
  t.strictSame(ringOf(OURS).hear(4, 'answers', THEIRS), ['b1', 'b3'], 'before DNS knows: b2 has an address of ours');
  for (const how of ['answers', 'joined'] as const) {
    const story = ringOf(OURS);
    story.bury('a4');
    story.list(1, 2, 3);
    t.strictSame(story.hear(4, how, THEIRS), ['b1', 'b2', 'b3'], `afterwards, where our app ${how}`);
  }
});

t.test('the other ring has heard of our app, and all of ours have new names', async (t) => {
  t.strictSame(ringOf(OURS).hear(4, 'answers', { a1: APP, ...THEIRS }), ['b1', 'b3']);
  const story = ringOf(OURS);
  const anew = { a12: 2, a13: 3, a14: 4 };
  for (const name of ['a2', 'a3', 'a4']) story.bury(name);
  story.hear(2, 'dials', { a1: APP, ...anew });
  story.pass(REAPED_MS + 1);
  t.strictSame(story.hear(3, 'answers', { b1: 101, b2: 3 }), ['b1']);
});

t.test('no alarm: every member is replaced, one by one, and DNS never learns of it', async (t) => {
  for (const leaves of [true, false]) {
    const story = ringOf(OURS);
    let ring: Table = { a1: APP, ...OURS };
    for (const [i, old] of ['a2', 'a3', 'a4'].entries()) {
      const [name, host] = [`a${12 + i}`, 12 + i];
      t.strictSame(story.hear(host, 'joins', { [name]: host }), [], `${name} comes`);
      ring = { ...ring, [name]: host };
      t.strictSame(story.hear(host, 'dials', ring), [], `${name} is in the ring`);
      story.bury(old, leaves);
      ring = { ...ring, [old]: [2 + i, leaves ? 'left' : 'dead'] };
      t.strictSame(story.hear(host, 'answers', ring), [], `${old} is gone`);
      story.pass(5_000);
    }
    story.pass(REAPED_MS);
    const all = { a1: APP, a12: 12, a13: 13, a14: 14 };
    t.strictSame(story.hear(12, 'answers', all), [], 'the old ones are forgotten');
    story.restartApp('a11');
    t.strictSame(story.hear(13, 'joined', all), [], 'our app is the last');
  }
});

t.test(
  'no alarm: all apps restart in their places at once, under new names, and DNS drops them meanwhile',
  async (t) => {
    const story = ringOf(OURS);
    story.list();
    story.restartApp('a11');
    t.strictSame(story.hear(2, 'joined', { a12: 2, a13: 3 }), [], 'two have found each other');
    t.strictSame(story.hear(4, 'joins', { a14: 4 }), []);
    t.strictSame(story.hear(4, 'dials', { a11: 1, a12: 2, a13: 3, a14: 4 }), []);
    story.list(1, 2, 3, 4);
    t.strictSame(story.hear(5, 'dials', { a11: 1, a12: 2, a13: 3, a14: 4, a15: 5 }), [], 'and one more comes');
  },
);

t.test('no alarm: several newcomers at once, which find each other first', async (t) => {
  const story = ringOf(OURS);
  const newcomers = { a5: 5, a6: 6, a7: 7 };
  t.strictSame(story.hear(5, 'joins', newcomers), []);
  t.strictSame(story.hear(6, 'joined', newcomers), [], 'our app finds them in DNS before the fence does');
  for (const how of ['dials', 'answers'] as const)
    t.strictSame(story.hear(7, how, { a1: APP, ...newcomers }), [], `they have heard of our app alone, and one ${how}`);
  t.strictSame(story.hear(7, 'dials', { a1: APP, ...OURS, ...newcomers }), []);
});

t.test('no alarm: two halves of a cluster meet for the first time', async (t) => {
  for (const listed of [
    [1, 2, 3],
    [1, 2, 3, 4],
    [1, 2],
  ]) {
    const story = ringOf({ a2: 2 });
    story.list(...listed);
    t.strictSame(story.hear(3, 'joined', { a3: 3, a4: 4 }), [], `DNS lists ${listed}`);
    t.strictSame(story.hear(4, 'dials', { a1: APP, a2: 2, a3: 3, a4: 4 }), []);
  }
});

t.test('no alarm: members that were cut off come back, with one that is new', async (t) => {
  for (const how of ['joined', 'answers', 'joins', 'dials'] as const) {
    const story = ringOf({ ...OURS, a5: 5 });
    for (const name of ['a4', 'a5']) story.bury(name);
    story.list(1, 2, 3);
    story.pass(5 * 60_000);
    t.strictSame(story.hear(4, how, { a4: 4, a5: 5, a6: 6 }), [], how);
  }
});

t.test('no alarm: a new member of ours at an old address of ours', async (t) => {
  for (const how of ['joins', 'answers', 'joined'] as const)
    for (const listed of [
      [1, 2, 3],
      [1, 2, 3, 4],
    ]) {
      const story = ringOf(OURS);
      story.list(...listed);
      t.strictSame(story.hear(4, how, { a5: 4 }), [], `${how}, and DNS lists ${listed}`);
      t.strictSame(story.hear(4, 'dials', { a1: APP, a2: 2, a3: 3, a4: [4, 'dead'], a5: 4 }), []);
    }
});

t.test('no alarm where nobody of ours is left out: our ring has nobody else yet, or no more', async (t) => {
  t.strictSame(ringOf({}).hear(2, 'answers', { b1: 101, b2: 2 }), []);
  const story = ringOf({ a2: 2 });
  story.bury('a2');
  t.strictSame(story.hear(2, 'answers', { b1: 101, b2: 2 }), []);
});
