/** Our own dead members and instances raise no suspicion of a merge, and hide no foreigner. */

import t from 'tap';
import { suspectInstancesOf } from '../../../src/control/ring/deviations.ts';
import { createGossipView, type GossipViewOptions } from '../../../src/core/gossip/view.ts';
import { fenceState } from '../../control/fence/state-kit.ts';
import { alive, dead, foreignFrame, frame, recordPair, START_MS, suspect } from './frames.ts';
import { otherPods, podAt } from './merge/pods.ts';
import { ringPair } from './merged-ring.ts';

const [STAYS, DIES, ELSEWHERE] = ['10.0.0.1', '10.0.0.3', '10.0.9.9'];
const listing = (...dns: string[]) => ({ cidrs: [], names: [], dns });

/** A fence whose ring has ingester-1. */
function scene(change: Partial<GossipViewOptions> = {}) {
  let atMs = START_MS;
  const gossip = createGossipView({
    startedMs: atMs,
    identity: listing(STAYS),
    graceMs: 60_000,
    proven: () => false,
    ...change,
  });
  const { fence } = fenceState({ inspection: { gossip }, context: { now: () => atMs } });
  const hear = (message: Parameters<typeof gossip.message>[1]) => gossip.message(frame({ atMs }), message);
  hear(alive('ingester-1', STAYS));
  return {
    gossip,
    hear,
    beat: (id: string, address: string, beatMs = atMs) =>
      recordPair(gossip, frame({ atMs }), ringPair(id, address, beatMs)),
    table: () => gossip.tableRead(frame({ atMs }), { header: { join: false }, names: [] }),
    claim: (name: string, address: string) => gossip.message(foreignFrame('dev', { atMs }), alive(name, address)),
    /** The warnings and the odd instances, some minutes later. */
    later(minutes = 2) {
      atMs += minutes * 60_000;
      const warnings = gossip.warnings(atMs).map(({ kind }) => `warning of ${kind}`);
      return [...warnings, ...suspectInstancesOf(fence).map(({ kind }) => kind)];
    },
  };
}

function afterDeathOf(name: string) {
  const ring = scene({ identity: listing(STAYS, DIES) });
  ring.hear(alive(name, DIES));
  ring.beat(name, DIES);
  ring.later(6);
  ring.hear(dead(name));
  ring.gossip.setIdentity(listing(STAYS));
  return ring;
}

const SUSPECTED = ['warning of instance', 'outside'];

t.test('our dead instance only lacks its member, also once that is forgotten', async (t) => {
  const { later, beat } = afterDeathOf('compactor');
  t.strictSame(later(), ['no_member']);
  for (const beatMs of [START_MS - 5_000, START_MS]) beat('compactor', DIES, beatMs);
  t.strictSame(later(), ['no_member'], 'old heartbeats are no sign of life');
  t.strictSame(later(30), ['no_member']);
});

t.test('a foreigner of the same name is not hidden', async (t) => {
  for (const address of [DIES, ELSEWHERE]) {
    const [leaked, merged] = [afterDeathOf('ingester-0'), afterDeathOf('ingester-0')];
    leaked.beat('ingester-0', address);
    t.strictSame(leaked.later(), SUSPECTED, `its instance at ${address}`);
    merged.later();
    merged.hear(alive('ingester-0', address));
    t.ok(merged.later().includes('warning of member'), `its member at ${address}`);
  }
});

t.test("the next owner of a dead member's address was never ours, although DNS still listed it", async (t) => {
  const { gossip, hear, beat, later } = scene({ identity: listing(STAYS, DIES) });
  for (const message of [alive('ingester-3', DIES), dead('ingester-3'), alive('dev', DIES)]) hear(message);
  beat('dev', DIES);
  later(1);
  hear(dead('dev'));
  gossip.setIdentity(listing(STAYS));
  t.strictSame(later(), SUSPECTED);
});

t.test('a fence that starts after the death goes by the name', async (t) => {
  const found = (id: string, change?: Partial<GossipViewOptions>) => {
    const ring = scene(change);
    ring.hear(alive('querier-7d9f8b6c5d-x2x4z-0123abcd', STAYS));
    ring.beat(id, DIES);
    return ring;
  };
  t.strictSame(found('ingester-3').later(), ['no_member']);
  t.strictSame(found('querier-5c6b7d8f9-bq7wn').later(), ['no_member']);
  t.strictSame(found('dev-ingester-3').later(), SUSPECTED);
  t.strictSame(found('ingester-3', { identity: { ...listing(STAYS), names: ['*-1', 'q*'] } }).later(), SUSPECTED);
  const beating = found('ingester-3');
  beating.beat('ingester-3', DIES, START_MS + 5_000);
  t.strictSame(beating.later(30), SUSPECTED, 'it was alive outside of the rules');
  const claimed = found('ingester-3');
  claimed.claim('ingester-3', DIES);
  t.strictSame(claimed.later(6), ['warning of instance', 'foreign']);
  const pods = otherPods(podAt('ingester-3', [DIES]));
  t.strictSame(found('ingester-3', { quarantineScope: () => ({ byGossip: false, pods }) }).later(), [
    'warning of instance',
    'foreign',
  ]);
});

t.test("a pod's run before a reboot is ours once it is suspected, or no table has it", async (t) => {
  const [suspected, vanished] = [scene(), scene()];
  for (const { hear, later } of [suspected, vanished]) {
    hear(alive('ingester-1-0123abcd', DIES));
    t.strictSame(later(), ['warning of member']);
  }
  suspected.hear(suspect('ingester-1-0123abcd'));
  vanished.table();
  t.strictSame([suspected.later(), vanished.later()], [[], []]);
  suspected.gossip.frame(frame({ peer: { address: DIES, port: 7946 } }), undefined);
  t.strictSame(suspected.later(), ['warning of member'], 'a suspect that has spoken to us may be alive');
});
