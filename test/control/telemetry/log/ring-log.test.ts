/** A line when a merge is found and one when it is over, and never a flood of them. */
import t from 'tap';
import {
  createMergeLog,
  createPeerLog,
  FENCE_GONE_MS,
  FINDING_LINES_MAX,
  LABEL_LOST_WORDS,
  PEER_LINE_EVERY_MS,
  PEER_LINES_MAX,
  STALE_DESTINATION_WORDS,
} from '../../../../src/control/telemetry/log/ring-log.ts';
import type { MergeAlarm } from '../../../../src/core/gossip/merge/alarms.ts';
import type { MergeWarning } from '../../../../src/core/gossip/merge/warnings.ts';
import { START_MS } from '../../../core/gossip/frames.ts';
import { mergedRing } from '../../../core/gossip/merged-ring.ts';
import { matches } from '../../../matches.ts';

function recorder() {
  const lines: string[] = [];
  const say = (level: string) => (fields: object, message: string) =>
    void lines.push(`${level} ${JSON.stringify(fields)} ${message}`);
  return { lines, log: { info: say('info'), warn: say('warn'), error: say('error') } };
}

t.test('one line for a finding, whatever happens again', async (t) => {
  const { lines, log } = recorder();
  const merges = createMergeLog(log);
  const ring = mergedRing();
  for (let second = 3; second < 9; second++) merges.logChanges('traces', ring, START_MS + second * 1_000);
  t.equal(lines.length, 2);
  matches(t, lines[1], /^error \{"fence":"traces"\} To separate the rings, /, 'no finding of its own');
  matches(
    t,
    lines[0],
    /^error \{"fence":"traces","finding":"merge_alarm"\} RINGS MERGED: b\\x07\\x221 at 10\.0\.0\.9:7946 .* introduced by/,
  );
  for (let second = 20; second < 30; second++) merges.logChanges('traces', ring, START_MS + second * 1_000);
  t.equal(lines.length, 3, 'the warning, once it is due');
  matches(t, lines[2], /^warn .*not in admit\.cidrs/);
  merges.logChanges('traces', { alarms: () => [], warnings: () => [] }, START_MS + 40_000);
  matches(t, lines.slice(3), [/^info .* 1 merge alarm cleared/, /^info .* 1 merge warning cleared/]);
  merges.logChanges('traces', ring, START_MS + 41_000);
  t.equal(lines.length, 8, 'what comes back is said again');
});

t.test('a whole cluster that merges is a few lines', async (t) => {
  const { lines, log } = recorder();
  const merges = createMergeLog(log);
  const [alarm] = mergedRing().alarms(START_MS + 3_000);
  if (alarm === undefined) throw new Error('no alarm');
  const alarms: MergeAlarm[] = Array.from({ length: 300 }, (_, i) => ({ ...alarm, name: `b-${i}` }));
  const warnings: MergeWarning[] = alarms.map(({ name, address }) => ({
    addressRules: 'admit.cidrs',
    kind: 'member',
    outside: 'name',
    name,
    address,
    key: undefined,
    leaving: false,
    sinceMs: 0,
  }));
  for (let i = 0; i < 3; i++) merges.logChanges('traces', { alarms: () => alarms, warnings: () => warnings }, 0);
  t.equal(lines.length, 2 * (FINDING_LINES_MAX + 1) + 1);
  matches(t, lines[FINDING_LINES_MAX], /295 more members belong to other clusters/);
  matches(t, lines.at(-2), /295 more members or hash ring instances may belong to another cluster/);
});

t.test('outsiders that came with a ring of their own: what to do is said with them', async (t) => {
  const { lines, log } = recorder();
  const merges = createMergeLog(log);
  const about = {
    addressRules: 'admit.dns',
    kind: 'member',
    outside: 'address',
    key: undefined,
    leaving: false,
  } as const;
  const alone: MergeWarning = { ...about, name: 'b-1', address: '10.0.0.9', sinceMs: 0 };
  merges.logChanges('traces', { alarms: () => [], warnings: () => [alone] }, 0);
  t.equal(lines.length, 1);
  const brought = { ...alone, name: 'b-2', broughtBy: { address: '10.0.0.8', port: 7946 } };
  merges.logChanges('traces', { alarms: () => [], warnings: () => [alone, brought] }, 0);
  matches(t, lines.slice(1), [/b-2 .*introduced by 10\.0\.0\.8:7946/, /^error .*To separate the rings/]);
  merges.logChanges('traces', { alarms: () => [], warnings: () => [] }, 0);
  const instance = { ...alone, kind: 'instance', key: 'collectors/ring', fromOtherRing: true } as const;
  merges.logChanges('traces', { alarms: () => [], warnings: () => [instance] }, 0);
  matches(
    t,
    lines.slice(-2),
    [/b-1 .*was in another ring before/, /^error .*To separate the rings/],
    'of an instance too',
  );
});

