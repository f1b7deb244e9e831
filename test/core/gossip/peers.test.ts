import { deepStrictEqual } from 'node:assert/strict';
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import * as fc from 'fast-check';
import t from 'tap';
import {
  ANSWER_WINDOW_MS,
  LOCK_STALE_MS,
  type Records,
  releaseLock,
  slotsFor,
  takeLock,
  UsedSlots,
  usedSlotsBytes,
} from '../../../src/core/gossip/peer-records.ts';
import {
  createPeerTable,
  MEMORY,
  PeerHandle,
  type PeerTable,
  type PeerTableOptions,
  peerTableBytes,
  type SentLabel,
  STAMP_FRESH_MS,
} from '../../../src/core/gossip/peers.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { matches } from '../../matches.ts';
import { PROPERTY } from '../../property.ts';
import { HAMMERED, type HammerData, type HammerResult } from './hammer.ts';

const OPTIONS = { peers: 16, windowMs: 600_000, foreignMs: 10_000 } as const;
const NOW = 1_800_000_000_000;

function address(text: string): Uint8Array {
  const bytes = parseAddress(text);
  if (bytes === undefined) throw new Error(`${text} is no address`);
  return bytes;
}

const PEER = address('10.0.0.7');
const fresh = (options: PeerTableOptions = OPTIONS): PeerTable =>
  createPeerTable(new ArrayBuffer(peerTableBytes(options.peers)), options);

/** Evidence at times relative to NOW. */
function after(...shown: [SentLabel, number][]): PeerTable {
  const table = fresh();
  for (const [evidence, atMs] of shown) table.learn(PEER, evidence, NOW + atMs);
  return table;
}

t.test('an unknown peer is nothing', async (t) => {
  t.strictSame(fresh().recall(PEER, NOW), { proven: false, foreign: false, ambiguous: false });
  t.strictSame(fresh().records(NOW), []);
  t.equal(fresh().evictions(), 0);
});

t.test('own evidence proves a peer for the window, and not a millisecond longer', async (t) => {
  const table = after(['own', 0]);
  t.strictSame(table.recall(PEER, NOW), { proven: true, foreign: false, ambiguous: false });
  t.equal(table.recall(PEER, NOW + OPTIONS.windowMs).proven, true);
  t.equal(table.recall(PEER, NOW + OPTIONS.windowMs + 1).proven, false);
  t.equal(table.recall(address('10.0.0.8'), NOW).proven, false, 'and no one else');
});

t.test('what an earlier run saw is as old as it is, and takes nothing from what was seen since', async (t) => {
  const table = fresh();
  table.restore(PEER, NOW - 1_000, NOW);
  t.equal(table.ownLabelMs(PEER), NOW - 1_000);
  t.equal(table.recall(PEER, NOW - 1_000 + OPTIONS.windowMs).proven, true);
  t.equal(table.recall(PEER, NOW - 999 + OPTIONS.windowMs).proven, false);
  table.learn(PEER, 'own', NOW);
  table.restore(PEER, NOW - 1_000, NOW);
  t.equal(table.ownLabelMs(PEER), NOW);
  const taken = after(['foreign', 0]);
  taken.restore(PEER, NOW - 1_000, NOW);
  t.strictSame(taken.recall(PEER, NOW), { proven: false, foreign: true, ambiguous: false });
});

t.test('only a peer with a record is heard, and its label alone does not count', async (t) => {
  const table = fresh();
  const peer = table.handle(PEER, 7946);
  peer.heard(NOW);
  t.strictSame([table.heardMs(PEER), table.records(NOW)], [0, []]);
  table.learn(PEER, 'own', NOW);
  t.equal(table.heardMs(PEER), 0, "another fence's probe may have shown the label");
  peer.heard(NOW + 1_000);
  peer.heard(NOW + 1_001);
  t.equal(table.heardMs(PEER), NOW + 1_000);
});

