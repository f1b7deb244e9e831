/** The ring as a whole: what its views show. */

import t from 'tap';
import { appLabelMismatch } from '../../../src/core/gossip/app-label.ts';
import { KV_SILENT_MS } from '../../../src/core/gossip/instances.ts';
import { SILENT_MS } from '../../../src/core/gossip/members.ts';
import { warningText } from '../../../src/core/gossip/merge/texts.ts';
import { otherPortsText, PINGED_MS } from '../../../src/core/gossip/other-ports.ts';
import { createGossipView, type GossipViewOptions } from '../../../src/core/gossip/view.ts';
import { parseCidr } from '../../../src/core/policy/admission.ts';
import { RING_CODEC } from '../../../src/core/protocol/dskit-ring.ts';
import { containing, matches } from '../../matches.ts';
import { alive, appFrame, dead, foreignFrame, frame, ping, recordPair, row, START_MS, suspect } from './frames.ts';
import { ringDesc } from './ring-desc-fixture.ts';

const GRACE_MS = 60_000;
const LATER_MS = START_MS + 1_000_000;
const cidrs = (...texts: string[]) => texts.flatMap((text) => parseCidr(text) ?? []);

function newRing(change: Partial<GossipViewOptions> = {}) {
  const none = { cidrs: [], names: [] };
  return createGossipView({
    startedMs: START_MS,
    warmUpMs: 0,
    identity: none,
    graceMs: GRACE_MS,
    proven: () => false,
    ...change,
  });
}

const own = { labelState: 'own', label: Buffer.from('green') } as const;

t.test('a table that the fence has asked its app for counts like one that passed', async (t) => {
  const ring = newRing();
  ring.appTable({ address: '10.0.0.1', transport: 'native', atMs: LATER_MS }, [row('a')]);
  t.strictSame([ring.tableMs(), ring.members(LATER_MS).map(({ name }) => name)], [LATER_MS, ['a']]);
  const stateAfter = (ms: number) => {
    ring.appTable({ address: '10.0.0.1', transport: 'native', atMs: LATER_MS + ms }, []);
    return ring.stateOf('a');
  };
  t.strictSame([stateAfter(1_000), stateAfter(31_000)], ['alive', 'dead'], 'whom it lacks for long is gone');
});

t.test('only news counts as a change', async (t) => {
  const ring = newRing();
  const isNews = (message: Parameters<typeof ring.message>[1]) => {
    const before = ring.changes();
    ring.message(frame(), message);
    return ring.changes() > before;
  };
  t.strictSame([alive('a'), alive('a'), ping('a'), suspect('a')].map(isNews), [true, false, false, true]);
});

t.test("the app's label against the settings", async (t) => {
  const ring = newRing();
  const said = () => [appLabelMismatch(ring.appLabel(), 'none'), appLabelMismatch(ring.appLabel(), 'own')].map(String);
  for (const other of [frame(own), appFrame({ ...own, answer: true }), appFrame({ labelState: 'malformed' })])
    ring.frame(other, undefined);
  t.equal(ring.appLabel(), undefined, 'only whole frames of the app count');
  ring.frame(appFrame(), undefined);
  matches(t, said(), ['undefined', containing('the app sends no cluster label')]);
  ring.frame(appFrame(own), undefined);
  matches(t, said(), [containing('the app sends the cluster label itself'), 'undefined']);
  ring.frame(appFrame({ labelState: 'foreign', label: Buffer.from('b\n') }), undefined);
  matches(t, said(), [/label "b\\x0a".* set cluster to that label, and app.sends/, /set cluster to that label$/]);
});

t.test("only the app's own frames show its destination", async (t) => {
  const ring = newRing();
  ring.frame(frame(), undefined);
  t.equal(ring.appDestination(), undefined);
  ring.frame(appFrame({ peer: { address: '10.0.0.2', port: 7946 } }), undefined);
  ring.frame(appFrame({ answer: true }), undefined);
  t.equal(ring.appDestination(), '10.0.0.2');
});

