import t from 'tap';
import { type AddressKnowledge, blockedPeerOf, recordRejection } from '../../../src/control/health/blocked-peers.ts';
import { type FailureSeries, PeerHistory } from '../../../src/core/gossip/history/peer-history.ts';
import type { Rejection } from '../../../src/proxy/contract.ts';
import { matches } from '../../matches.ts';
import { row } from '../adoption/readiness/evidence-rows.ts';
import { rejection } from '../telemetry/helpers.ts';

const START_MS = 1_000_000;
const JOIN = { direction: 'inbound', transport: 'native', kind: 'stream', reason: 'label_missing' } as const;
const EVERY_5_S = Array.from({ length: 11 }, (_, i) => 5 * i);

const JOINER: AddressKnowledge = {
  row: undefined,
  isAllowed: true,
  isListStale: false,
  seemsForeign: false,
  isAppAlone: false,
  isMissing: false,
};

type RejectionSeries = FailureSeries<'rejection'>;

/** Returns the series that are reported for a listed address. */
function ongoing(seconds: readonly number[], nowS: number, change: Partial<Rejection> = {}, isMissing = false) {
  const history = new PeerHistory();
  for (const second of seconds)
    recordRejection(history, { ...rejection({}), ...JOIN, ...change, atMs: START_MS + second * 1_000 }, true);
  const known = { ...JOINER, row: row({ listed: true, state: undefined }), isMissing };
  return history.lasting('rejection').filter((series) => blockedPeerOf(series, known, START_MS + nowS * 1_000));
}

t.test('rejections count while they keep coming', async (t) => {
  t.equal(ongoing(EVERY_5_S, 55).length, 1);
  t.equal(ongoing(EVERY_5_S, 71).length, 0, 'frequent attempts have stopped');
  t.equal(ongoing(EVERY_5_S, 3_600, {}, true).length, 1, 'the member has given up, and is still missing');
  t.equal(ongoing(EVERY_5_S, 3_600, { reason: 'peer_not_admitted' }, true).length, 0, 'the allowlist has changed');
  t.equal(ongoing([0, 2, 6, 14, 24, 50], 104).length, 1, 'the backoff grows');
  t.equal(ongoing([0, 60], 125).length, 1, 'the next slow attempt is not overdue yet');
  t.equal(ongoing([0, 10, 20, 30], 30).length, 0, 'too short');
  t.equal(ongoing([0, 100], 100).length, 0, 'two incidents');
});

t.test('only real rejections of gossip from a verified sender count', async (t) => {
  const counted = (change: Partial<Rejection>) => ongoing(EVERY_5_S, 50, change).length === 1;
  t.notOk(counted({ wouldRejectAt: 'accept' }));
  t.notOk(counted({ kind: 'packet' }), 'a datagram');
  t.ok(counted({ kind: 'packet', transport: 'dskit' }), 'a packet over TCP');
  t.notOk(counted({ reason: 'stream_unknown_type' }), 'a scraper');
  t.notOk(counted({ reason: 'idle_timeout' }));
});

t.test('whose rejections they are', async (t) => {
  const series = ongoing(EVERY_5_S, 50)[0] as RejectionSeries;
  const isMember = (
    known: Partial<AddressKnowledge>,
    change: Partial<RejectionSeries['detail']> = {},
    count = series.count,
  ) =>
    blockedPeerOf({ ...series, count, detail: { ...series.detail, ...change } }, { ...JOINER, ...known }, series.lastMs)
      ?.isMember;
  const listed = row({ listed: true, state: undefined });
  t.equal(isMember({ row: listed }), true, 'a listed address');
  t.equal(isMember({ row: listed, seemsForeign: true }), false, 'a listed address with another label is unsure');
  t.equal(isMember({}), false, 'a joiner inside a CIDR is unsure');
  t.equal(isMember({}, { hasConnected: false }), undefined, 'it does not try to join');
  t.equal(isMember({ seemsForeign: true }), undefined, 'another ring inside the CIDR');
  t.equal(isMember({ isAllowed: false }), undefined, 'an address outside the allowlist');
  t.equal(isMember({ isAllowed: false, isListStale: true }), false, 'an outdated allowlist may lack a new member');
  const alone = { isAllowed: false, seemsForeign: true, isAppAlone: true };
  t.equal(isMember(alone, { isDestination: true }), false, 'the app has no one else, so it may be in the wrong ring');
  t.equal(isMember(alone), undefined, 'a foreign member contacts a single-member ring');
  t.equal(
    isMember({ ...alone, row: row({ listed: false, state: 'dead', isFormer: true }) }, { isDestination: true }),
    undefined,
    'a former member',
  );
  const fence = { outcome: 'fence', stage: 'enforce', starting: false, atMs: series.lastMs } as const;
  t.equal(isMember({ row: row({ listed: false, fence }), isAllowed: false }), true, 'it has a fence of this ring');
  const unlisted = row({ listed: false, fence: undefined, changedMs: 0 });
  t.equal(isMember({ row: unlisted }), true, 'an alive member inside a CIDR has sent the label');
  t.equal(isMember({ row: { ...unlisted, state: 'dead' } }), false, 'a dead one is unsure');
  t.equal(
    isMember({ row: { ...unlisted, ownMs: 0, hasRecentOwnLabel: false, probe: undefined } }),
    false,
    'so is one without proof',
  );
  t.equal(
    isMember({ row: { ...unlisted, fence: { ...fence, atMs: 1 } }, isAllowed: false }),
    undefined,
    'its fence responded before',
  );
  t.equal(isMember({ row: { ...listed, foreignLabel: Buffer.from('green') } }), false, 'its member is foreign');
  t.equal(isMember({ isAllowed: false }, { isDestination: true }), undefined, 'the app has other peers');
  const alive = row({ listed: true, state: 'alive', changedMs: 0 });
  t.equal(isMember({ row: alive }), true);
  t.equal(isMember({ row: alive }, {}, 2), undefined, 'two incidents');
  t.equal(isMember({ row: { ...alive, changedMs: series.lastMs + 1 } }), undefined, 'it has joined since');
});

t.test('a series counts attempts, and records who connected to whom', async (t) => {
  const seconds = [0, 1, 2, 25, 26, 50];
  matches(t, ongoing(seconds, 50), [{ count: 3, detail: { hasConnected: true, isDestination: false } }]);
  matches(t, ongoing(seconds, 50, { direction: 'outbound' }), [
    { detail: { hasConnected: false, isDestination: true } },
  ]);
  matches(t, ongoing(seconds, 50, { direction: 'outbound', kind: 'packet' }), [{ detail: { isDestination: true } }]);
  matches(t, ongoing(seconds, 50, { transport: 'dskit', kind: 'packet' }), [{ detail: { hasConnected: false } }]);
  t.strictSame(ongoing([0, 76], 76), [], 'no pause is longer than 75 s');
});
