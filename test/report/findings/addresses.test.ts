/** Members with several or wrong addresses, and members that cannot be reached. test/interop/reachability.test.ts has real ones. */
import assert from 'node:assert/strict';
import fc from 'fast-check';
import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { MissingMember } from '../../../src/control/identity/missing-members.ts';
import type { UnreachableMember } from '../../../src/control/identity/unreachable-members.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../src/core/policy/admission.ts';
import { STAGES, type Stage } from '../../../src/core/policy/stage.ts';
import type { RingOverview } from '../../../src/report/admin/overview/model.ts';
import { statusOf } from '../../../src/report/admin/status.ts';
import { FINDINGS, type FindingCode } from '../../../src/report/findings/table.ts';
import { dnsRow } from '../../control/adoption/readiness/evidence-rows.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { addressBytes, alive, appFrame, frame, ping, suspect } from '../../core/gossip/frames.ts';
import { ringPair } from '../../core/gossip/merged-ring.ts';
import { matches } from '../../matches.ts';
import { PROPERTY } from '../../property.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overNodes, overviewAt, UNFENCED } from './scenes.ts';

/** What is true of another member. The allowlist is 10.0.0.0/16. */
const KINDS = [
  'healthy',
  'host_port',
  'nat_without_fence',
  'advertises_loopback',
  'registers_loopback',
  'registers_docker0',
  'registers_second_interface',
  'masqueraded',
  'apart',
  'apart_with_namesake',
  'impostor',
  'unreachable',
  'flapping',
  'foreign',
] as const;
type Kind = (typeof KINDS)[number];

/** What is true of the fence's own app, prod-0. */
const APPS = ['plain', 'unlisted_address', 'claimed_by_other_ring', 'cut_off'] as const;
const APP_ADDRESSES = {
  plain: '10.0.0.0',
  unlisted_address: '172.17.0.1',
  claimed_by_other_ring: '10.0.0.200',
  cut_off: '10.0.0.0',
};

interface Scene {
  readonly stage?: Stage;
  readonly app?: (typeof APPS)[number];
  readonly members: readonly Kind[];
}

const nameOf = (i: number) => `peer-${i}`;

/** Plays two minutes of the scene's gossip. */
function fenceOf({ stage = 'observe', app = 'plain', members }: Scene): FenceState {
  const fence = fedFence({ stage });
  const gossip = fence.inspection.gossip as GossipView;
  const missing: MissingMember[] = [];
  const vacant: Evidence[] = [];
  const unreachable: UnreachableMember[] = [];
  const from = (address: string) => frame({ atMs: fence.context.now(), peer: { address, port: 7946 } });
  const appAddress = APP_ADDRESSES[app];
  const play = (kind: Kind, i: number, round: number) => {
    const [name, pod, node] = [nameOf(i), `10.0.1.${i}`, `192.168.0.${i}`];
    const advertised = { host_port: node, nat_without_fence: node, impostor: node, advertises_loopback: '127.0.0.1' };
    const address = kind in advertised ? advertised[kind as keyof typeof advertised] : pod;
    const listed = kind === 'apart_with_namesake' || kind === 'masqueraded' ? `10.0.2.${i}` : pod;
    const registered: Partial<Record<Kind, string>> = {
      registers_loopback: '127.0.0.1',
      registers_docker0: '172.18.0.1',
      registers_second_interface: `10.0.3.${i}`,
    };
    // It sends from its node's address, where a member on the host network is split off.
    if (kind === 'masqueraded')
      gossip.message(from(listed), { ...ping('prod-0', name), SourceAddr: addressBytes(pod) });
    if (round === 0 && kind === 'foreign') fence.claim(name, pod);
    if (kind !== 'apart') fence.hear(alive(name, address, { Incarnation: kind === 'flapping' ? round + 1 : 1 }));
    if (kind === 'flapping' && round < 11) fence.hear(suspect(name, round + 1, 'prod-1'));
    if (kind === 'nat_without_fence' || kind === 'advertises_loopback')
      gossip.message(from(pod), { ...ping('prod-0', name), SourceAddr: addressBytes(address) });
    if (kind !== 'apart' && kind !== 'foreign')
      gossip.kv(from(pod), ringPair(name, registered[kind] ?? pod, fence.context.now()));
    if (round > 0) return;
    if (address === pod && kind !== 'foreign')
      fence.reports.set(name, { outcome: 'fence', stage, starting: false, atMs: fence.context.now() });
    if (kind === 'unreachable') unreachable.push({ name, address, port: 7946, sinceMs: fence.context.now() });
    if (address !== listed || kind === 'apart') {
      const advertises = kind === 'host_port' ? `${node}:7946` : undefined;
      const guarded = kind === 'nat_without_fence' || kind === 'masqueraded' ? undefined : name;
      const report = { outcome: 'unknown', problem: 'member_unknown', member: name, atMs: 0 } as const;
      missing.push({ name: guarded, address: listed, isApart: true });
      vacant.push(
        dnsRow({
          address: listed,
          fence: guarded === undefined ? undefined : { ...report, ...(advertises && { advertises }) },
        }),
      );
    }
  };
  fence.pass(60_000);
  for (let round = 0; round < 12; round++) {
    fence.pass(10_000);
    for (const [i, kind] of members.entries()) play(kind, i, round);
    if (app === 'claimed_by_other_ring') fence.claim('prod-0', appAddress);
    gossip.message(appFrame({ atMs: fence.context.now() }), alive('prod-0', appAddress, { Incarnation: 2 }));
    gossip.kv(from('10.0.0.1'), ringPair('prod-0', appAddress, fence.context.now()));
  }
  return changed(fence, {
    adoption: {
      own: { has: (address) => [appAddress, '10.0.0.0', '172.18.0.1'].includes(address), port: 7946 },
      missing: () => missing,
      evidence: {
        evidence: () => [
          ...fence.adoption.evidence.evidence().map((row) => ({ ...row, listed: row.admitted })),
          ...vacant,
        ],
      },
      unreachable: () => unreachable,
      cutOffs: () => (app === 'cut_off' ? [UNFENCED] : []),
    },
  });
}