t.test('unlabelled evidence proves nothing and takes nothing away', async (t) => {
  t.strictSame(after(['none', 0]).recall(PEER, NOW), { proven: false, foreign: false, ambiguous: false });
  t.equal(after(['own', 0], ['none', 5]).recall(PEER, NOW + 5).proven, true);
});

t.test('one switch is a recycled address: foreign cuts for its time, and the proof is gone', async (t) => {
  const table = after(['own', 0], ['foreign', 1_000]);
  t.strictSame(table.recall(PEER, NOW + 1_000), { proven: false, foreign: true, ambiguous: false });
  t.equal(table.recall(PEER, NOW + 1_000 + OPTIONS.foreignMs).foreign, true);
  const expired = table.recall(PEER, NOW + 1_001 + OPTIONS.foreignMs);
  t.strictSame(
    expired,
    { proven: false, foreign: false, ambiguous: false },
    'nothing is left, also not the older proof',
  );
});

t.test('foreign evidence ends at once with an own frame', async (t) => {
  const table = after(['foreign', 0], ['own', 1]);
  t.strictSame(table.recall(PEER, NOW + 1), { proven: true, foreign: false, ambiguous: false });
  t.strictSame(after(['foreign', 0], ['own', 0]).recall(PEER, NOW).foreign, false, 'within the same millisecond too');
});

t.test('own, foreign, own within the window is ambiguous: counted, and never cut', async (t) => {
  const table = after(['own', 0], ['foreign', 1_000], ['own', 2_000]);
  t.strictSame(table.recall(PEER, NOW + 2_000), { proven: true, foreign: false, ambiguous: true });
  table.learn(PEER, 'foreign', NOW + 3_000);
  t.strictSame(table.recall(PEER, NOW + 3_000), { proven: true, foreign: false, ambiguous: true }, 'still not cut');
  const later = NOW + 3_001 + OPTIONS.windowMs;
  t.equal(table.recall(PEER, later).ambiguous, false, 'until the window has passed');
  t.equal(
    after(['foreign', 0], ['own', 1], ['foreign', 2]).recall(PEER, NOW + 2).ambiguous,
    true,
    'the other way round',
  );
});

t.test('switches that are a window apart are two recyclings, not two members', async (t) => {
  const far = OPTIONS.windowMs + 1;
  const table = after(['own', 0], ['foreign', 1_000], ['own', 1_000 + far]);
  t.strictSame(table.recall(PEER, NOW + 1_000 + far), { proven: true, foreign: false, ambiguous: false });
  const slow = after(['own', 0], ['foreign', far - 1], ['own', 2 * far]);
  t.equal(slow.recall(PEER, NOW + 2 * far).ambiguous, false);
});

t.test('repeated evidence of one kind is no switch', async (t) => {
  const own = after(['own', 0], ['own', 1], ['own', 2], ['none', 3], ['own', 4]);
  t.equal(own.recall(PEER, NOW + 4).ambiguous, false);
  const foreign = after(['foreign', 0], ['foreign', 1], ['none', 2], ['foreign', 3], ['own', 4]);
  t.equal(foreign.recall(PEER, NOW + 4).ambiguous, false, 'one switch only');
});

t.test('a datagram is an answer only from where we lately sent, address and port', async (t) => {
  const table = fresh();
  table.sent(PEER, 7946, NOW);
  t.equal(table.expectsAnswer(PEER, 7946, NOW), true);
  t.equal(table.expectsAnswer(PEER, 7946, NOW + ANSWER_WINDOW_MS), true);
  t.equal(table.expectsAnswer(PEER, 7946, NOW + ANSWER_WINDOW_MS + 1), false);
  t.equal(table.expectsAnswer(PEER, 7947, NOW), false, 'another port');
  t.equal(table.expectsAnswer(address('10.0.0.8'), 7946, NOW), false, 'another address');
  table.sent(PEER, 65_535, NOW);
  t.equal(table.expectsAnswer(PEER, 65_535, NOW), true, 'the highest port');
  t.strictSame(table.recall(PEER, NOW), { proven: false, foreign: false, ambiguous: false }, 'sending proves nothing');
});

