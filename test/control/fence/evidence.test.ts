import t from 'tap';
import { composeEvidence, type EvidenceParts } from '../../../src/control/fence/evidence.ts';
import { watchMissingMembers } from '../../../src/control/identity/missing-members.ts';
import { NO_QUARANTINE_RULES } from '../../../src/core/gossip/merge/quarantine.ts';
import { createPeerTable, peerTableBytes } from '../../../src/core/gossip/peers.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { type Cidr, createAdmission, NO_ADMISSION_RULES, parseCidr } from '../../../src/core/policy/admission.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { alive, appFrame, frame, START_MS } from '../../core/gossip/frames.ts';
import { appJoins, BALANCER } from '../../core/gossip/joins.ts';
import { otherPods, podAt } from '../../core/gossip/merge/pods.ts';
import { matches } from '../../matches.ts';
import { fenceAt, LEG, probe } from '../adoption/readiness/evidence-rows.ts';

const WINDOW_MS = 10_000;
const memory = { peers: 100, windowMs: WINDOW_MS, foreignMs: 1_000 };
const EVERYONE = createAdmission(NO_ADMISSION_RULES);
const NONE = { sends: 'none', takes: 'none', wire: 'none' } as const;
const bytes = (address: string) => parseAddress(address) as Uint8Array;

function compose(change: Partial<EvidenceParts> = {}) {
  let nowMs = START_MS;
  let stage: Stage = 'accept';
  const peers = createPeerTable(new SharedArrayBuffer(peerTableBytes(100)), memory);
  const isLocal = (address: string) => address === '10.0.0.100';
  const identity = { cidrs: [], names: [] };
  const ring = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false, isLocal });
  const asked: number[] = [];
  const evidence = composeEvidence({
    memory,
    probeIntervalMs: () => 1_000,
    answersKeptMs: () => 30_000,
    stage: () => stage,
    labelModes: () => NONE,
    settings: () => ({ shield: true, unterminatedTls: 'reject', quarantine: false }),
    readySinceMs: () => 0,
    admission: () => EVERYONE,
    now: () => nowMs,
    gossip: ring,
    peers,
    dns: {
      listed: () => ['10.0.0.9'],
      hosts: () => [],
      isLeaving: () => false,
      sources: () => [
        { kind: 'dns', name: 'a\n', lastSuccessMs: 0 },
        { kind: 'dns', name: 'b', lastSuccessMs: 5 },
      ],
    },
    probe: ({ address }) => {
      asked.push(nowMs);
      return address === '10.0.0.1' ? probe({ ...LEG.answered, answeredMs: nowMs }) : undefined;
    },
    fence: ({ name }) => (name === 'b-1' ? fenceAt('observe') : undefined),
    wasFenceQueried: () => true,
    local: { has: isLocal, port: 7946 },
    sealedWithoutKeys: () => false,
    ...change,
  });
  const at = (ms: number, to: Stage = stage) => {
    nowMs = START_MS + ms;
    stage = to;
  };
  return { ring, peers, evidence, asked, at };
}

t.test('every source is in it, at most a second old, and never of another stage', async (t) => {
  const { ring, peers, evidence, asked, at } = compose();
  ring.message(frame(), alive('a-1'));
  ring.message(frame(), alive('b-1', '10.0.0.2'));
  ring.message(appFrame(), alive('me', '10.0.0.100'));
  peers.unlabelled(bytes('10.0.0.3'), START_MS);
  t.equal(ring.app(), 'me');
  t.strictSame(
    evidence
      .evidence()
      .map(({ name, address }) => name ?? address)
      .sort(),
    ['10.0.0.3', '10.0.0.9', 'a-1', 'b-1'],
  );
  matches(t, evidence.situation(), {
    dnsUnknown: [{ kind: 'dns', name: 'a\\x0a' }],
    hasRules: false,
    inspects: true,
    answerLifeMs: 30_000,
    tableMs: 0,
  });
  const label = evidence.step('label');
  t.equal(evidence.step('label'), label, 'kept');
  t.equal(evidence.removable(), evidence.removable(), 'as are the others');
  t.equal(evidence.labelRegressions(), evidence.labelRegressions());
  const before = asked.length;
  at(999);
  t.equal(evidence.step('label'), label);
  t.equal(asked.length, before);
  at(999, 'label');
  matches(t, evidence.situation(), { stage: 'label' });
  at(2_500);
  t.not(evidence.step('enforce'), label);
  t.ok(asked.length > before);
});

