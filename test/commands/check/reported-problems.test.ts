/** The problems that the check takes from a GossipRing. */
import t, { type Test } from 'tap';
import type { RingCheck } from '../../../src/commands/check/verdict.ts';
import { matches } from '../../matches.ts';
import { gatewayPod } from '../../modes/gateway/pods.ts';
import { gossip, hashRing, NOW_S, type PlayedPod, played, READY, ring, ringObject } from './played-cluster.ts';
import { check } from './run-check.ts';

const GATEWAY = played(gatewayPod('node-1', { status: READY }));

const headline = (kind: string, code: string): object => ({ kind, code, head: 'The head', text: 'Text.', short: '' });
const problem = (code: string): object => ({ code, level: 'problem', text: `About ${code}.` });

function objectWith(status: object): object {
  const object = ringObject('a', 'observe');
  return { ...object, status: { ...object.status, ...status } };
}

async function checked(t: Test, status: object, pods: PlayedPod[] = ring('a', 2)): Promise<RingCheck | undefined> {
  return (await check(t, { pods: [...pods, GATEWAY], gossiprings: [objectWith(status)] })).rings[0];
}

t.test('a problem that only fences can see leaves the ring unknown', async (t) => {
  for (const code of ['member_unreachable', 'member_flapping', 'wrong_instance_address', 'duplicate_instance_id']) {
    const expected = { verdict: 'unknown', findings: [{ code, text: 'Its GossipRing reports: The head. Text.' }] };
    const findings = headline('unsure', code);
    matches(t, await checked(t, { findings, allFindings: [problem(code)] }), expected);
    matches(t, await checked(t, { findings }), expected, 'also if the CRD prunes allFindings');
  }
});

t.test('the headline hides no other problem', async (t) => {
  const allFindings = ['node_silent', 'udp_blocked', 'member_flapping'].map(problem);
  matches(t, await checked(t, { findings: headline('unsure', 'node_silent'), allFindings }), {
    findings: [{ code: 'udp_blocked' }, { text: 'Its GossipRing reports: About member_flapping.' }],
  });
});

t.test('warnings, and problems of the gateways themselves, change no verdict', async (t) => {
  const warnings = ['members_behind_nat', 'later_warning'].map((code) => ({ code, level: 'warning', text: '' }));
  for (const { code } of warnings) {
    const status = { findings: headline('unsure', code), allFindings: [problem('spec_refused'), ...warnings] };
    matches(t, await checked(t, status), { verdict: 'well' });
  }
});

t.test('a problem with a code of a later release counts', async (t) => {
  matches(t, await checked(t, { allFindings: [problem('later\u001b')] }), {
    verdict: 'unknown',
    findings: [{ code: 'later?', text: 'Its GossipRing reports: About later?.' }],
  });
  matches(t, await checked(t, { findings: headline('unsure', 'later') }), { findings: [{ code: 'later' }] });
  matches(t, await checked(t, { findings: headline('merged', 'later') }), { verdict: 'merged' });
  matches(t, await checked(t, { findings: headline('own', 'later') }), { verdict: 'well' });
});

t.test('what the check has found itself is not repeated, and hides no merge or cut-off member', async (t) => {
  const a = ring('a', 2);
  hashRing(a, { 'a-1': { addr: '127.0.0.1:9095', timestamp: NOW_S } });
  matches(t, await checked(t, { allFindings: [problem('wrong_instance_address')] }, a), {
    findings: [{ text: /a-1 at 127.0.0.1:9095/ }],
  });
  for (const { self } of a) self.Addr = '172.17.0.1';
  gossip(a);
  matches(t, await checked(t, { allFindings: ['cut_off', 'merged', 'split', 'never_met'].map(problem) }, a), {
    findings: [{ code: 'cut_off' }, { code: 'merged' }, { code: 'wrong_address' }],
  });
});

t.test('a problem counts for a user who may not list the gateways', async (t) => {
  const gossiprings = [objectWith({ allFindings: [problem('member_unreachable')] })];
  const cluster = { pods: ring('a', 2), gossiprings, forbidden: /v1\/pods$/ };
  matches(t, (await check(t, cluster, 'namespaces: [default]')).rings, [
    { findings: [{ code: 'member_unreachable' }] },
  ]);
});

t.test("at enforce, the check repeats the GossipRing's decision about the fences", async (t) => {
  const atEnforce = async (labelHandover: object) => {
    const object = ringObject('a', 'enforce');
    const gossiprings = [{ ...object, status: { ...object.status, labelHandover } }];
    return (await check(t, { pods: [...ring('a', 2), GATEWAY], gossiprings })).rings[0];
  };
  const needed = { state: 'needed', summary: 'Needed.', reasons: ['Why.'], done: 2, total: 2 };
  matches(t, await atEnforce(needed), { verdict: 'well', notes: ['Needed. Why.'] });
  matches(t, await atEnforce({ ...needed, sharedWith: ['10.0.0.9'] }), {
    verdict: 'shared_label',
    findings: [{ text: 'Needed. Why.' }],
    notes: [],
  });
});