t.test('what a member showed itself', async (t) => {
  const ring = newRing();
  const view = () => ring.members(LATER_MS)[0];
  const peer = { address: '10.0.0.1', port: 7946 };
  ring.message(frame({ peer: { address: '10.0.0.2', port: 7946 } }), alive('a'));
  matches(t, view(), {
    labelState: undefined,
    lastHeardMs: undefined,
    sealForm: undefined,
    fenced: undefined,
    app: false,
  });
  ring.frame(frame({ peer, atMs: START_MS + 1 }), undefined);
  matches(t, view(), { labelState: 'none', lastHeardMs: START_MS + 1 });
  ring.frame(foreignFrame('blue', { peer, atMs: START_MS + 2 }), undefined);
  matches(t, view(), { labelState: 'foreign', lastHeardMs: START_MS + 1 }, 'what is rejected is no word of the member');
  ring.frame(frame({ peer, ...own, atMs: START_MS + 3 }), 'label');
  matches(t, view(), { labelState: 'own', sealForm: 'label', fenced: undefined, lastHeardMs: START_MS + 3 });
  ring.frame(frame({ peer, ...own, atMs: START_MS + 4 }), 'empty');
  matches(t, view(), { sealForm: 'empty', fenced: true }, 'labelled, but sealed without: a fence stands there');
  ring.frame(frame({ peer, atMs: START_MS + 5 }), 'empty');
  matches(t, view(), { labelState: 'none', fenced: undefined });
  ring.frame(
    frame({ ...own, peer, atMs: START_MS + 6, direction: 'outbound', answer: true, kind: 'stream' }),
    undefined,
  );
  matches(t, view(), { labelState: 'none', lastHeardMs: START_MS + 6 }, 'an answer shows no label');
  ring.frame(appFrame({ ...own, peer, atMs: START_MS + 7 }), undefined);
  matches(t, view(), { labelState: 'none', lastHeardMs: START_MS + 6 }, 'our own frames teach nothing of the peer');
  t.strictSame(ring.warnings(LATER_MS), []);
  ring.message(frame({ peer, atMs: START_MS + SILENT_MS }), alive('a', '10.0.0.1', { Incarnation: 2 }));
  ring.members(START_MS + SILENT_MS + 7);
  matches(t, ring.members(START_MS + SILENT_MS + 7)[0], { labelState: undefined }, 'forgotten in the end');
});

t.test('members that share an address are told apart by ports, or not at all', async (t) => {
  const ring = newRing();
  ring.message(frame(), alive('a', '10.0.0.1', { Port: 7001 }));
  ring.message(frame(), alive('b', '10.0.0.1', { Port: 7002 }));
  ring.frame(frame({ peer: { address: '10.0.0.1', port: 7001 } }), undefined);
  ring.frame(frame({ peer: { address: '10.0.0.1', port: 40_000 }, kind: 'stream', ...own }), undefined);
  matches(t, ring.members(START_MS), [
    { name: 'a', labelState: 'none' },
    { name: 'b', labelState: undefined },
  ]);
});

t.test('members of ours at an address, living or gone', async (t) => {
  const ring = newRing();
  const peer = { address: '10.0.0.9', port: 50_000 };
  ring.message(appFrame(), ping('x', 'app'));
  ring.message(foreignFrame('blue', { peer }), alive('b', '10.0.0.1', { Port: 7947 }));
  for (const [name, port] of [
    ['app', 1],
    ['a', 7946],
    ['b', 7947],
  ] as const)
    ring.message(frame(), alive(name, '10.0.0.1', { Port: port }));
  ring.message(frame(), alive('c', '10.0.0.2'));
  ring.message(frame(), dead('a'));
  t.strictSame(ring.at('10.0.0.1', START_MS), [{ name: 'a', address: '10.0.0.1', port: 7946 }]);
  t.strictSame(ring.at('10.0.0.3', START_MS), []);
  t.strictSame([ring.isApp('app'), ring.isApp('a')], [true, false]);
  t.strictSame(['a', 'c', 'd'].map(ring.stateOf), ['dead', 'alive', undefined]);
});

t.test('of many names at one address the living and the latest come first', async (t) => {
  const ring = newRing();
  for (let i = 0; i < 5; i++) {
    ring.message(frame({ atMs: START_MS + i }), alive(`pod-${i}`, '10.0.0.1', { Incarnation: i + 1 }));
    if (i < 4) ring.message(frame({ atMs: START_MS + i }), dead(`pod-${i}`, i + 1));
  }
  t.strictSame(
    ring.at('10.0.0.1', START_MS).map(({ name }) => name),
    ['pod-4', 'pod-3', 'pod-2', 'pod-1', 'pod-0'],
  );
});