t.test('whom we sent to is known for the window, address and port', async (t) => {
  const table = fresh();
  table.sent(PEER, 7946, NOW);
  t.ok(table.sentTo(PEER, 7946, NOW + OPTIONS.windowMs));
  t.notOk(table.sentTo(PEER, 7946, NOW + OPTIONS.windowMs + 1));
  t.notOk(table.sentTo(PEER, 7947, NOW), 'another port');
  table.learn(PEER, 'own', NOW);
  t.notOk(table.sentTo(PEER, 0, NOW), 'who only spoke to us');
});

t.test('records show what is remembered, and leave out what expired', async (t) => {
  const table = after(['own', 0], ['none', 10], ['foreign', 20]);
  table.sent(PEER, 7946, NOW + 5);
  const v6 = address('fd00::5');
  table.learn(v6, 'none', NOW + 600_000);
  const records = table.records(NOW + 30).sort((a, b) => b.port - a.port || a.lastNoneMs - b.lastNoneMs);
  const nothing = {
    ...{ proven: false, foreign: false, ambiguous: false, unlabelled: undefined },
    ...{ lastOwnMs: 0, lastForeignMs: 0, lastNoneMs: 0 },
  };
  t.strictSame(records, [
    { ...nothing, address: '10.0.0.7', port: 7946, lastSentMs: NOW + 5 },
    {
      ...nothing,
      ...{ address: '10.0.0.7', port: 0, foreign: true },
      ...{ lastOwnMs: NOW, lastNoneMs: NOW + 10, lastForeignMs: NOW + 20, lastSentMs: 0 },
    },
    { ...nothing, address: 'fd00::5', port: 0, lastNoneMs: NOW + 600_000, lastSentMs: 0 },
  ]);
  t.strictSame(
    table.records(NOW + 601_000).map((record) => record.address),
    ['fd00::5'],
  );
});

const outsider = (i: number) => address(`10.${1 + (i >> 16)}.${(i >> 8) & 255}.${i & 255}`);

t.test('a flood of unknown peers is bounded and counted, and never evicts a proven peer', async (t) => {
  const table = fresh();
  const members = Array.from({ length: OPTIONS.peers }, (_, i) => address(`10.0.0.${i}`));
  for (const member of members) table.learn(member, 'own', NOW);
  for (let i = 0; i < 20_000; i++) {
    table.learn(outsider(i), i % 2 === 0 ? 'foreign' : 'none', NOW + 1 + i / 100);
    table.sent(outsider(i), 1 + (i % 60_000), NOW + 1 + i / 100);
  }
  const lost = members.filter((member) => !table.recall(member, NOW + 1_000).proven);
  t.strictSame(lost, []);
  t.ok(table.records(NOW + 1_000).length <= OPTIONS.peers * 4, 'bounded by its size');
  t.ok(table.evictions() > 30_000, `${table.evictions()} counted`);
});

t.test('a flood of unknown peers that dial does not make us forget whom we wait for', async (t) => {
  const table = fresh();
  table.sent(PEER, 7946, NOW);
  for (let i = 0; i < 5_000; i++) table.learn(outsider(i), 'none', NOW + 1 + i / 10);
  t.equal(table.expectsAnswer(PEER, 7946, NOW + 1_000), true);
});

t.test(
  'a peer that proves itself finds room in a table full of unknown peers, and of older proven peers',
  async (t) => {
    const table = fresh({ ...OPTIONS, peers: 2 });
    for (let i = 0; i < 8; i++) table.learn(outsider(i), 'none', NOW);
    table.learn(PEER, 'own', NOW);
    t.equal(table.recall(PEER, NOW).proven, true);
    for (let i = 0; i < 8; i++) table.learn(outsider(i), 'own', NOW + 1 + i);
    t.equal(table.recall(PEER, NOW + 10).proven, false, 'the oldest proof goes first');
    t.equal(table.recall(outsider(7), NOW + 10).proven, true);
    const before = table.evictions();
    table.learn(PEER, 'foreign', NOW + 20);
    t.equal(table.recall(PEER, NOW + 20).foreign, false, 'what proves nothing finds no room among proven peers');
    t.equal(table.evictions(), before + 1, 'and that is counted');
  },
);

