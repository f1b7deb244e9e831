/** Which symptoms follow from the ring's own gossip. */

import t from 'tap';
import { memberSymptoms } from '../../../../src/control/health/member-symptoms.ts';
import type { FrameSource } from '../../../../src/core/gossip/gossip.ts';
import { SERIES_RULES } from '../../../../src/core/gossip/history/kinds.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import type { Message } from '../../../../src/core/protocol/messages.ts';
import { alive, appFrame, dead, frame, ping, row, START_MS, suspect } from '../frames.ts';
import { reviewUntil } from './reviews.ts';

const HOSTS = [1, 2, 3, 4];
const addressOf = (host: number) => `10.0.0.${host}`;
const ACK: Message = { type: 'ackResp', SeqNo: 1, Payload: new Uint8Array(0) };

/** The app is named `app`. Its peers are m-1 to m-4. */
function ring() {
  const identity = { cidrs: [], names: [] };
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  const state = { atMs: START_MS, incarnation: 1 };
  const at = (host = 1) => ({ atMs: state.atMs, peer: { address: addressOf(host), port: 7946 } });
  const hear = (message: Message) => gossip.message(frame(at()), message);
  const say = (message: Message) => gossip.message(appFrame(at()), message);
  const pass = (seconds: number) => {
    reviewUntil(gossip, state.atMs, state.atMs + seconds * 1_000);
    state.atMs += seconds * 1_000;
  };
  const read = () => {
    pass(0);
    return memberSymptoms(gossip.history, gossip.member, state.atMs);
  };
  say(ping('', 'app'));
  for (const host of HOSTS) hear(alive(`m-${host}`, addressOf(host)));
  return {
    gossip,
    state,
    at,
    hear,
    say,
    pass,
    read,
    names: (symptom: keyof ReturnType<typeof read>) => read()[symptom].map(({ name }) => name),
    datagram: (host: number) => gossip.frame(frame(at(host)), undefined),
    /** Gossip repeats each suspicion of m-1, which refutes it. */
    flap(times: number, pauseS: number) {
      for (let i = 0; i < times; i++) {
        pass(pauseS);
        hear(suspect('m-1', state.incarnation, 'm-2'));
        hear(suspect('m-1', state.incarnation, 'm-2'));
        hear(alive('m-1', addressOf(1), { Incarnation: ++state.incarnation }));
        hear(suspect('m-1', state.incarnation - 1, 'm-2'));
      }
    },
    /** The app pings over TCP, and `pauseS` pass. */
    retryPing(host: number, { isAnswered = true, pauseS = 10, ...change }: Retry = {}) {
      const source = appFrame({ ...at(host), kind: 'stream', ...change });
      gossip.message(source, ping(`m-${host}`, 'app'));
      if (isAnswered) gossip.message({ ...source, answer: true }, ACK);
      pass(pauseS);
    },
    /** The app sends a table with these members, and 30 s pass. */
    sendTable(hosts: readonly number[], nodes = hosts.length) {
      const names = hosts.map((host) => `m-${host}`);
      gossip.tableRead(appFrame({ ...at(), kind: 'stream' }), { header: { join: false, nodes }, names });
      pass(30);
    },
  };
}

interface Retry {
  readonly isAnswered?: boolean;
  readonly pauseS?: number;
  readonly transport?: 'dskit';
  readonly kind?: 'packet';
}

t.test('a member flaps after three refuted suspicions, until it is heard again without one', async (t) => {
  const { flap, read, names, pass, datagram } = ring();
  flap(2, 30);
  t.strictSame(names('flapping'), []);
  flap(1, 30);
  const times = { sinceMs: START_MS + 30_000, lastMs: START_MS + 90_000 };
  t.strictSame(read().flapping, [
    {
      name: 'm-1',
      address: addressOf(1),
      port: 7946,
      count: 3,
      ...times,
      accusers: ['m-2'],
      runningMs: 0,
      hasUnknownAccuser: false,
    },
  ]);
  pass(SERIES_RULES.suspicion.pauseMs / 1_000 + 1);
  t.strictSame(names('flapping'), ['m-1']);
  datagram(1);
  t.strictSame(names('flapping'), []);
});

t.test('an accuser counts as unknown until gossip lists it as a member', async (t) => {
  const { flap, read, hear, pass, state } = ring();
  flap(3, 30);
  pass(1);
  hear(suspect('m-1', state.incarnation, 'late'));
  const accusers = () => read().flapping.map((one) => [one.accusers, one.hasUnknownAccuser]);
  t.strictSame(accusers(), [[['m-2'], true]]);
  hear(alive('late', '10.0.0.9'));
  t.strictSame(accusers(), [[['m-2'], false]]);
});

t.test('one slow moment, and rare suspicions, are no flapping', async (t) => {
  const [burst, rare] = [ring(), ring()];
  burst.flap(8, 2);
  rare.flap(8, SERIES_RULES.suspicion.pauseMs / 1_000 + 1);
  t.strictSame([burst.names('flapping'), rare.names('flapping')], [[], []]);
});