async function ringOf(scene: Scene): Promise<RingOverview> {
  return (await overviewAt(processOf(fenceOf(scene)))).rings[0] as RingOverview;
}

const headlinesOf = ({ findings = [] }: RingOverview) =>
  findings.flatMap(({ code }) => (FINDINGS[code as FindingCode].verdict === undefined ? [] : code));

t.test('each situation has its own finding, and no other', async (t) => {
  const expected: Record<Kind, string[]> = {
    healthy: ['isolated'],
    host_port: ['members_behind_nat'],
    nat_without_fence: ['members_behind_nat', 'members_unproven'],
    advertises_loopback: ['wrong_address'],
    registers_loopback: ['wrong_instance_address'],
    registers_docker0: ['wrong_instance_address'],
    registers_second_interface: ['isolated'],
    masqueraded: ['split'],
    apart: ['split'],
    apart_with_namesake: ['split'],
    // It has the name of the listed pod's member, but a name alone proves nothing.
    impostor: ['split', 'merge_suspected'],
    unreachable: ['member_unreachable'],
    flapping: ['member_flapping'],
    foreign: ['merged'],
  };
  for (const kind of KINDS) t.strictSame(headlinesOf(await ringOf({ members: [kind] })), expected[kind], kind);
});

t.test('an unreachable member is reported with who, from where, the protocol, since when and the causes', async (t) => {
  const { object } = await overNodes([fenceOf({ members: ['unreachable'] })]);
  const text =
    /^TCP connections from prod-0 to peer-0 \(10\.0\.1\.0:7946\) have failed since [\d-]+ [\d:]+ UTC.*firewalls/;
  matches(t, object, { verdict: 'MemberUnreachable', findings: { kind: 'unsure', text } });
  matches(t, object.conditions[0], { type: 'Ready', status: 'False' });
  const { verdict } = await ringOf({ members: ['flapping'] });
  matches(t, verdict.text, /^peer-0 \(10\.0\.1\.0\) was suspected 11 times by prod-1 since /);
});

t.test('a ring behind allowed host ports is told how far it can be protected', async (t) => {
  const admission = createAdmission(NO_ADMISSION_RULES);
  const fence = changed(fenceOf({ stage: 'accept', members: ['host_port'] }), {
    context: { admission: () => admission },
  });
  const [ring] = (await overviewAt(processOf(fence))).rings;
  matches(t, ring?.verdict.head, /healthy, and partly protected$/);
  matches(
    t,
    ring?.notes.join(),
    /peer-0 \(192\.168\.0\.0:7946\) through a host port.*beyond accept cannot be confirmed/,
  );
});