// A line for each peer that falls back, at most one a minute, and never a flood of them.

function warningRecorder(words = LABEL_LOST_WORDS) {
  const lines: string[] = [];
  const warn = (fields: object, message: string) => void lines.push(`${JSON.stringify(fields)} ${message}`);
  return { lines, look: createPeerLog('traces', () => words, warn).logChanges };
}

t.test('once a minute a peer, and only while it goes on', async (t) => {
  const { lines, look } = warningRecorder();
  const peer = (lastMs: number) => [{ name: 'a\n', address: '10.0.0.1', lastMs }];
  look(peer(1_000), 2_000);
  t.strictSame(lines, [
    '{"fence":"traces","peer":"10.0.0.1"} LABEL LOST: a\\x0a 10.0.0.1 stopped sending the cluster label, and now sends unlabelled gossip',
  ]);
  look(peer(5_000), 6_000);
  look(peer(5_000), 2_000 + 2 * PEER_LINE_EVERY_MS);
  t.equal(lines.length, 2, 'it went on, and a minute has passed');
  look(peer(5_000), 2_000 + 4 * PEER_LINE_EVERY_MS);
  t.equal(lines.length, 2, 'it was silent');
  look([], 2_000 + 5 * PEER_LINE_EVERY_MS);
  look(peer(9_000), 3_000 + 5 * PEER_LINE_EVERY_MS);
  t.equal(lines.length, 3, 'it had stopped, and begins anew');
});

t.test('a whole cluster that goes back is a few lines', async (t) => {
  const { lines, look } = warningRecorder();
  const peers = Array.from({ length: 20_000 }, (_, i) => ({ name: undefined, address: `a${i}`, lastMs: 1_000 }));
  look(peers, 2_000);
  t.equal(lines.length, PEER_LINES_MAX + 1);
  matches(t, lines.at(-1), /"more":19995.*LABEL LOST: 19995 more peers/);
});

t.test('who left DNS and is sent to', async (t) => {
  const { lines, look } = warningRecorder(STALE_DESTINATION_WORDS.dns);
  look([{ name: 'a', address: '10.0.0.1', lastMs: 1_000 }], 2_000);
  matches(t, lines, [/STALE DESTINATION: a 10\.0\.0\.1 is no longer in DNS, but the app still sends to it/]);
});

t.test('the fences of one ring log a finding once', async (t) => {
  const { lines, log } = recorder();
  const { logChanges } = createMergeLog(log, (fence) => fence.charAt(0));
  const alarms = mergedRing().alarms(START_MS + 3_000);
  const after = (fence: string, found: readonly MergeAlarm[], nowMs = 0) => {
    logChanges(fence, { alarms: () => found, warnings: () => [] }, nowMs);
    return lines.splice(0).length;
  };
  t.strictSame(
    ['a1', 'a2', 'b1', 'b2'].map((fence) => after(fence, alarms)),
    [2, 0, 2, 0],
  );
  t.strictSame([after('a1', []), after('a2', [])], [0, 1], 'it ends with the last fence that had it');
  t.equal(after('b1', [], FENCE_GONE_MS + 1), 1, 'a fence that is gone does not keep it');
});

t.test('a peer is logged again after a minute, if it has sent more frames or has been absent since', async (t) => {
  let lines = 0;
  const log = createPeerLog(
    'a',
    () => LABEL_LOST_WORDS,
    () => void lines++,
  );
  const linesAt = (seconds: number, ...lastTimes: number[]) => {
    lines = 0;
    log.logChanges(
      lastTimes.map((lastMs) => ({ name: undefined, address: '10.0.0.2', lastMs })),
      seconds * 1_000,
    );
    return lines;
  };
  t.strictSame([linesAt(0, 1), linesAt(30), linesAt(59, 2), linesAt(60, 2)], [1, 0, 0, 1]);
  t.strictSame([linesAt(200, 2), linesAt(201, 2), linesAt(202), linesAt(203, 2)], [0, 0, 0, 1]);
});