t.test('an expired record makes room without counting as an eviction', async (t) => {
  const table = fresh({ ...OPTIONS, peers: 2 });
  for (let i = 0; i < 8; i++) table.learn(outsider(i), 'own', NOW);
  const later = NOW + OPTIONS.windowMs + 1;
  table.learn(PEER, 'none', later);
  t.equal(table.evictions(), 0);
  t.equal(table.records(later).length, 1);
});

t.test('two views over one SharedArrayBuffer share what they learn', async (t) => {
  const buffer = new SharedArrayBuffer(peerTableBytes(OPTIONS.peers));
  const [one, two] = [createPeerTable(buffer, OPTIONS), createPeerTable(buffer, OPTIONS)];
  one.learn(PEER, 'own', NOW);
  t.equal(two.recall(PEER, NOW).proven, true);
  two.learn(PEER, 'foreign', NOW + 1);
  t.strictSame(one.recall(PEER, NOW + 1), { proven: false, foreign: true, ambiguous: false });
  two.sent(PEER, 7946, NOW);
  t.equal(one.expectsAnswer(PEER, 7946, NOW), true);
  t.strictSame(one.records(NOW + 1), two.records(NOW + 1));
});

t.test('a buffer that is too small is refused when the table is made', async (t) => {
  t.throws(() => createPeerTable(new ArrayBuffer(64), OPTIONS), RangeError);
});

t.test('property: while there is room, the table remembers what a plain map of evidence would', async (t) => {
  const kind = fc.constantFrom<SentLabel>('own', 'none', 'foreign');
  const step = fc.tuple(fc.nat(2), kind, fc.nat(OPTIONS.windowMs / 4));
  const property = fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
    const table = fresh();
    const times = new Map<number, { own: number; foreign: number; none: number }>();
    let now = NOW;
    for (const [peer, evidence, passMs] of steps) {
      now += passMs;
      table.learn(outsider(peer), evidence, now);
      const seen = times.get(peer) ?? { own: 0, foreign: 0, none: 0 };
      times.set(peer, { ...seen, [evidence]: now });
    }
    for (const [peer, { own, foreign }] of times) {
      const { proven, foreign: cut, ambiguous } = table.recall(outsider(peer), now);
      const lately = own > 0 && now - own <= OPTIONS.windowMs;
      if (proven !== (lately && (ambiguous || own >= foreign))) return false;
      if (cut !== (!ambiguous && foreign > own && now - foreign <= OPTIONS.foreignMs)) return false;
      if (ambiguous && (own === 0 || foreign === 0)) return false;
    }
    return table.evictions() === 0;
  });
  await t.resolves(fc.assert(property, PROPERTY));
});

t.test('unlabelled frames are counted, and again after a window without any', async (t) => {
  const table = fresh();
  const of = (nowMs: number) => table.records(nowMs).find(({ port }) => port === 0)?.unlabelled;
  for (const atMs of [0, 10, OPTIONS.windowMs + 10]) table.unlabelled(PEER, NOW + atMs);
  const lastMs = NOW + OPTIONS.windowMs + 10;
  t.strictSame(of(lastMs), { count: 3, sinceMs: NOW, lastMs });
  t.strictSame(table.recall(PEER, lastMs), { proven: false, foreign: false, ambiguous: false }, 'they prove nothing');
  t.strictSame(of(lastMs + OPTIONS.windowMs)?.count, 3);
  table.learn(PEER, 'own', lastMs + OPTIONS.windowMs + 1);
  t.equal(of(lastMs + OPTIONS.windowMs + 1), undefined, 'too long ago, though the record lives');
  table.unlabelled(PEER, lastMs + OPTIONS.windowMs + 1);
  matches(t, of(lastMs + OPTIONS.windowMs + 1), { count: 1, sinceMs: lastMs + OPTIONS.windowMs + 1 });
  t.equal(table.records(NOW).find(({ port }) => port === 0)?.lastNoneMs, 0, 'a datagram is no TCP exchange');
});