t.test('nobody is told to open a port for a member that may be foreign', async (t) => {
  const unreachable = () => [{ name: nameOf(0), address: '192.168.0.0', port: 7946, sinceMs: 1 }];
  const fence = changed(fenceOf({ members: ['impostor'] }), { adoption: { unreachable, missing: () => [] } });
  t.strictSame(headlinesOf((await overviewAt(processOf(fence))).rings[0] as RingOverview), ['merge_suspected']);
});

/** The headlines that must not name a member of each kind. */
const FALSE_OF: Partial<Record<Kind, readonly string[]>> = {
  host_port: ['merge_suspected', 'outside_rules', 'members_missing', 'wrong_address'],
  nat_without_fence: ['merge_suspected', 'outside_rules', 'members_missing', 'wrong_address'],
  advertises_loopback: ['merge_suspected', 'outside_rules', 'members_missing'],
  registers_docker0: ['merge_suspected', 'outside_rules'],
  registers_loopback: ['merge_suspected', 'outside_rules', 'dead_instance'],
};

t.test('for any mix of situations, the status is consistent', async (t) => {
  const scenes = fc.record({
    stage: fc.constantFrom(...STAGES),
    app: fc.constantFrom(...APPS),
    members: fc.array(fc.constantFrom(...KINDS), { maxLength: 3 }),
  });
  const property = fc.asyncProperty(scenes, async (scene) => {
    const state = processOf(fenceOf(scene));
    const ring = (await overviewAt(state)).rings[0] as RingOverview;
    const codes = headlinesOf(ring);
    const textOf = (code: string) => ring.findings?.find((one) => one.code === code)?.text ?? '';
    const has = (...kinds: Kind[]) => kinds.some((kind) => scene.members.includes(kind));

    // No member is in both halves of a split.
    const [, here = '', apart = ''] =
      /In one half: (.*)\. Running, but not in that half: (.*)\. The/.exec(textOf('split')) ?? [];
    for (const member of apart.split(/, | and /).filter(Boolean)) {
      const sameHere = here.split(/, | and /).filter((one) => one === member || member.startsWith(`${one} (`));
      assert.deepEqual(sameHere, [], textOf('split'));
    }
    assert.equal(codes.includes('split'), has('apart', 'apart_with_namesake', 'impostor', 'masqueraded'), 'a split');

    // The fence's own app is never foreign.
    const app = ring.members.rows.find(({ name }) => name === 'prod-0');
    assert.deepEqual([app?.belongs, app?.doubtful, app?.cluster], ['own', false, null], 'the app');
    const { mergeAlarms, mergeWarnings } = (await statusOf(state)).fences[0]?.ring ?? {};
    const accusations = [...['merged', 'merge_suspected', 'foreign_instances', 'outside_rules'].map(textOf)];
    assert.doesNotMatch(JSON.stringify([accusations, ring.merge, mergeAlarms, mergeWarnings]), /prod-0/);

    // One screen does not contradict itself.
    assert.equal(ring.verdict.code, codes[0], 'the headline is the worst finding');
    assert.equal(
      codes.includes('isolated'),
      scene.app !== 'cut_off' &&
        scene.members.every((one) => one === 'healthy' || one === 'registers_second_interface'),
    );
    assert.equal(ring.living.foreign > 0, codes.includes('merged'), 'the count of foreign members');
    assert.equal(ring.merge !== null, codes.includes('merged') || codes.includes('merge_suspected'), 'the merge view');
    for (const [i, kind] of scene.members.entries()) {
      for (const code of FALSE_OF[kind] ?? []) assert.ok(!textOf(code).includes(nameOf(i)), `${kind}: ${textOf(code)}`);
      const row = ring.members.rows.find(({ name }) => name === nameOf(i));
      assert.equal(row?.doubtful ?? false, kind === 'impostor', `${kind} in the table of members`);
    }

    // A proven merge and a cut-off member are never hidden.
    assert.deepEqual([codes.includes('merged'), codes.includes('cut_off')], [has('foreign'), scene.app === 'cut_off']);
  });
  await t.resolves(fc.assert(property, { ...PROPERTY, includeErrorInReport: true }));
});