t.test('whom to ask: members of ours, pings only where a step waits for them', async (t) => {
  const { ring, evidence, at } = compose();
  ring.message(frame(), alive('a-1'));
  ring.message(frame(), alive('b-1', '10.0.0.2'));
  const names = (targets: readonly { name: string | undefined }[]) => targets.map(({ name }) => name ?? '-').sort();
  t.strictSame(names(evidence.targets()), ['-', 'a-1', 'b-1']);
  t.strictSame(names(evidence.pingTargets()), ['-', 'a-1'], 'a fence at observe drops them, as is known');
  at(0, 'observe');
  t.strictSame(evidence.pingTargets(), []);
  const admission = createAdmission({ ...NO_ADMISSION_RULES, cidrs: [parseCidr('10.0.0.1') as Cidr] });
  const ruled = compose({ admission: () => admission });
  ruled.ring.message(frame(), alive('a-1'));
  ruled.ring.message(frame(), alive('c-1', '10.0.0.3'));
  t.strictSame(names(ruled.evidence.targets()), ['-', 'a-1', 'c-1']);
  t.strictSame(names(ruled.evidence.pingTargets()), ['a-1'], 'nobody outside the rules');
});

t.test('a pod with two addresses is pinged once gossip has told which one its app uses', async (t) => {
  const pod = ['10.0.0.1', 'fd00::1'];
  const dns = { listed: () => [...pod, '10.0.0.9'], hosts: () => [pod], isLeaving: () => false, sources: () => [] };
  const { ring, evidence, at } = compose({ dns });
  const addresses = () => evidence.pingTargets().map(({ address }) => address);
  t.strictSame(addresses(), ['10.0.0.9']);
  ring.message(frame(), alive('a-1', '10.0.0.1'));
  at(2_000);
  t.strictSame(addresses(), ['10.0.0.1', '10.0.0.9']);
});

t.test('pods are not said to be in DNS', async (t) => {
  const dns = {
    ...{ listed: () => ['10.0.0.2'], hosts: () => [], isLeaving: () => false },
    sources: () => [{ kind: 'pods', name: 'a', lastSuccessMs: 0 } as const],
  };
  const texts = compose({ dns })
    .evidence.step('label')
    .against.map(({ text }) => text);
  t.ok(texts.includes('the API server has listed no pods of a yet'));
  t.ok(texts.includes('is a pod of the ring, but has never appeared in gossip'));
});

t.test('who is dead is not pinged, until it is back', async (t) => {
  const { ring, evidence, at } = compose();
  const names = () => evidence.pingTargets().map(({ name }) => name ?? '-');
  ring.message(frame(), alive('a-1'));
  t.strictSame(names(), ['a-1', '-']);
  ring.message(frame(), { type: 'dead', Incarnation: 1, Node: 'a-1', From: 'b-1' });
  at(1_000);
  t.strictSame(names(), ['-']);
  t.equal(ring.stateOf('a-1'), 'dead');
  ring.message(frame(), alive('a-1', '10.0.0.1', { Incarnation: 2 }));
  at(2_000);
  t.strictSame(names(), ['a-1', '-']);
});

t.test('nobody is pinged before its fence was asked, and what it said then counts at once', async (t) => {
  const answers = new Map<string, ReturnType<typeof fenceAt> | undefined>();
  const { ring, evidence } = compose({
    fence: ({ address }) => answers.get(address),
    wasFenceQueried: (address) => answers.has(address),
  });
  ring.message(frame(), alive('a-1'));
  ring.message(frame(), alive('b-1', '10.0.0.2'));
  t.strictSame(evidence.pingTargets(), []);
  answers.set('10.0.0.1', undefined).set('10.0.0.2', fenceAt('observe'));
  matches(t, evidence.pingTargets(), [{ name: 'a-1', promising: false }]);
  answers.set('10.0.0.2', fenceAt('accept'));
  matches(t, evidence.pingTargets(), [{ name: 'a-1' }, { name: 'b-1', promising: true }]);
});