t.test('whoever is absolved is no foreigner any more; nobody is remembered for it', async (t) => {
  const table = after(['own', 0], ['foreign', 10]);
  table.clearForeign(PEER, NOW + 11);
  t.strictSame(table.recall(PEER, NOW + 11), { proven: true, foreign: false, ambiguous: false });
  table.learn(PEER, 'foreign', NOW + 12);
  t.equal(table.recall(PEER, NOW + 12).foreign, true, 'until it shows a foreign label again');
  table.clearForeign(address('10.0.0.8'), NOW);
  t.equal(table.records(NOW + 12).length, 1);
});

t.test('what speaks against a member outlives unknown peers; losing it is told, losing theirs is not', async (t) => {
  const table = fresh({ ...OPTIONS, peers: 2 });
  table.unlabelled(PEER, NOW);
  for (let i = 0; i < 5_000; i++) table.learn(outsider(i), 'none', NOW + i);
  t.equal(table.records(NOW + 5_000).find(({ unlabelled }) => unlabelled !== undefined)?.address, '10.0.0.7');
  t.ok(table.evictions() > 4_000);
  t.equal(table.lastLossMs(), 0, 'nothing that matters is lost');
  for (let i = 0; i < 8; i++) table.learn(outsider(i), 'own', NOW + 6_000 + i);
  t.equal(table.lastLossMs(), NOW + 6_007, 'proven peers need its room');
  table.learn(outsider(9), 'none', NOW + 7_000);
  t.equal(table.lastLossMs(), NOW + 6_007, 'an outsider that finds no room is no loss');
  table.unlabelled(PEER, NOW + 8_000);
  t.equal(table.lastLossMs(), NOW + 8_000, 'what a member said finds none either');
});

t.test('a flood of spoofed unlabelled datagrams clears no foreigner, while its evidence is fresh', async (t) => {
  const table = fresh({ ...OPTIONS, peers: 2 });
  table.learn(PEER, 'foreign', NOW);
  for (let i = 0; i < 5_000; i++) table.unlabelled(outsider(i), NOW + 1 + i / 1_000);
  t.equal(table.recall(PEER, NOW + 6).foreign, true);
  const later = NOW + OPTIONS.foreignMs + 1;
  for (let i = 0; i < 20; i++) table.unlabelled(outsider(i), later);
  t.equal(
    table.records(later).find(({ lastForeignMs }) => lastForeignMs > 0),
    undefined,
    'it goes first then',
  );
});

t.test('a lock that cannot be had loses what was to be written, and says so where it matters', async (t) => {
  const buffer = new ArrayBuffer(peerTableBytes(OPTIONS.peers));
  const table = createPeerTable(buffer, OPTIONS);
  Atomics.store(new Int32Array(buffer), 0, (Math.floor(NOW) % 2 ** 30) + 1);
  table.learn(PEER, 'none', NOW);
  t.strictSame([table.evictions(), table.lastLossMs()], [1, 0]);
  table.learn(PEER, 'own', NOW);
  t.strictSame([table.evictions(), table.lastLossMs()], [2, NOW]);
});

const addressOf = (k: number) => new Uint8Array(16).fill(k + 1);
const table = (options: { peers: number; windowMs: number; foreignMs: number } = OPTIONS) =>
  createPeerTable(new ArrayBuffer(peerTableBytes(options.peers)), options);

t.test('a stamp is written again once it is no longer fresh, and not before', async (t) => {
  for (const [windowMs, freshMs] of [
    [600_000, STAMP_FRESH_MS],
    [1_000, 10],
  ] as const) {
    const peers = table({ ...OPTIONS, windowMs });
    const known = peers.handle(addressOf(1), 7946);
    const stamps = (nowMs: number) =>
      peers.records(nowMs).map(({ lastOwnMs, lastSentMs }) => Math.max(lastOwnMs, lastSentMs) - NOW);
    for (const [atMs, wanted] of [
      [0, 0],
      [freshMs - 1, 0],
      [freshMs, freshMs],
      [freshMs + 1, freshMs],
    ] as const) {
      known.learn('own', NOW + atMs);
      known.sent(NOW + atMs);
      t.strictSame(stamps(NOW + atMs), [wanted, wanted], `after ${atMs} ms of ${windowMs}`);
    }
  }
});