t.test('a labelled ping shows whose an address is, but only over TCP', async (t) => {
  const ring = newRing();
  const labelled = frame({ kind: 'stream', labelState: 'own' });
  for (const change of [{ kind: 'packet' }, { labelState: 'none' }, { direction: 'outbound', answer: true }] as const) {
    ring.message({ ...labelled, ...change }, ping('me', ''));
  }
  t.equal(ring.labelledPingMs(labelled.peer.address), 0);
  ring.message(labelled, ping('me', ''));
  t.equal(ring.labelledPingMs(labelled.peer.address), labelled.atMs);
});

t.test('our app is known by its own probes, and is fenced', async (t) => {
  const ring = newRing();
  ring.message(frame(), alive('me'));
  ring.message(frame(), ping('me', 'liar'));
  matches(t, ring.members(START_MS), [{ app: false, fenced: undefined }]);
  t.equal(ring.app(), undefined);
  t.equal(ring.appAddress(), undefined);
  ring.message(appFrame(), ping('a', 'me'));
  matches(t, ring.members(START_MS), [{ app: true, fenced: true }]);
  t.equal(ring.app(), 'me');
  t.equal(ring.appAddress(), ring.members(START_MS)[0]?.address);
  ring.message(frame(), suspect('me'));
  matches(t, ring.members(START_MS), [{ state: 'alive' }]);
  ring.message(appFrame(), dead('me', 1, 'me'));
  matches(t, ring.members(START_MS), [{ state: 'left' }]);
});

t.test('when a member table was last read whole: not one of who just joins, nor of foreigners', async (t) => {
  const ring = newRing();
  const table = (join: boolean) => ({ header: { join }, names: [] });
  const stream = { kind: 'stream' } as const;
  ring.tableRead(frame(stream), table(true));
  ring.tableRead(foreignFrame(), table(false));
  t.equal(ring.tableMs(), 0);
  ring.tableRead(frame({ ...stream, answer: true }), table(true));
  t.equal(ring.tableMs(), START_MS);
  ring.tableRead(frame({ ...stream, atMs: START_MS + 5 }), table(false));
  t.equal(ring.tableMs(), START_MS + 5);
});

t.test('our own gossip alone makes members', async (t) => {
  const ring = newRing();
  ring.message(frame({ rejected: true }), alive('a'));
  ring.message(foreignFrame(), alive('b'));
  ring.node(frame({ rejected: true }), row('c'));
  ring.node(foreignFrame('blue', { rejected: false }), row('d', 'dead'));
  ring.message(foreignFrame(), suspect('b'));
  recordPair(ring, frame({ rejected: true }), {
    key: 'k',
    value: new Uint8Array(0),
    codec: '',
    deleted: false,
    updateTimeMs: 0,
  });
  t.strictSame(ring.members(START_MS), []);
  t.strictSame(ring.instances(START_MS), { keys: [], instances: [] });
});

t.test('members outside of the identity rules, after the grace', async (t) => {
  const ring = newRing({ identity: { cidrs: cidrs('10.0.0.0/24'), names: ['a-*'] } });
  t.ok(ring.canTellMerges());
  ring.message(frame(), alive('a-1'));
  ring.message(frame({ atMs: START_MS + 5 }), alive('b-1', '10.0.0.2'));
  ring.message(frame(), alive('a-2', '10.9.0.1'));
  ring.message(frame(), alive('a-3', '10.9.0.2'));
  ring.message(frame(), dead('a-3'));
  t.strictSame(ring.warnings(START_MS + GRACE_MS), [], 'not yet');
  matches(t, ring.warnings(START_MS + GRACE_MS + 6), [
    { kind: 'member', outside: 'address', name: 'a-2', address: '10.9.0.1', sinceMs: START_MS, key: undefined },
    { kind: 'member', outside: 'name', name: 'b-1', address: '10.0.0.2', sinceMs: START_MS + 5 },
  ]);
  const few = newRing({ identity: { cidrs: cidrs('10.0.0.0/24'), names: [] }, limits: { warnings: 2 } });
  for (let i = 0; i < 9; i++) few.message(frame({ atMs: START_MS + i }), alive(`x-${i}`, '10.9.0.1'));
  matches(t, few.warnings(LATER_MS), [{ name: 'x-0' }, { name: 'x-1' }], 'bounded, the longest first');
});

const pair = (instances: Parameters<typeof ringDesc>[0], key = 'collectors/ring') => ({
  ...{ key, value: ringDesc(instances), codec: RING_CODEC, deleted: false, updateTimeMs: 0 },
});