t.test('what memory lost is known, and what inspection never saw', async (t) => {
  let lost = 0;
  const ring = {
    members: () => [],
    tableMs: () => START_MS,
    appLabel: () => undefined,
    secondAddress: () => undefined,
    indirectJoins: compose().ring.indirectJoins,
    quarantineRules: () => NO_QUARANTINE_RULES,
    evictions: () => ({ members: lost, own_tuples: 0, foreign_tuples: 0, addresses: 0, kv_keys: 0, instances: 0 }),
  };
  const { evidence, at } = compose({ gossip: ring });
  t.equal(evidence.situation().membersEvictedMs, 0);
  lost = 1;
  at(2_000);
  t.equal(evidence.situation().membersEvictedMs, START_MS + 2_000);
  at(4_000);
  t.equal(evidence.situation().membersEvictedMs, START_MS + 2_000);
  const full = compose({ peers: { records: () => [], lastLossMs: () => START_MS + 100 } });
  full.at(500, 'label');
  const said = full.evidence.step('enforce').against.map(({ code, text }) => `${code}: ${text}`);
  t.ok(
    said.some((text) => /^memory_evicted: the peer table was full/.test(text)),
    `${said}`,
  );
  matches(
    t,
    compose({ gossip: undefined })
      .evidence.step('label')
      .against.map(({ code }) => code),
    ['members_unknown', 'dns_unknown', 'never_seen'],
  );
});

t.test('fall-backs, shared addresses and whether the fence could go', async (t) => {
  const { ring, peers, evidence } = compose();
  ring.message(frame(), alive('a-1'));
  ring.message(frame(), alive('c', '10.0.0.4'));
  ring.message(frame(), alive('d', '10.0.0.4', { Port: 7947 }));
  peers.learn(bytes('10.0.0.1'), 'own', START_MS - 500);
  peers.learn(bytes('10.0.0.1'), 'none', START_MS - 100);
  t.strictSame(evidence.labelRegressions(), [{ name: 'a-1', address: '10.0.0.1', lastMs: START_MS - 100 }]);
  t.equal(evidence.ambiguous(), 1);
  matches(t, evidence.removable(), { yes: false, why: /app\.sends/ });
});

t.test('whom the app sends to although DNS dropped them', async (t) => {
  let listed = ['10.0.0.1', '10.0.0.9'];
  const dns = { listed: () => listed, hosts: () => [], isLeaving: () => false, sources: () => [] };
  const { ring, peers, evidence, at } = compose({ dns });
  ring.message(frame(), alive('a-1'));
  t.strictSame(evidence.staleDestinations(), []);
  listed = ['10.0.0.9'];
  at(2_000);
  t.strictSame(evidence.staleDestinations(), []);
  peers.sent(bytes('10.0.0.1'), 7946, START_MS + 2_500);
  at(3_500);
  const times = { leftMs: START_MS + 2_000, lastMs: START_MS + 2_500 };
  t.strictSame(evidence.staleDestinations(), [{ name: 'a-1', address: '10.0.0.1', ...times }]);
});

t.test('rules that were just taken are judged by what they say, not by what was said before', async (t) => {
  let admission = EVERYONE;
  let labelModes: ReturnType<EvidenceParts['labelModes']> = NONE;
  const { ring, evidence, at } = compose({ admission: () => admission, labelModes: () => labelModes });
  ring.message(frame(), alive('a-1'));
  at(0, 'observe');
  const codes = () => evidence.step('accept').against.map(({ code, name }) => `${code} ${name ?? '-'}`);
  t.notOk(codes().includes('not_admitted a-1'));
  admission = createAdmission({ ...NO_ADMISSION_RULES, cidrs: [parseCidr('192.0.2.0/24') as Cidr] });
  t.ok(codes().includes('not_admitted a-1'));
  labelModes = { ...NONE, wire: 'own' };
  t.equal(evidence.situation().labelModes, labelModes);
});

t.test('the pod of another ring, which a gateway strips by itself, stands against no step', async (t) => {
  const pods = otherPods(podAt('other', ['10.9.0.1']));
  const identity = { cidrs: [], names: [] };
  const quarantineScope = () => ({ byGossip: false, pods });
  const ring = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false, quarantineScope });
  ring.message(frame(), alive('other', '10.9.0.1'));
  ring.message(frame(), alive('ours', '10.9.0.2'));
  const admission = createAdmission({ ...NO_ADMISSION_RULES, cidrs: [parseCidr('10.0.0.0/24') as Cidr] });
  const { evidence } = compose({ gossip: ring, stage: () => 'observe', admission: () => admission });
  const named = evidence.step('accept').against.flatMap(({ name }) => name ?? []);
  t.strictSame(named, ['ours']);
});