t.test('the first stamps of a clock that has just begun are written', async (t) => {
  const peers = table();
  const known = peers.handle(addressOf(1), 7946);
  known.learn('own', 5);
  known.sent(5);
  t.equal(known.memory(5), MEMORY.proven);
  t.ok(known.expectsAnswer(5));
});

t.test('the own label that follows a foreign one is learned, however soon', async (t) => {
  const known = table().handle(addressOf(1), 7946);
  known.learn('own', NOW);
  known.learn('foreign', NOW + 10);
  t.equal(known.memory(NOW + 10), MEMORY.foreign);
  known.learn('own', NOW + 20);
  t.equal(known.memory(NOW + 20) & (MEMORY.proven | MEMORY.foreign), MEMORY.proven);
});

t.test('while its slot changes hands a peer is nobody, and itself afterwards', async (t) => {
  const buffer = new ArrayBuffer(peerTableBytes(OPTIONS.peers));
  const peers = createPeerTable(buffer, OPTIONS);
  const known = peers.handle(addressOf(1), 0);
  known.learn('own', NOW);
  t.equal(known.memory(NOW), MEMORY.proven);
  const cells = new Int32Array(buffer);
  // Its sequence number: the cell before the one that holds port + 1.
  const at = cells.findIndex((cell, i) => i >= 16 && (i - 16) % 24 === 0 && cells[i + 1] === 1 && cell > 0);
  cells[at] = (cells[at] ?? 0) + 1;
  t.equal(known.memory(NOW), 0);
  t.notOk(known.expectsAnswer(NOW));
  cells[at] = (cells[at] ?? 0) + 1;
  t.equal(known.memory(NOW), MEMORY.proven, 'the number moved on, the key is the same');
});

t.test('a record that never stays in one hand is given up', async (t) => {
  let looks = 0;
  const restless = {
    find() {
      looks++;
      return 0;
    },
    time: () => NOW,
    holds: () => false,
  };
  const known = new PeerHandle(restless as unknown as Records, OPTIONS, addressOf(1), 0);
  t.equal(known.memory(NOW), 0, 'nothing is known of it');
  t.ok(looks > 1 && looks < 10, `after ${looks} looks`);
});

type Step =
  | { readonly do: 'learn'; readonly peer: number; readonly evidence: SentLabel }
  | { readonly do: 'sent' | 'unlabelled' | 'look'; readonly peer: number }
  | { readonly do: 'wait'; readonly ms: number };

const PEERS = 24;
const peer = fc.nat({ max: PEERS - 1 });
const STEP: fc.Arbitrary<Step> = fc.oneof(
  fc.record({
    ...{ do: fc.constant('learn' as const), peer },
    evidence: fc.constantFrom<SentLabel>('own', 'none', 'foreign'),
  }),
  fc.record({ do: fc.constantFrom('sent' as const, 'unlabelled' as const, 'look' as const), peer }),
  fc.record({ do: fc.constant('wait' as const), ms: fc.constantFrom(1, 30, 101, 6_000, 700_000) }),
);

const portOf = (k: number) => 7946 + (k & 1);
const placeOf = (k: number) => addressOf(k >> 1);

function apply(step: Exclude<Step, { do: 'wait' }>, known: PeerHandle, nowMs: number): unknown {
  if (step.do === 'learn') return known.learn(step.evidence, nowMs);
  if (step.do === 'sent') return known.sent(nowMs);
  if (step.do === 'unlabelled') return known.unlabelled(nowMs);
  return [known.memory(nowMs), known.expectsAnswer(nowMs)];
}