t.test("dskit's keys and instances", async (t) => {
  const ring = newRing();
  recordPair(
    ring,
    frame(),
    pair([{ id: 'ingester-0', address: '10.0.0.1:9095', zone: 'a', timestamp: START_MS / 1_000 }]),
  );
  recordPair(ring, frame({ atMs: START_MS + 9 }), { ...pair([]), value: Uint8Array.of(0xff), deleted: true });
  recordPair(ring, frame(), {
    key: 'ha',
    value: Uint8Array.of(1, 2),
    codec: 'replicaDesc',
    deleted: false,
    updateTimeMs: 0,
  });
  recordPair(ring, frame(), {
    key: 'x'.repeat(513),
    value: Uint8Array.of(1),
    codec: '',
    deleted: false,
    updateTimeMs: 0,
  });
  recordPair(ring, frame(), {
    key: 'c',
    value: Uint8Array.of(1),
    codec: 'x'.repeat(513),
    deleted: false,
    updateTimeMs: 0,
  });
  recordPair(ring, frame(), pair([{ id: 'y'.repeat(513), address: '10.0.0.1:9095', zone: '', timestamp: 0 }], 'ha2'));
  matches(t, ring.instances(START_MS + 9), {
    keys: [
      {
        key: 'collectors/ring',
        bytes: 1,
        deleted: true,
        unreadable: 1,
        firstSeenMs: START_MS,
        lastSeenMs: START_MS + 9,
      },
      { key: 'ha', codec: 'replicaDesc', bytes: 2, unreadable: 0 },
      { key: 'ha2' },
    ],
    instances: [
      {
        id: 'ingester-0',
        key: 'collectors/ring',
        address: '10.0.0.1:9095',
        ip: '10.0.0.1',
        zone: 'a',
        state: 'ACTIVE',
      },
    ],
  });
  t.equal(ring.evictions().kv_keys, 3);
  ring.frame(frame({ atMs: START_MS + KV_SILENT_MS + 10 }), undefined);
  t.strictSame(ring.instances(START_MS + KV_SILENT_MS + 10), { keys: [], instances: [] });
});

t.test('a fresh instance at whose address no member is', async (t) => {
  const ring = newRing({ warmUpMs: 100 });
  const at = (atMs: number) => frame({ atMs });
  const heartbeat = (nowMs: number) => Math.floor(nowMs / 1_000);
  const instance = (id: string, address: string, timestamp = heartbeat(LATER_MS)) => ({
    id,
    address,
    zone: '',
    timestamp,
  });
  recordPair(ring, at(START_MS + 1), pair([instance('at-start', '10.0.0.7:9095')]));
  ring.message(at(LATER_MS), alive('a', '10.0.0.1'));
  const fresh = [
    instance('with-member', '10.0.0.1:9095'),
    instance('outsider', '10.1.0.1:9095'),
    instance('v6', '[fd00::9]:9095'),
    instance('bare', 'fd00::8'),
    instance('by-name', 'ingester.example:9095'),
    instance('leftover', '10.1.0.2:9095', heartbeat(LATER_MS) - 3_600),
    { ...instance('left', '10.1.0.3:9095'), state: 4 },
  ];
  recordPair(ring, at(LATER_MS), pair(fresh));
  t.strictSame(ring.warnings(LATER_MS + GRACE_MS), []);
  const shown = (nowMs: number) => ring.warnings(nowMs).map(({ kind, name, key }) => [kind, name, key].join(' '));
  t.strictSame(shown(LATER_MS + GRACE_MS + 1), [
    'instance_without_member outsider collectors/ring',
    'instance_without_member v6 collectors/ring',
    'instance_without_member bare collectors/ring',
  ]);
  ring.message(at(LATER_MS + GRACE_MS + 2), alive('late', '10.1.0.1'));
  t.notOk(
    shown(LATER_MS + GRACE_MS + 2)
      .join()
      .includes('outsider'),
    'a member came',
  );
  ring.message(at(LATER_MS + GRACE_MS + 3), dead('late'));
  t.notOk(
    shown(LATER_MS + GRACE_MS + 3)
      .join()
      .includes('outsider'),
    'and went: it had one',
  );
  recordPair(ring, at(LATER_MS + GRACE_MS + 4), pair([instance('outsider', '10.1.0.77:9095')]));
  t.notOk(
    shown(LATER_MS + 2 * GRACE_MS)
      .join()
      .includes('outsider'),
    'moved: fresh again',
  );
  t.ok(
    shown(LATER_MS + 2 * GRACE_MS + 5)
      .join()
      .includes('outsider'),
  );
});

