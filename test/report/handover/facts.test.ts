import t from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import { memberFactsOf } from '../../../src/report/handover/facts.ts';
import { handoverWithoutLeader, processFactsOf } from '../../../src/report/handover/without-leader.ts';
import { row, situation } from '../../control/adoption/readiness/evidence-rows.ts';
import { fenceState, IDLE, type StateChange } from '../../control/fence/state-kit.ts';
import { matches } from '../../matches.ts';
import { member, RING } from './kit.ts';

function fence(change: StateChange): FenceState {
  return fenceState({ ...change, config: { learnedModes: ['sends', 'takes', 'wire'], ...change.config } }).fence;
}

function knowing(...known: Parameters<typeof situation>): StateChange {
  return { adoption: { evidence: { situation: () => situation(...known) } } };
}

function withMeta(...meta: number[]): StateChange {
  const gossip = { app: () => 'app-0', member: () => ({ meta: Uint8Array.from(meta) }) };
  return { inspection: { gossip: gossip as unknown as GossipView } };
}

t.test('a fence reports what it has learned about its app', async (t) => {
  const learned = { label: Buffer.from('x'), wire: 'own', takesAny: true } as const;
  matches(t, memberFactsOf({ ...fence({}), app: { learned } }), { appLabel: '78', takesAny: true, isIdle: false });
  t.equal(memberFactsOf(fence({})).appLabel, undefined);
  t.equal(memberFactsOf(fence(IDLE)).isIdle, true);
  t.equal(memberFactsOf(fence(withMeta(0xff, 0x80))).isSerf, true);
  t.equal(memberFactsOf(fence(withMeta())).isSerf, false);
});

t.test('a fence says why it cannot detect the label', async (t) => {
  const why = (change: StateChange) => memberFactsOf(fence(change)).whyUndetectable;
  const endpoint = { address: '127.0.0.1', port: 7946 };
  t.equal(why({}), undefined);
  matches(t, why({ config: { mode: { kind: 'listen', listen: endpoint, app: endpoint } } }), /listen mode/);
  matches(t, why({ config: { learnedModes: [] } }), /^app\.sends is set/);
  matches(t, why({ config: { learnedModes: ['sends', 'wire'] } }), /^app\.takes is set/);
  matches(t, why(knowing([], { inspects: false })), /^inspection is off/);
  matches(t, why(knowing([], { sealedWithoutKeys: true })), /gossip key/);
});

t.test('a sidecar expects a report for every alive member and listed pod', async (t) => {
  const rows = [
    row({ name: 'app-0', address: '10.0.0.1' }),
    row({ name: 'app-1', address: '10.0.0.2', listed: false }),
    row({ name: 'gone', address: '10.0.0.3', state: 'left', listed: false }),
  ];
  const idle = [row({ name: undefined, address: '10.0.0.4', state: undefined, listed: true })];
  const local = processFactsOf([fence({ ...withMeta(), ...knowing(rows, { idle }) })]);
  t.strictSame(local.others, [
    { name: 'app-1', address: '10.0.0.2' },
    { name: undefined, address: '10.0.0.4' },
  ]);
  const decide = (name: string) => {
    const peers = new Map([
      ['10.0.0.2', { members: [member(name, RING)], adoptsLabel: false }],
      ['10.0.0.4', { members: [{ ...member('gossip', ''), isIdle: true }], adoptsLabel: false }],
    ]);
    const ring = { id: RING, verdict: { kind: 'own' } };
    return handoverWithoutLeader(ring, { ...local, members: [member('app-0', RING)] }, peers);
  };
  matches(t, decide('app-1'), { state: 'idle_pods', done: 2, reasons: [/checked: 10\.0\.0\.4\./] });
  matches(t, decide('another'), { state: 'needed', reasons: [/^No report for app-1\./] });
});