t.test('a suspicion that is not refuted does not lengthen an earlier slow moment', async (t) => {
  const { flap, read, hear, pass, state } = ring();
  flap(3, 2);
  pass(45);
  hear(suspect('m-1', state.incarnation));
  t.strictSame(read().flapping, []);
  hear(alive('m-1', addressOf(1), { Incarnation: state.incarnation + 1 }));
  t.equal(read().flapping[0]?.count, 4);
});

t.test('a member that stays dead or leaves no longer flaps', async (t) => {
  const died = ring();
  died.flap(3, 30);
  died.pass(1);
  died.hear(dead('m-1', died.state.incarnation));
  t.equal(died.read().flapping[0]?.count, 3, 'it may still refute that');
  died.pass(31);
  t.strictSame(died.names('flapping'), []);

  const left = ring();
  left.flap(3, 30);
  left.hear(dead('m-1', left.state.incarnation, 'm-1'));
  left.hear(suspect('m-1', left.state.incarnation));
  t.strictSame(left.names('flapping'), []);
});

t.test("an app that receives no packets learns of its suspicions from its peers' tables", async (t) => {
  const { gossip, at, say, pass, read } = ring();
  say(alive('app', '10.0.0.8'));
  for (const Incarnation of [1, 2, 3]) {
    pass(30);
    gossip.node(frame(at()), row('app', Incarnation === 2 ? 'dead' : 'suspect', '10.0.0.8', { Incarnation }));
    say(alive('app', '10.0.0.8', { Incarnation: Incarnation + 1 }));
  }
  t.strictSame(
    read().flapping.map(({ name, accusers }) => [name, accusers]),
    [['app', []]],
  );
});

t.test("the app's refuted suspicions of different members count together, until they pause", async (t) => {
  /** After each pause but the last, `accuser` suspects another member. */
  const isLasting = (pausesS: readonly number[], { accuser = 'app', isRefuted = true, isHeard = true } = {}) => {
    const { hear, say, pass, names, datagram } = ring();
    for (const [i, pauseS] of pausesS.entries()) {
      pass(pauseS);
      if (i === pausesS.length - 1) break;
      for (let repeat = 0; repeat < 3; repeat++) say(suspect(`m-${i + 1}`, 1, accuser));
      if (isRefuted) hear(alive(`m-${i + 1}`, addressOf(i + 1), { Incarnation: 2 }));
    }
    if (isHeard && isRefuted) datagram(1);
    return names('wronglySuspected').length > 0;
  };
  t.ok(isLasting([0, 20, 25, 60]));
  t.notOk(isLasting([0, 20, 25, 61]), 'they have ended');
  t.ok(isLasting([0, 20, 25, 70], { isHeard: false }), 'time alone is no evidence');
  t.notOk(isLasting([0, 45, 0]), 'too few');
  t.notOk(isLasting([0, 2, 2, 45]), 'one slow moment');
  t.notOk(isLasting([0, 20, 25, 0], { isRefuted: false }), 'the members are down');
  t.notOk(isLasting([0, 20, 25, 0], { accuser: 'm-4' }), 'the app only passes them on');
});

t.test('a refuted suspicion that the app keeps repeating counts too', async (t) => {
  const { hear, say, pass, names } = ring();
  hear(alive('m-1', addressOf(1), { Incarnation: 2 }));
  for (const pauseS of [0, 20, 25]) {
    pass(pauseS);
    say(suspect('m-1', 1, 'app'));
  }
  t.strictSame(names('wronglySuspected'), ['m-1']);
});

t.test('pings that are retried over TCP count once they are frequent and have lasted', async (t) => {
  const isLasting = (count: number, retry: Retry) => {
    const { retryPing, names } = ring();
    for (let i = 0; i < count; i++) retryPing(1, retry);
    return names('retriedPings').length > 0;
  };
  t.ok(isLasting(10, { pauseS: 5 }));
  t.notOk(isLasting(9, { pauseS: 5 }), 'too brief');
  t.notOk(isLasting(4, { pauseS: 15 }), 'too few');
  t.notOk(isLasting(10, { pauseS: 21 }), 'too rare');
  t.notOk(isLasting(10, { pauseS: 5, kind: 'packet' }), 'a ping over UDP is no retry');
});

t.test('a member that answers only over TCP is reported, until a datagram of it arrives', async (t) => {
  const { gossip, retryPing, datagram, pass, names } = ring();
  for (let i = 0; i < 4; i++) {
    t.strictSame(names('withoutDatagrams'), []);
    retryPing(1);
    datagram(2);
  }
  t.equal(gossip.heardMs(), START_MS + 40_000);
  pass(600);
  t.strictSame(names('withoutDatagrams'), ['m-1']);
  datagram(1);
  t.strictSame(names('withoutDatagrams'), []);
});