t.test('an instance that was in another ring before is warned of at once', async (t) => {
  const nowMs = START_MS + 10 * 3_600_000;
  const [hourAgo, now] = [nowMs / 1_000 - 3_600, nowMs / 1_000];
  const instance = (id: string, host: string, registered: number) => ({
    ...{ id, address: `${host}:9095`, zone: '', timestamp: now, registered },
  });
  const ring = newRing({
    startedMs: nowMs - 1_000,
    warmUpMs: 1_000,
    identity: { cidrs: cidrs('10.0.0.0/24'), names: [] },
  });
  ring.pushPull(frame({ atMs: nowMs - 900, kind: 'stream' }), { nodes: 0, userStateBytes: 0, join: false });
  recordPair(
    ring,
    frame({ atMs: nowMs - 900 }),
    pair([instance('a-1', '10.0.0.1', hourAgo), instance('a-2', '10.9.0.2', hourAgo)]),
  );
  const laterMs = nowMs + GRACE_MS;
  const heard = [
    instance('a-1', '10.9.0.1', hourAgo),
    instance('a-2', '10.9.0.2', hourAgo),
    instance('a-3', '10.0.0.3', hourAgo),
    instance('a-4', '10.9.0.4', now),
    instance('a-5', '10.9.0.5', 0),
    instance('b-1', '10.9.0.9', hourAgo),
  ];
  recordPair(ring, frame({ atMs: laterMs }), pair(heard));
  recordPair(ring, frame({ atMs: laterMs }), pair([instance('c-1', '10.9.0.8', hourAgo)], 'new/ring'));
  const warnings = ring.warnings(laterMs + 1).filter(({ name }) => name !== 'a-2');
  matches(
    t,
    warnings,
    [{ kind: 'instance', name: 'b-1', fromOtherRing: true }],
    'not ours that moved, nor a newcomer, nor the first of a new key',
  );
  t.equal(warnings.length, 1);
  matches(t, warnings.map(warningText), [
    /b-1 at .*not in admit.cidrs. The instance was in another ring before\. If the instance is not yours/,
  ]);
});

t.test('instances outside of the identity rules', async (t) => {
  const ring = newRing({ identity: { cidrs: cidrs('10.0.0.0/24'), names: ['a-*'] } });
  recordPair(
    ring,
    frame(),
    pair([
      { id: 'a-1', address: '10.1.0.1:9095', zone: '', timestamp: 0 },
      { id: 'b-1', address: '10.0.0.1:9095', zone: '', timestamp: 0 },
    ]),
  );
  matches(t, ring.warnings(START_MS + GRACE_MS + 1), [
    { kind: 'instance', outside: 'address', name: 'a-1' },
    { kind: 'instance', outside: 'name', name: 'b-1' },
  ]);
});

t.test('with quarantine in effect, the members are those that our app still sees', async (t) => {
  let on = false;
  const ring = newRing({ identity: { cidrs: [], names: ['a-*'] }, quarantining: () => on });
  ring.message(frame(), alive('b-1', '10.1.0.1'));
  ring.message(frame(), alive('a-1'));
  on = true;
  ring.message(frame(), dead('a-1', 1, 'b-1'));
  ring.message(frame(), dead('b-1', 1, 'a-1'));
  ring.message(frame(), alive('b-1', '10.1.0.1', { Incarnation: 5 }));
  ring.node(frame({ peer: { address: '10.1.0.1', port: 7946 } }), row('a-1', 'dead'));
  ring.node(frame(), row('b-2', 'alive', '10.1.0.2'));
  matches(
    t,
    ring.members(START_MS).map(({ name, state }) => [name, state]),
    [
      ['b-1', 'dead'],
      ['a-1', 'alive'],
    ],
  );
});

t.test("with quarantine in effect, a peer's table accuses nobody until our app repeats it", async (t) => {
  const ring = newRing({ identity: { cidrs: [], names: ['a-*'] }, quarantining: () => true });
  ring.message(frame(), alive('a-1'));
  ring.node(frame({ peer: { address: '10.1.0.1', port: 40_000 } }), row('a-1', 'dead'));
  t.equal(ring.stateOf('a-1'), 'alive');
  ring.message(appFrame(), suspect('a-1', 1, 'a-2'));
  t.equal(ring.stateOf('a-1'), 'suspect');
  ring.node(appFrame(), row('a-1', 'dead'));
  t.equal(ring.stateOf('a-1'), 'dead');
});

