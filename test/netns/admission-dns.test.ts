/** Admission by DNS alone, at accept, with untouched members: who waits, who passes, who does not. */

import { readFileSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { NAME, plain, stand } from './admission-dns-kit.ts';
import { FAMILIES, FOREIGN, grown, type Member, until } from './transparent-kit.ts';

const skip = requireTools(LAB_TOOLS);

t.test('first frames of an unknown peer wait until DNS was asked about it', { skip }, async (t) => {
  // Nothing but outsiders makes the fence ask within the test.
  const { ours, fence, member, list, rejected } = await stand(t, 'dnswait', { dnsRefresh: '1h' });
  const known: Member[] = [];
  const join = async (name: string) => {
    known.push(await member(name));
    list(...known);
    return known.at(-1) as Member;
  };
  for (const family of FAMILIES) {
    const us = ours.host[family];
    const sender = await join(`udp-in-${family}`);
    matches(
      t,
      await ours.gets(/^udp/, () => sender.udp(us, 100)),
      containing(plain(sender.host, family)),
      `${family}: a datagram in`,
    );
    const reader = await join(`udp-out-${family}`);
    const got = await reader.gets(/^udp/, () => ours.udp(reader.host[family], 100));
    matches(t, got, containing(plain(ours.host, family)), `${family}: a datagram out`);
    const dialler = await join(`tcp-in-${family}`);
    matches(t, await dialler.tcp(us, 5_000), { error: undefined, bytes: 5_001 }, `${family}: a connection in`);
    const dialled = await join(`tcp-out-${family}`);
    matches(t, await ours.tcp(dialled.host[family], 5_000), { error: undefined, bytes: 5_001 }, `${family}: and out`);
  }
  t.equal(await rejected(), 0);
  t.equal(await fence.metric('waiting_frames'), 0, 'nobody waits any more');
  t.equal(await fence.metric('admission_dns_addresses', { name: NAME }), 2 * known.length);
});

t.test('an outsider that DNS does not list is rejected, in both directions, and counted', { skip }, async (t) => {
  const { dns, ours, member, list, rejected } = await stand(t, 'dnsoutsider', { dnsRefresh: '1h' });
  const [friend, outsider] = [await member('friend'), await member('outsider')];
  list(friend);
  for (const family of FAMILIES) {
    const [us, them] = [ours.host[family], outsider.host[family]];
    const refused = await outsider.tcp(us, 100);
    matches(t, refused.text ?? '', /is not accepted|not admitted/, `${family}: told so`);
    matches(t, (await ours.tcp(them, 100)).text ?? '', /is not accepted|not admitted/, `${family}: nor dialled`);
    t.strictSame(await ours.during(() => outsider.udp(us, 100)), []);
    t.strictSame(await outsider.during(() => ours.udp(them, 100)), []);
    matches(
      t,
      await ours.gets(/^udp/, () => friend.udp(us, 100)),
      containing(plain(friend.host, family)),
      `${family}: not the friend`,
    );
  }
  for (const direction of ['inbound', 'outbound']) {
    for (const kind of ['stream', 'packet']) {
      await until(`${direction} ${kind}`, async () => (await rejected({ direction, kind })) === 2);
    }
  }
  const [askedBefore, startMs] = [dns.questions(), Date.now()];
  for (let i = 0; i < 50; i++) await outsider.udp(ours.host.ipv4, 10 + i);
  await until('fifty more', async () => (await rejected({ direction: 'inbound', kind: 'packet' })) === 52);
  // A round a second, of two questions that may each be repeated three times; the one before may have just begun.
  const rounds = Math.ceil((Date.now() - startMs) / 1_000) + 1;
  const asked = dns.questions() - askedBefore;
  t.ok(asked <= 8 * rounds, `asked about now and then, not for each frame: ${asked} questions in ${rounds} rounds`);
});

t.test('who left DNS is heard within the grace, and not after it', { skip }, async (t) => {
  const { ours, fence, member, list, rejected } = await stand(t, 'dnsleave', { dnsRefresh: '1s' }, '1h');
  const [stays, leaves] = [await member('stays'), await member('leaves')];
  list(stays, leaves);
  const us = ours.host.ipv4;
  const listed = (count: number) =>
    until(`${count} addresses`, async () => (await fence.metric('admission_dns_addresses', { name: NAME })) === count);
  await listed(4);
  matches(t, await ours.gets(/^udp/, () => leaves.udp(us, 100)), containing(plain(leaves.host, 'ipv4')));
  list(stays);
  await listed(2);
  matches(
    t,
    await ours.gets(/^udp/, () => leaves.udp(us, 100)),
    containing(plain(leaves.host, 'ipv4')),
    'its leave arrives',
  );
  matches(t, await leaves.tcp(us, 1_000), { error: undefined, bytes: 1_001 }, 'on either transport');
  matches(t, await ours.tcp(leaves.host.ipv4, 1_000), { error: undefined, bytes: 1_001 });
  t.equal(await rejected(), 0);
  writeFileSync(fence.configFile, readFileSync(fence.configFile, 'utf8').replace('"grace":"1h"', '"grace":"1s"'));
  process.kill(fence.process().pid, 'SIGHUP');
  const isRefused = async () => /is not accepted|not admitted/.test((await leaves.tcp(us, 100)).text ?? '');
  await t.resolves(until('the end of the grace', isRefused), 'after the grace');
  t.strictSame(await ours.during(() => leaves.udp(us, 100)), []);
  matches(t, await ours.gets(/^udp/, () => stays.udp(us, 100)), containing(plain(stays.host, 'ipv4')));
  // It was asked about a moment ago, and whoever DNS did not name just now is not asked about again within a second.
  list(stays, leaves);
  await listed(4);
  matches(
    t,
    await ours.gets(/^udp/, () => leaves.udp(us, 100)),
    containing(plain(leaves.host, 'ipv4')),
    'and when it is back',
  );
});

t.test('without a wait the first frame is lost, and DNS is asked all the same', { skip }, async (t) => {
  const { ours, fence, member, list, rejected } = await stand(t, 'dnsnowait', {
    dnsRefresh: '1h',
    strangerWait: '0ms',
  });
  const late = await member('late');
  list(late);
  t.strictSame(await ours.during(() => late.udp(ours.host.ipv4, 100)), []);
  t.equal(await grown(1, rejected), 1);
  await until('listed', async () => (await fence.metric('admission_dns_addresses', { name: NAME })) === 2);
  matches(t, await ours.gets(/^udp/, () => late.udp(ours.host.ipv4, 100)), containing(plain(late.host, 'ipv4')));
});

t.test(
  'an address that showed a foreign label is ours again once DNS lists it anew, and not before',
  { skip },
  async (t) => {
    const { ours, fence, member, list } = await stand(t, 'dnsrecycled', { dnsRefresh: '1h', foreignEvidence: '5m' });
    const [stale, recycled] = [await member('stale'), await member('recycled')];
    const us = ours.host.ipv4;
    const byForeign = () => fence.metric('rejected_total', { reason: 'peer_foreign' });
    list(stale);
    matches(t, await ours.gets(/^udp/, () => stale.udp(us, 100)), containing(plain(stale.host, 'ipv4')));
    for (const { tcp } of [stale, recycled])
      matches(t, (await tcp(us, 100, { prefix: `${FOREIGN}08` })).text ?? '', /label/);
    t.strictSame(await ours.during(() => stale.udp(us, 100)), [], 'listed all the time: the listing may be stale');
    t.equal(await grown(1, byForeign), 1);
    list(stale, recycled);
    matches(
      t,
      await ours.gets(/^udp/, () => recycled.udp(us, 100)),
      containing(plain(recycled.host, 'ipv4')),
      'anew: its pod is ours',
    );
    matches(t, await ours.tcp(recycled.host.ipv4, 100), { error: undefined, bytes: 101 });
    t.equal(await byForeign(), 1);
    t.strictSame(await ours.during(() => stale.udp(us, 100)), [], 'the other one is not absolved');
  },
);
