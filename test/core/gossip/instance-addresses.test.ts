/** Instances with a wrong address, and instance IDs that several processes use. */

import t from 'tap';
import { OVERWRITES } from '../../../src/core/gossip/duplicate-ids.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { withWrongAddress } from '../../../src/core/gossip/wrong-instance-addresses.ts';
import { alive, frame, recordPair, START_MS } from './frames.ts';
import { ringPair } from './merged-ring.ts';

function ring(...members: string[]) {
  const identity = { cidrs: [], names: [] };
  const gossip = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  for (const [i, address] of members.entries()) gossip.message(frame(), alive(`m-${i}`, address));
  let atMs = START_MS;
  return {
    /** After 5 s, gossip brings a heartbeat. By default it is new. */
    beat(id: string, address: string, writtenMs?: number) {
      atMs += 5_000;
      recordPair(gossip, frame({ atMs }), ringPair(id, address, writtenMs ?? atMs));
    },
    duplicates: (afterMs = 0) => gossip.duplicateIds(atMs + afterMs),
    wrong: (afterMs = 0) =>
      Array.from(
        withWrongAddress(gossip.instances(atMs).instances, gossip.members(atMs), atMs + afterMs, () => false),
        ({ id }) => id,
      ),
  };
}

t.test('an ID is a duplicate while new heartbeats alternate between addresses', async (t) => {
  const { beat, duplicates } = ring();
  for (let i = 0; i < 4; i++) {
    t.strictSame(duplicates(), []);
    beat('ingester', '10.0.0.1');
    beat('ingester', '10.0.0.2');
  }
  const addresses = ['10.0.0.1:9095', '10.0.0.2:9095'];
  t.strictSame(duplicates(), [{ key: 'collectors/ring', id: 'ingester', addresses }]);
  for (let ms = 0; ms <= OVERWRITES.keptMs; ms += 5_000) beat('ingester', '10.0.0.2');
  t.strictSame(duplicates(), []);
});

t.test('a restart is no duplicate, even if gossip repeats the old entry or the pod keeps moving', async (t) => {
  const { beat, duplicates } = ring();
  for (let i = 0; i < 8; i++) {
    beat('moved', '10.0.0.1', START_MS);
    beat('moved', '10.0.0.2');
  }
  t.strictSame(duplicates(), []);
  for (let i = 1; i < 15; i++) beat('crashing', `10.0.1.${i}`);
  t.strictSame(duplicates(), []);
});

t.test('a host-local address is wrong only for a running instance in a ring that spans hosts', async (t) => {
  const [spread, single] = [ring('10.0.0.1', '10.0.0.2'), ring('10.0.0.1', '127.0.0.1')];
  for (const { beat } of [spread, single, spread, single]) {
    beat('local', '127.0.0.1');
    beat('stopped', '127.0.0.2', START_MS);
    beat('named', 'ingester.test');
  }
  t.strictSame([spread.wrong(), single.wrong(), spread.wrong(60_000)], [['local'], [], []]);
});

t.test('an address is wrong if two running instances share it, but not if one has replaced the other', async (t) => {
  const { beat, wrong } = ring('10.0.0.1', '10.0.0.2');
  beat('old', '10.0.0.1');
  beat('old', '10.0.0.1');
  for (let i = 0; i < 8; i++) beat('new', '10.0.0.1');
  t.strictSame(wrong(), []);
  for (let i = 0; i < 5; i++) for (const id of ['a', 'b']) beat(id, '172.17.0.1');
  t.strictSame(wrong().sort(), ['a', 'b']);
});