t.test(
  "with quarantine in effect, a peer's table tells that a member left, but not that its namesake did",
  async (t) => {
    const ring = newRing({ identity: { cidrs: [], names: ['a-*'] }, quarantining: () => true });
    ring.message(frame(), alive('a-1', '10.0.0.1'));
    ring.node(frame(), row('a-1', 'left', '10.1.0.1'));
    t.equal(ring.stateOf('a-1'), 'alive');
    ring.node(frame(), row('a-1', 'left', '10.0.0.1'));
    t.equal(ring.stateOf('a-1'), 'left');
  },
);

t.test('who is dead is remembered for the whole window of the memory', async (t) => {
  const options = { startedMs: START_MS, identity: { cidrs: [], names: [] }, graceMs: 0, proven: () => false };
  const deadAfter = (windowMs: number) => {
    const ring = createGossipView({ ...options, windowMs });
    ring.message(frame(), alive('a'));
    ring.message(frame(), dead('a'));
    return ring.members(START_MS + 30 * 60_000).map(({ state }) => state);
  };
  t.strictSame([deadAfter(10 * 60_000), deadAfter(60 * 60_000)], [[], ['dead']]);
});

t.test('members on ports that pass no fence', async (t) => {
  const ring = newRing({ isUnfenced: (_, port) => port !== 7946 });
  const names = (nowMs = START_MS) => ring.onOtherPorts(nowMs).map(({ name }) => name);
  const peer = { address: '10.0.0.5', port: 7947 };
  ring.message(appFrame(), ping('usual', 'app'));
  ring.message(frame(), alive('usual'));
  ring.message(frame(), alive('app', '10.0.0.2', { Port: 30_000 }));
  ring.message(frame({ peer }), ping('inbound'));
  ring.message(appFrame({ peer }), ping('x'.repeat(513)));
  t.strictSame(names(), [], 'the app may be published on any port, and others may ping from any');
  ring.message(frame(), alive('named', '10.0.0.3', { Port: 7948 }));
  ring.message(appFrame({ peer: { address: '10.0.0.3', port: 7948 } }), ping('named'));
  ring.message(appFrame({ peer, rejected: true }), ping('pinged'));
  t.strictSame(names(), ['pinged', 'named']);
  t.equal(ring.size(), 3, 'a ping makes no member');
  matches(
    t,
    otherPortsText(ring.onOtherPorts(START_MS), [7950]),
    /to pinged 10.0.0.5:7947, named 10.0.0.3:7948 bypass .* transparent.peerPorts: \[7947, 7948, 7950\]/,
  );
  ring.message(frame(), dead('named'));
  t.strictSame(names(START_MS + PINGED_MS + 1), []);
  const many = Array.from({ length: 17 }, (_, i) => ({ name: 'a\nb', address: 'fd00::1', port: 30_000 + i }));
  matches(t, otherPortsText(many, []), /^.*\[fd00::1\]:30002 and 14 more .* use 17 ports.*$/);
});

t.test('an instance without a member is fresh by the wall clock, whatever the clock of the frames shows', async (t) => {
  const aheadMs = -3_600_000;
  const ring = newRing({ wallTime: (ms) => ms + aheadMs });
  const timestamp = (LATER_MS + aheadMs) / 1_000;
  const value = ringDesc([{ id: 'a-1', address: '10.0.0.1:9095', zone: '', timestamp }]);
  ring.pushPull(frame({ kind: 'stream' }), { nodes: 0, userStateBytes: 0, join: false });
  recordPair(ring, frame({ atMs: LATER_MS }), {
    key: 'ring',
    codec: RING_CODEC,
    value,
    deleted: false,
    updateTimeMs: 0,
  });
  matches(t, ring.warnings(LATER_MS + GRACE_MS + 1), [{ kind: 'instance_without_member', name: 'a-1' }]);
});

t.test('a member is found by its name', async (t) => {
  const ring = newRing();
  ring.appTable({ address: '10.0.0.1', transport: 'native', atMs: LATER_MS }, [row('a')]);
  t.strictSame([ring.member('a')?.name, ring.member('b')], ['a', undefined]);
});