t.test('rare pings count in a large ring, but a pause between frequent ones does not', async (t) => {
  const isLasting = (pausesS: readonly number[]) => {
    const { retryPing, names } = ring();
    for (const pauseS of pausesS) retryPing(1, { pauseS });
    return names('withoutDatagrams').length > 0;
  };
  t.ok(isLasting([100, 100, 100, 100]));
  t.notOk(isLasting([1, 1, 19, 1, 1]));
});

t.test("suspicions of a member's predecessors at its address do not count against it", async (t) => {
  const { hear, pass, names } = ring();
  for (const name of ['old-1', 'old-2']) hear(alive(name, addressOf(1)));
  for (let i = 0; i < 10; i++) {
    hear(dead('old-1', 3));
    hear(dead('old-2', 7));
    pass(10);
  }
  t.strictSame(names('flapping'), []);
});

t.test('if no datagram arrives at all, one retried ping for each member is enough', async (t) => {
  const { retryPing, names } = ring();
  for (const host of HOSTS) retryPing(host, { pauseS: 7 });
  t.equal(names('withoutDatagrams').length, HOSTS.length);
});

t.test('an outage of both protocols, a lossy link and dskit are no blocked UDP', async (t) => {
  const { retryPing, datagram, names } = ring();
  for (let i = 0; i < 9; i++) {
    retryPing(1, { isAnswered: i >= 7, pauseS: 5 });
    retryPing(2, { pauseS: 5 });
    if (i % 3 === 2) datagram(2);
    retryPing(3, { transport: 'dskit', pauseS: 5 });
    datagram(4);
    t.strictSame(names('withoutDatagrams'), []);
  }
});

t.test('a member that the app keeps receiving but does not list is refused, until the app shows it', async (t) => {
  for (const end of ['table', 'ping', 'death'] as const) {
    const { hear, say, pass, sendTable, names, read } = ring();
    pass(10);
    sendTable([2, 3, 4]);
    hear(alive('m-1', addressOf(1)));
    t.equal(read().unmerged[0]?.isLasting, false);
    sendTable([2, 3, 4]);
    pass(1_000);
    t.equal(read().unmerged[0]?.isLasting, true);
    if (end === 'table') sendTable(HOSTS);
    else if (end === 'ping') say(ping('m-1', 'app'));
    else hear(dead('m-1', 1, 'm-2'));
    t.strictSame(names('unmerged'), [], end);
  }
});

t.test('a table shows no refusal if gossip has not offered the member, or if it was truncated', async (t) => {
  const refusedAfter = (isOffered: boolean, nodes: number) => {
    const { hear, pass, sendTable, read } = ring();
    for (let i = 0; i < 4; i++) {
      if (isOffered) hear(alive('m-1', addressOf(1)));
      pass(10);
      sendTable([2, 3, 4], nodes);
    }
    return read().unmerged.flatMap(({ name, isLasting }) => (isLasting ? name : []));
  };
  t.strictSame([refusedAfter(true, 3), refusedAfter(false, 3), refusedAfter(true, 4)], [['m-1'], [], []]);
});

t.test('an app that keeps joining is reported if it began by refusing the responses', async (t) => {
  /** Its first `refusedJoins` requests lack m-2. */
  const rejoinedAfter = (refusedJoins: number, change: object = {}) => {
    const { gossip, at, hear, pass, sendTable, names } = ring();
    pass(10);
    for (let i = 0; i < 8; i++) {
      hear(alive('m-2', addressOf(2)));
      gossip.pushPull(appFrame({ ...at(), kind: 'stream', ...change }), { join: true, nodes: 1, userStateBytes: 0 });
      sendTable(i < refusedJoins ? [1, 3, 4] : HOSTS);
    }
    return names('repeatedJoins');
  };
  t.strictSame(rejoinedAfter(2), ['m-1']);
  t.strictSame(rejoinedAfter(1), [], 'it has restarted, and repeats its joins on purpose');
  t.strictSame(rejoinedAfter(2, { direction: 'inbound' }), [], 'the peer keeps joining');
});

t.test("an error counts only as a response to the app, and the peer's text is escaped", async (t) => {
  const errorAfter = (source: FrameSource, text: string) => {
    const gossip = createGossipView({
      startedMs: START_MS,
      identity: { cidrs: [], names: [] },
      graceMs: 0,
      proven: () => false,
    });
    gossip.message(source, { type: 'err', Error: text });
    return gossip.history.get('errorResponse', { address: source.peer.address })?.detail;
  };
  const response = appFrame({ kind: 'stream', answer: true });
  t.strictSame(errorAfter(response, 'ringfence: not admitted'), { from: 'fence', text: 'not admitted' });
  t.strictSame(errorAfter(response, 'no installed keys'), { from: 'app', text: 'no installed keys' });
  t.equal(errorAfter(frame({ kind: 'stream' }), 'ringfence: not admitted'), undefined, 'anyone can send a request');
  t.equal(errorAfter(appFrame(), 'ringfence: not admitted'), undefined);
  t.ok(/^[ -~]{100,300}$/.test(errorAfter(response, `\u001b[2J${'a'.repeat(10_000)}`)?.text ?? ''));
});