t.test('a ring of pods counts as such only on one port, and its fences label since their first report', async (t) => {
  const dns = {
    listed: () => ['10.0.0.1'],
    hosts: () => [],
    isLeaving: () => false,
    sources: () => [],
    admitsOnlyPods: () => true,
  };
  let atMs = 5;
  const known = (change: Partial<EvidenceParts> = {}) => {
    const { ring, evidence } = compose({ dns, fence: () => fenceAt('label', { atMs }), ...change });
    ring.message(frame(), alive('a-1'));
    return evidence;
  };
  const evidence = known();
  t.equal(evidence.situation().admitsOnlyPods, true);
  atMs = 9;
  evidence.invalidate();
  t.equal(evidence.situation().labellingSinceMs?.get('10.0.0.1'), 5);
  t.equal(known({ local: { has: () => false, port: 7947 } }).situation().admitsOnlyPods, false);
  const service = { ...EVERYONE, services: [{ port: 80 }] } as unknown as typeof EVERYONE;
  t.equal(known({ admission: () => service }).situation().admitsOnlyPods, false);
});

t.test('each member of a dual-stack ring in DNS counts once, also one that is missing', async (t) => {
  const listed = [1, 2, 100].flatMap((host) => [`10.0.0.${host}`, `fd00::${host}`]);
  const { ring, evidence, at } = compose({
    dns: { listed: () => listed, hosts: () => [], isLeaving: () => false, sources: () => [] },
    local: { has: (address) => address.endsWith('100'), port: 7946 },
  });
  const missing = watchMissingMembers({
    clock: { now: () => 0 },
    evidence: evidence.evidence,
    mayPing: () => true,
    isLabelled: () => true,
    round: () => undefined,
  });
  ring.message(frame(), alive('a-1'));
  t.strictSame(
    missing.all().map(({ address }) => address),
    ['10.0.0.2'],
  );
  t.strictSame(['10.0.0.2', 'fd00::2'].map(evidence.isSpare), [false, true]);
  ring.message(frame(), alive('a-2', '10.0.0.2'));
  at(1_000);
  t.strictSame(missing.all(), []);
  t.notOk(evidence.step('label').against.some(({ code }) => code === 'never_seen'));
});

t.test('a join through a balancer stands against accept a day later, until the rules admit it', async (t) => {
  const admitting = (cidr: string) => createAdmission({ ...NO_ADMISSION_RULES, cidrs: [parseCidr(cidr) as Cidr] });
  let admission = admitting('10.0.0.0/24');
  const { ring, evidence, at } = compose({ admission: () => admission });
  const cutting = () => evidence.step('accept').against.flatMap(({ cuts, address }) => (cuts ? address : []));
  appJoins(ring, BALANCER, START_MS);
  at(86_400_000, 'observe');
  t.strictSame(cutting(), [BALANCER]);
  admission = admitting('10.0.0.0/16');
  t.strictSame([cutting(), ring.indirectJoins.all()], [[], []]);
});

t.test('if gossip is unreadable, the kernel fallback allows the allowed addresses that the app sends to', async (t) => {
  const admission = createAdmission({
    ...NO_ADMISSION_RULES,
    cidrs: [{ address: '10.0.0.0', prefix: 24, family: 'ipv4' }],
  });
  const membersWith = (change: Partial<EvidenceParts>, afterMs = 1) => {
    const { peers, evidence, at } = compose({ admission: () => admission, ...change });
    for (const address of ['10.0.0.1', '10.9.0.1']) peers.sent(bytes(address), 7946, START_MS);
    at(afterMs);
    return evidence.knownAddresses().members;
  };
  t.strictSame(membersWith({ sealedWithoutKeys: () => true }), ['10.0.0.1']);
  t.strictSame(membersWith({ tlsWithoutCertificates: () => true }), ['10.0.0.1']);
  t.strictSame(membersWith({ sealedWithoutKeys: () => true }, WINDOW_MS + 1), []);
  t.strictSame(membersWith({}), []);
});