t.test(
  'kept or found again each time: the same answers and the same records, in a table that is far too small',
  async (t) => {
    const options = { ...OPTIONS, peers: 2 };
    let evicted = 0;
    await t.resolves(
      fc.assert(
        fc.property(fc.array(STEP, { minLength: 20, maxLength: 150, size: 'max' }), (steps) => {
          const [kept, anew]: PeerTable[] = [table(options), table(options)];
          if (kept === undefined || anew === undefined) throw new Error('no tables');
          const known = Array.from({ length: PEERS }, (_, k) => kept.handle(placeOf(k), portOf(k)));
          let nowMs = NOW;
          for (const step of steps) {
            if (step.do === 'wait') {
              nowMs += step.ms;
              continue;
            }
            const fresh = anew.handle(placeOf(step.peer), portOf(step.peer));
            deepStrictEqual(apply(step, known[step.peer] as PeerHandle, nowMs), apply(step, fresh, nowMs));
          }
          deepStrictEqual(kept.records(nowMs), anew.records(nowMs));
          deepStrictEqual(kept.evictions(), anew.evictions());
          evicted += kept.evictions();
        }),
        PROPERTY,
      ),
    );
    t.ok(evicted > 2.5 * PROPERTY.numRuns, `${evicted} evictions`);
  },
);

const SCRIPT = new URL('./hammer.ts', import.meta.url);
const THREADS = 2;
const HAMMER_MS = 1_000;

t.test('two threads over one table never see a torn key, nor a time of another key', async (t) => {
  const buffer = new SharedArrayBuffer(peerTableBytes(HAMMERED.peers));
  const barrier = new SharedArrayBuffer(8);
  Atomics.store(new Int32Array(barrier), 1, THREADS);
  const workers = Array.from({ length: THREADS }, (_, i) => {
    const workerData: HammerData = { buffer, barrier, forMs: HAMMER_MS, seed: i + 1 };
    return new Worker(SCRIPT, { workerData });
  });
  t.teardown(() => Promise.all(workers.map((worker) => worker.terminate())));
  const results = await Promise.all(workers.map(async (worker) => (await once(worker, 'message'))[0] as HammerResult));
  for (const { writes, reads, wrong } of results) {
    t.strictSame(wrong, []);
    t.ok(writes > 1_000 && reads > 1_000, `${writes} writes, ${reads} reads`);
  }
  const table = createPeerTable(buffer, HAMMERED);
  t.ok(table.evictions() > 100, `${table.evictions()} evictions: the keys fought for the slots`);
  t.equal(new Int32Array(buffer)[0], 0, 'the lock is free');
});

const TWO_PEERS = { peers: 2, windowMs: 600_000, foreignMs: 10_000 } as const;
const peerOf = (k: number) => new Uint8Array(16).fill(k);

t.test('a lock is had once, and again when it was released', async (t) => {
  const cells = new Int32Array(2);
  const token = takeLock(cells, 1, NOW);
  t.not(token, 0);
  t.equal(takeLock(cells, 1, NOW + 1), 0, 'spinning is bounded');
  releaseLock(cells, 1, token);
  t.strictSame([...cells], [0, 0]);
  t.not(takeLock(cells, 1, NOW + 1), 0);
});

t.test('the lock of a dead thread is taken over, that of a busy one is not', async (t) => {
  const cells = new Int32Array(1);
  const dead = takeLock(cells, 0, NOW);
  t.equal(takeLock(cells, 0, NOW + LOCK_STALE_MS), 0, 'not before its time');
  t.equal(takeLock(cells, 0, NOW - 60_000), 0, 'nor by one whose clock is behind');
  const heir = takeLock(cells, 0, NOW + LOCK_STALE_MS + 1);
  t.not(heir, 0);
  releaseLock(cells, 0, dead);
  t.equal(cells[0], heir, 'a late release of the dead one frees nothing');
  releaseLock(cells, 0, heir);
  t.equal(cells[0], 0);
});

