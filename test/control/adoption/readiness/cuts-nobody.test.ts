/** Steps that cut nobody: in a ring of one, past dead members, and past quarantined foreigners. */
import t from 'tap';
import { gatherEvidence } from '../../../../src/control/adoption/readiness/evidence.ts';
import { markQuarantined, type QuarantineSources } from '../../../../src/control/adoption/readiness/quarantined.ts';
import { readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import {
  isSingleMemberRing,
  SILENCE_MS,
  type SingleMemberSources,
} from '../../../../src/control/adoption/readiness/single-member.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { type Cidr, createAdmission, NO_ADMISSION_RULES, parseCidr } from '../../../../src/core/policy/admission.ts';
import { alive, dead, frame } from '../../../core/gossip/frames.ts';
import { dnsRow, NOW_MS, row, situation, WINDOW_MS } from './evidence-rows.ts';

const admission = createAdmission({ ...NO_ADMISSION_RULES, cidrs: [parseCidr('10.0.0.0/24') as Cidr] });
const local = { has: (address: string) => address === '10.0.0.100', port: 7946 };
const COMMON = { nowMs: NOW_MS, windowMs: WINDOW_MS, admission, local };

t.test('a ring of one is an app that runs and has been silent', async (t) => {
  const alone = (change: Partial<SingleMemberSources>) =>
    isSingleMemberRing({
      ...COMMON,
      readySinceMs: NOW_MS - SILENCE_MS,
      evidence: [],
      members: [],
      traffic: () => [],
      ...change,
    });
  const none = { port: 7946, lastSentMs: 0, lastOwnMs: 0, lastNoneMs: 0, unlabelled: undefined };
  const traffic = (address: string, change: object) => ({ traffic: () => [{ ...none, address, ...change }] });
  const sent = { lastSentMs: NOW_MS };
  const heard = { unlabelled: { count: 1, sinceMs: NOW_MS, lastMs: NOW_MS } };
  t.equal(alone({}), true);
  t.equal(alone({ readySinceMs: 0 }), false, 'no app, or no kernel rules');
  t.equal(alone({ readySinceMs: NOW_MS - SILENCE_MS + 1 }), false, 'not for long enough');
  t.equal(alone({ evidence: [row()] }), false);
  t.equal(alone({ evidence: [dnsRow()] }), false);
  t.equal(alone(traffic('10.9.0.1', sent)), false, 'the app talks to somebody');
  t.equal(alone(traffic('10.0.0.100', { ...sent, port: 7947 })), false, 'even on its own host');
  t.equal(alone(traffic('10.0.0.1', heard)), false, 'an admitted peer talks to it');
  t.equal(alone(traffic('10.9.0.1', { lastOwnMs: NOW_MS })), false, 'a peer shows the label');
  t.equal(alone(traffic('10.9.0.1', { lastNoneMs: NOW_MS })), true, 'an outsider knocks');
  t.equal(alone(traffic('10.0.0.100', sent)), true, 'it joins itself');
  const members = [{ address: '10.9.0.1', port: 7946, state: 'dead' }] as const;
  t.equal(alone({ ...traffic('10.9.0.1', sent), members }), true, 'it dials a dead member');

  const accept = (change: object) => readiness('accept', situation([], { stage: 'observe', tableMs: 0, ...change }));
  t.equal(accept({}).readiness, 'unknown');
  t.equal(accept({ isSingleMember: true }).readiness, 'safe');
  t.equal(accept({ isSingleMember: true, dnsUnknown: [{ kind: 'dns', name: 'ring' }] }).readiness, 'unknown');
  t.equal(accept({ isSingleMember: true, inspects: false }).readiness, 'unknown');
});

t.test('members that died at addresses which are no longer listed are no evidence', async (t) => {
  const ring = createGossipView({ startedMs: 0, identity: { cidrs: [], names: [] }, graceMs: 0, proven: () => false });
  const [now, before] = [frame({ atMs: NOW_MS }), frame({ atMs: NOW_MS - 120_000 })];
  ring.message(now, alive('living', '10.9.0.1'));
  ring.message(before, alive('forgotten', '10.9.0.2'));
  ring.message(before, alive('still-heard', '10.9.0.3'));
  ring.frame({ ...now, peer: { address: '10.9.0.3', port: 7946 } }, undefined);
  for (const [name, address] of Object.entries({ dead: '10.9.0.4', listed: '10.9.0.5', admitted: '10.0.0.6' })) {
    ring.message(now, alive(name, address));
    ring.message(now, dead(name));
  }
  const rows = gatherEvidence({
    ...COMMON,
    tableMs: NOW_MS,
    members: ring.members(NOW_MS),
    listed: ['10.9.0.5'],
    spare: new Set(),
    records: [],
    isLeaving: () => false,
    probe: () => undefined,
    fence: () => undefined,
  });
  t.strictSame(rows.map(({ name }) => name).sort(), ['admitted', 'listed', 'living', 'still-heard']);
});

t.test('whom quarantine strips stands against no step, unless it shows a sign of being ours', async (t) => {
  const tuple = { name: 'other', address: '10.9.0.1', port: 7946 };
  const other = row({ ...tuple, admitted: false, ownMs: 0, fence: undefined });
  const accept = (change: Partial<QuarantineSources>, rows = [other]) => {
    const evidence = markQuarantined(rows, {
      admission,
      stripped: [tuple],
      members: [{ state: 'alive', outside: undefined }],
      records: [{ address: '10.0.0.7' }, { address: '10.9.0.7' }],
      secondAddress: () => undefined,
      ...change,
    });
    return readiness('accept', situation(evidence, { stage: 'observe' }));
  };
  const sendsFrom = (second: string) => ({
    secondAddress: (address: string) => (address === second ? { member: tuple, atMs: NOW_MS } : undefined),
  });
  t.equal(accept({}).readiness, 'safe');
  t.strictSame(accept({}).notes, ['other 10.9.0.1 is quarantined as a foreign member: advancing cuts it off']);
  t.equal(accept(sendsFrom('10.9.0.7')).readiness, 'safe');
  t.equal(accept({ stripped: [] }).readiness, 'unsafe', 'quarantine is off');
  t.equal(accept(sendsFrom('10.0.0.7')).readiness, 'unsafe', 'it sends from an admitted address');
  t.equal(accept({}, [{ ...other, fence: row().fence }]).readiness, 'unsafe', 'a fence of ours guards it');
  t.equal(accept({ members: [{ state: 'alive', outside: 'address' }] }).readiness, 'unsafe', 'the rules fit nobody');
});