t.test('a lock is taken over also when the clock of the tokens turns over', async (t) => {
  const turn = 2 ** 30;
  const end = Math.ceil(NOW / turn) * turn - 10;
  const cells = new Int32Array(1);
  t.not(takeLock(cells, 0, end), 0);
  t.equal(takeLock(cells, 0, end + 100), 0);
  t.not(takeLock(cells, 0, end + LOCK_STALE_MS + 1), 0);
});

t.test('a peer table whose lock is held drops what it would learn, counted, and still answers', async (t) => {
  const buffer = new SharedArrayBuffer(peerTableBytes(TWO_PEERS.peers));
  const table = createPeerTable(buffer, TWO_PEERS);
  table.learn(peerOf(1), 'own', NOW);
  takeLock(new Int32Array(buffer), 0, NOW);
  table.learn(peerOf(2), 'own', NOW + 1);
  t.equal(table.evictions(), 1);
  t.equal(table.recall(peerOf(2), NOW + 1).proven, false);
  t.equal(table.recall(peerOf(1), NOW + 1).proven, true, 'readers need no lock');
  table.learn(peerOf(2), 'own', NOW + LOCK_STALE_MS + 1);
  t.equal(table.recall(peerOf(2), NOW + LOCK_STALE_MS + 1).proven, true, 'a dead holder is replaced');
});

t.test('a record that a dead thread left half written is nothing, and is written again', async (t) => {
  const buffer = new SharedArrayBuffer(peerTableBytes(TWO_PEERS.peers));
  const table = createPeerTable(buffer, TWO_PEERS);
  table.learn(peerOf(1), 'own', NOW);
  const ints = new Int32Array(buffer);
  const seqs = Array.from({ length: slotsFor(TWO_PEERS.peers) }, (_, slot) => 16 + slot * 26);
  const written = seqs.filter((cell) => ints[cell] !== 0);
  t.equal(written.length, 1, 'one record of 104 bytes after a header of 64');
  for (const cell of written) ints[cell] = (ints[cell] ?? 0) + 1;
  t.equal(table.recall(peerOf(1), NOW).proven, false);
  t.strictSame(table.records(NOW), []);
  table.learn(peerOf(1), 'none', NOW + 1);
  matches(t, table.records(NOW + 1), [{ lastOwnMs: 0, lastNoneMs: NOW + 1 }]);
  t.equal(table.records(NOW + 1).length, 1);
});

const OFFSET = 8;

t.test('what was added is visited once, in order, also by another view of the buffer', async (t) => {
  await t.resolves(
    fc.assert(
      fc.property(fc.integer({ min: 1, max: 40 }), fc.array(fc.nat(319), { maxLength: 60 }), (eights, picked) => {
        const slots = eights * 8;
        const buffer = new SharedArrayBuffer(OFFSET + usedSlotsBytes(slots) + 4);
        const used = new UsedSlots(buffer, OFFSET, slots);
        const added = picked.filter((slot) => slot < slots);
        for (const slot of added) used.add(slot);
        const seen: number[] = [];
        new UsedSlots(buffer, OFFSET, slots).each((slot) => seen.push(slot));
        const wanted = [...new Set(added)].sort((a, b) => a - b);
        const outside = [...new Int32Array(buffer, 0, OFFSET / 4), new Int32Array(buffer).at(-1)];
        return JSON.stringify(seen) === JSON.stringify(wanted) && outside.every((word) => word === 0);
      }),
      PROPERTY,
    ),
  );
});

t.test('the last bit of a word, which makes it negative, is a slot as the others', async (t) => {
  const used = new UsedSlots(new ArrayBuffer(usedSlotsBytes(64)), 0, 64);
  for (let slot = 0; slot < 64; slot++) used.add(slot);
  const seen: number[] = [];
  used.each((slot) => seen.push(slot));
  t.strictSame(
    seen,
    Array.from({ length: 64 }, (_, slot) => slot),
  );
});

t.test('records about ports can be left out', async (t) => {
  const table = after(['own', 0]);
  table.sent(PEER, 7946, NOW);
  t.equal(table.records(NOW).length, 2);
  t.strictSame(
    table.records(NOW, 'addresses').map(({ port }) => port),
    [0],
  );
});
