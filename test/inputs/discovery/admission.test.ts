import t from 'tap';
import { type AddressRules, NO_ADDRESS_RULES } from '../../../src/core/gossip/address-rules.ts';
import {
  type AdmissionRules,
  createAdmission,
  type IdentityRules,
  parseCidr,
} from '../../../src/core/policy/admission.ts';
import { FenceAdmission } from '../../../src/inputs/discovery/admission.ts';
import { Discovery } from '../../../src/inputs/discovery/discovery.ts';
import { createPodLists } from '../../../src/inputs/discovery/pod-lists.ts';
import type { Fault } from '../../../src/proxy/contract.ts';
import { createFakeClock, type FakeClock, settle } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { dnsSources } from './sources.ts';

const CIDRS = [parseCidr('192.168.0.0/16')].filter((cidr) => cidr !== undefined);
const CONFIG = { cidrs: CIDRS, sources: dnsSources(['ring.test']), names: [], graceMs: 60_000 };
const REFRESH_MS = 30_000;
const outsider = (address: string) => ({ address, reached: true });

interface Stand {
  readonly clock: FakeClock;
  readonly admission: FenceAdmission;
  readonly dns: Map<string, readonly string[] | Error | 'hang' | 'absent'>;
  readonly gossip: { says: AddressRules };
  readonly changes: AdmissionRules[];
  readonly identities: IdentityRules[];
  readonly absolved: string[];
  readonly faults: Fault[];
  /** Look-ups. */
  readonly asked: string[];
}

function stand(config: Parameters<FenceAdmission['change']>[0] = CONFIG): Stand {
  const clock = createFakeClock();
  const dns: Stand['dns'] = new Map();
  const gossip = { says: NO_ADDRESS_RULES };
  const [identities, absolved, faults, asked]: [IdentityRules[], string[], Fault[], string[]] = [[], [], [], []];
  const admission = new FenceAdmission({
    config,
    clock,
    refreshMs: REFRESH_MS,
    asksMembers: false,
    gossip: { addressRules: () => gossip.says, setIdentity: (rules) => identities.push(rules) },
    discovery: new Discovery(async (name) => {
      asked.push(name);
      const answer = dns.get(name) ?? [];
      if (answer === 'hang') return new Promise(() => {});
      if (answer === 'absent') return { addresses: [], isAbsent: true, problem: 'NXDOMAIN' };
      if (answer instanceof Error) throw answer;
      return { addresses: answer };
    }),
    absolve: (address) => absolved.push(address),
    onFault: (fault) => faults.push(fault),
  });
  return { clock, admission, dns, gossip, changes: [], identities, absolved, faults, asked };
}

function start({ admission, changes }: Stand): void {
  admission.start((rules) => changes.push(rules));
}

t.test('DNS and CIDRs admit, either; before an answer the CIDRs do, and not everyone', async (t) => {
  const it = stand();
  t.strictSame(it.admission.rules(), {
    cidrs: CIDRS,
    byListing: true,
    dns: [],
    byName: false,
    misnamed: [],
    shared: [],
    asksMembers: false,
    newOwners: [],
  });
  it.dns.set('ring.test', ['10.0.0.1']);
  start(it);
  await it.clock.pass(0);
  const rules = it.admission.rules();
  t.strictSame(it.changes, [rules]);
  const { admits } = createAdmission(rules);
  t.strictSame(['10.0.0.1', '192.168.0.1', '10.0.0.2'].map(admits), [true, true, false]);
  t.equal(it.admission.answered(), true);
  t.strictSame(it.admission.listed(), ['10.0.0.1']);
  await it.clock.pass(10 * REFRESH_MS);
  t.equal(it.changes.length, 1, 'nothing is told that did not change');
  t.equal(it.admission.rules(), rules);
});

t.test(
  'an outsider has DNS asked at once; whoever is listed has not, and a hanging name holds nobody up',
  async (t) => {
    const it = stand({ ...CONFIG, sources: dnsSources(['ring.test', 'slow.test']) });
    it.dns.set('ring.test', ['10.0.0.1']);
    start(it);
    await it.clock.pass(5_000);
    await it.admission.ask(outsider('10.0.0.1'));
    t.equal(it.asked.length, 2, 'listed');
    it.dns.set('ring.test', ['10.0.0.1', '10.0.0.2']);
    it.dns.set('slow.test', 'hang');
    const order: string[] = [];
    void it.admission.ask(outsider('10.0.0.2')).then(() => {
      const { admits } = createAdmission(it.admission.rules());
      order.push(`10.0.0.2 ${admits('10.0.0.2')}`);
    });
    void it.admission.ask(outsider('10.0.0.3')).then(() => order.push('10.0.0.3'));
    await settle();
    t.strictSame(order, ['10.0.0.2 true'], 'once it is listed, by rules that say so');
    await it.clock.pass(10_000);
    t.strictSame(order, ['10.0.0.2 true', '10.0.0.3'], 'at the end of the round');
    it.admission.stop();
    await it.admission.ask(outsider('10.0.0.9'));
    t.equal(it.asked.length, 4, 'not after a stop');
  },
);

t.test('who left DNS stays admitted for the grace of the configuration', async (t) => {
  const it = stand();
  it.dns.set('ring.test', ['10.0.0.1', '10.0.0.2']);
  start(it);
  await it.clock.pass(0);
  it.dns.set('ring.test', ['10.0.0.1']);
  await it.clock.pass(REFRESH_MS);
  await it.clock.pass(CONFIG.graceMs - 1);
  const admits = () => ['10.0.0.1', '10.0.0.2'].map(createAdmission(it.admission.rules()).admits);
  t.strictSame(admits(), [true, true]);
  await it.clock.pass(2);
  t.strictSame(admits(), [true, false]);
});

t.test('an address counts as recently listed for the grace period after its removal', async (t) => {
  const it = stand();
  it.dns.set('ring.test', ['10.0.0.1', '10.0.0.2']);
  start(it);
  await it.clock.pass(0);
  it.dns.set('ring.test', ['10.0.0.1']);
  await it.clock.pass(REFRESH_MS + CONFIG.graceMs - 1);
  const recent = () => ['10.0.0.2', '10.0.0.3'].filter((address) => it.admission.wasRecentlyListed(address));
  t.strictSame(recent(), ['10.0.0.2']);
  await it.clock.pass(1);
  t.strictSame(recent(), []);
});

t.test('who is admitted for the grace alone, or until DNS answers after a reload, is told apart', async (t) => {
  const it = stand();
  it.dns.set('ring.test', ['10.0.0.1', '10.0.0.2']);
  start(it);
  await it.clock.pass(0);
  it.dns.set('ring.test', ['10.0.0.1']);
  await it.clock.pass(REFRESH_MS);
  const { admits } = createAdmission(it.admission.rules());
  const addresses = ['10.0.0.1', '10.0.0.2', '10.0.0.3', '192.168.0.1'];
  t.strictSame(addresses.map(admits), [true, true, false, true]);
  t.strictSame(
    addresses.map((address) => it.admission.isLeaving(address)),
    [false, true, true, false],
  );
  it.dns.set('new.test', 'hang');
  it.admission.change({ ...CONFIG, cidrs: [], sources: dnsSources(['ring.test', 'new.test']) });
  t.ok(createAdmission(it.admission.rules()).admits('192.168.0.1'), 'the CIDR stays until the new name answers');
  t.ok(it.admission.isLeaving('192.168.0.1'));
  it.admission.change({ ...CONFIG, sources: dnsSources([]) });
  t.notOk(it.admission.isLeaving('192.0.2.1'), 'without DNS nobody leaves it');
  it.admission.stop();
});

t.test('without names in DNS nobody is asked', async (t) => {
  const it = stand({ ...CONFIG, sources: dnsSources([]) });
  start(it);
  await it.admission.ask(outsider('10.0.0.1'));
  t.strictSame([it.asked, it.admission.answered(), it.admission.rules().byListing], [[], true, false]);
});

t.test('what gossip says of addresses is looked at once a second', async (t) => {
  const it = stand({ ...CONFIG, names: ['traces-*'] });
  start(it);
  await it.clock.pass(0);
  const before = it.changes.length;
  it.gossip.says = { misnamed: ['192.168.0.7'], shared: ['192.168.0.8'] };
  await it.clock.pass(999);
  t.equal(it.changes.length, before);
  await it.clock.pass(1);
  matches(t, it.changes.at(-1), { byName: true, misnamed: ['192.168.0.7'], shared: ['192.168.0.8'] });
  const { admits, shared } = createAdmission(it.admission.rules());
  t.strictSame([admits('192.168.0.7'), admits('192.168.0.8'), shared('192.168.0.8')], [false, true, true]);
  it.gossip.says = { misnamed: ['192.168.0.7'], shared: ['192.168.0.8'] };
  await it.clock.pass(5_000);
  t.equal(it.changes.length, before + 2, 'other lists, told once');
  it.admission.stop();
  it.gossip.says = NO_ADDRESS_RULES;
  await it.clock.pass(5_000);
  t.equal(it.changes.length, before + 2);
  t.equal(it.clock.planned(), 0);
});

t.test('members are held against DNS only once all names answered', async (t) => {
  const it = stand({ ...CONFIG, sources: dnsSources(['ring.test', 'late.test']), names: ['a*'] });
  t.strictSame(it.identities, [{ cidrs: [], names: ['a*'] }]);
  it.dns.set('ring.test', ['10.0.0.1']);
  it.dns.set('late.test', new Error('SERVFAIL'));
  start(it);
  await it.clock.pass(REFRESH_MS * 2);
  t.equal(it.identities.length, 1, 'one of them has not');
  it.dns.set('late.test', ['10.0.0.2']);
  await it.clock.pass(REFRESH_MS * 3);
  t.strictSame(it.identities.slice(1), [{ cidrs: CIDRS, names: ['a*'], dns: ['10.0.0.1', '10.0.0.2'] }]);
});

t.test('foreign evidence ends when DNS lists an address anew, after it is admitted', async (t) => {
  const it = stand();
  it.dns.set('ring.test', ['10.0.0.1']);
  start(it);
  await it.clock.pass(REFRESH_MS);
  t.strictSame(it.absolved, [], 'a first answer may be stale');
  it.dns.set('ring.test', ['10.0.0.1', '10.0.0.2']);
  await it.clock.pass(REFRESH_MS);
  t.strictSame(it.absolved, ['10.0.0.2']);
});

t.test('a failure and its end are told once each, by name, with what stays', async (t) => {
  const it = stand({ ...CONFIG, sources: dnsSources(['ring.test', 'never.test']) });
  it.dns.set('ring.test', ['10.0.0.1']);
  it.dns.set('never.test', new Error('no such name (NXDOMAIN)'));
  start(it);
  await it.clock.pass(REFRESH_MS * 5);
  it.dns.set('ring.test', new Error('SERVFAIL'));
  await it.clock.pass(REFRESH_MS * 5);
  it.dns.set('ring.test', 'absent');
  await it.clock.pass(REFRESH_MS * 5);
  it.dns.set('ring.test', ['10.0.0.1']);
  await it.clock.pass(REFRESH_MS * 5);
  t.strictSame(it.faults, [
    {
      code: 'dns_failing',
      about: 'never.test',
      message: 'DNS name never.test: no such name (NXDOMAIN); it adds no addresses to the allowlist until it resolves',
    },
    {
      code: 'dns_failing',
      about: 'ring.test',
      message: 'DNS name ring.test: SERVFAIL; still using the last good answer',
    },
    {
      code: 'dns_empty',
      about: 'ring.test',
      message: 'DNS name ring.test: NXDOMAIN; its previous addresses stay on the allowlist only for admit.grace',
    },
    { code: 'dns_answers', about: 'ring.test', message: 'DNS name ring.test resolves again' },
  ]);
  matches(t, it.admission.sources(), [
    { name: 'ring.test', problem: undefined },
    { name: 'never.test', lastSuccessMs: 0 },
  ]);
});

t.test(
  'another configuration is in the rules at once, and what admitted before until its names have answered',
  async (t) => {
    const it = stand();
    it.dns.set('ring.test', ['10.0.0.1']);
    it.dns.set('other.test', ['10.0.0.2']);
    start(it);
    await it.clock.pass(0);
    it.admission.change({ cidrs: [], sources: dnsSources(['other.test']), names: ['x*'], graceMs: 1_000 });
    matches(t, it.admission.rules(), { cidrs: CIDRS, byListing: true, byName: true, dns: ['10.0.0.1'] });
    t.equal(it.changes.at(-1), it.admission.rules());
    t.strictSame(it.identities.at(-1), { cidrs: [], names: ['x*'] });
    await it.clock.pass(1_001);
    matches(t, it.admission.rules(), { cidrs: [], dns: ['10.0.0.2'] });
    it.admission.change({ cidrs: CIDRS, sources: dnsSources([]), names: [], graceMs: 0 });
    await it.clock.pass(1);
    matches(t, it.admission.rules(), { cidrs: CIDRS, byListing: false, byName: false, dns: [] });
    t.strictSame(it.identities.at(-1), { cidrs: CIDRS, names: [] });
  },
);

t.test('names that do not answer after a reload cut nobody who was admitted before it', async (t) => {
  const it = stand({ ...CONFIG, sources: dnsSources([]) });
  start(it);
  await it.clock.pass(0);
  it.dns.set('ring.test', new Error('SERVFAIL'));
  const admitted = () => ['192.168.0.1', '10.0.0.1', 'fd00::1'].map(createAdmission(it.admission.rules()).admits);
  it.admission.change({ ...CONFIG, cidrs: [] });
  await it.clock.pass(REFRESH_MS * 10);
  t.strictSame(admitted(), [true, false, false]);
  it.admission.change({ ...CONFIG, cidrs: [], graceMs: 1 });
  t.strictSame(admitted(), [true, false, false], 'nor does the next one');
  const many = Array.from({ length: 12_000 }, (_, i) => parseCidr(`172.16.${i >> 8}.${i & 255}`)).flatMap(
    (cidr) => cidr ?? [],
  );
  for (let i = 0; i < 3; i++)
    it.admission.change({ ...CONFIG, cidrs: i === 0 ? [...CIDRS] : many.slice(0, 3), graceMs: i });
  t.equal(it.admission.rules().cidrs.length, 4, 'each once');
  it.admission.change({ ...CONFIG, cidrs: many });
  t.equal(it.admission.rules().cidrs.length, 10_000, 'bounded');
  it.admission.change({ ...CONFIG, cidrs: [] });
  it.dns.set('ring.test', ['10.0.0.1']);
  await it.clock.pass(REFRESH_MS * 10);
  t.strictSame(admitted(), [false, true, false]);
  t.equal(it.changes.at(-1), it.admission.rules());
  it.admission.change({ ...CONFIG, cidrs: [], sources: dnsSources([]) });
  t.strictSame(admitted(), [true, true, true], 'no rules');
  it.dns.set('never.test', new Error('SERVFAIL'));
  it.admission.change({ ...CONFIG, cidrs: [], sources: dnsSources(['never.test']) });
  await it.clock.pass(REFRESH_MS * 10);
  t.strictSame(admitted(), [true, true, true], 'without rules everyone was');
  it.admission.change({ ...CONFIG, sources: dnsSources([]) });
  t.strictSame(admitted(), [true, false, false]);
});

t.test('gossip is looked at at once when an outsider is asked about, and when somebody is told of', async (t) => {
  const it = stand();
  it.dns.set('ring.test', ['10.0.0.1']);
  start(it);
  await it.clock.pass(0);
  it.gossip.says = { misnamed: [], shared: ['10.0.0.1'] };
  await it.admission.ask(outsider('10.0.0.1'));
  t.strictSame(it.admission.rules().shared, ['10.0.0.1']);
  t.equal(it.changes.at(-1), it.admission.rules());
  it.gossip.says = { misnamed: [], shared: ['10.0.0.2'] };
  it.admission.readGossip();
  t.strictSame(it.changes.at(-1)?.shared, ['10.0.0.2']);
  const told = it.changes.length;
  it.admission.readGossip();
  t.equal(it.changes.length, told);
});

t.test('who is introduced is admitted beside what DNS lists, and may share an address by an earlier run', async (t) => {
  const it = stand({ ...CONFIG, cidrs: [] });
  it.dns.set('ring.test', new Error('SERVFAIL'));
  start(it);
  await it.clock.pass(0);
  const rules = it.admission.rules();
  it.admission.learn({ shared: [] });
  t.equal(it.admission.rules(), rules, 'nothing new');
  it.admission.allowances.grant({ address: '10.0.0.9', holder: undefined, asOfMs: 0 }, 'probe', 2 * REFRESH_MS);
  it.admission.learn({ shared: ['10.0.0.9'] });
  matches(t, it.changes.at(-1), { dns: ['10.0.0.9'], shared: ['10.0.0.9'] });
  it.dns.set('ring.test', ['10.0.0.1']);
  await it.clock.pass(REFRESH_MS);
  t.strictSame(it.admission.rules().dns, ['10.0.0.1', '10.0.0.9']);
  it.admission.learn({ shared: [] });
  await it.clock.pass(REFRESH_MS + 1_000);
  matches(t, it.changes.at(-1), { dns: ['10.0.0.1'], shared: [] });
});

t.test(
  'a change of pods waits neither for a pod without an address nor for DNS, in any fence of the ring',
  async (t) => {
    const clock = createFakeClock();
    const rings = createPodLists(clock);
    const setPods = (...addresses: string[]) =>
      rings.take(new Map([['a', [{ pod: { addresses } }, { pod: { addresses: [] } }]]]));
    const fences = [1, 2].map(
      () =>
        new FenceAdmission({
          ...{ clock, refreshMs: REFRESH_MS, asksMembers: false, gossip: undefined, absolve() {}, onFault() {} },
          config: { ...CONFIG, sources: [...dnsSources(['hangs.test']), { kind: 'pods', name: 'a' }] },
          discovery: new Discovery(() => new Promise(() => {}), rings.of('a')),
        }),
    );
    const admitted = () => fences.map((fence) => fence.rules().dns.join());
    setPods('10.0.0.1');
    for (const fence of fences) fence.start(() => {});
    await settle();
    t.strictSame(admitted(), ['10.0.0.1', '10.0.0.1']);
    await clock.pass(50);
    // Like a sidecar's watch, this reports a change that leaves the addresses as they are.
    rings.setProblem(undefined);
    await settle();
    setPods('10.0.0.2');
    await settle();
    t.strictSame(admitted(), ['10.0.0.2', '10.0.0.2'], 'the first change applies without a delay');
    setPods('10.0.0.3');
    await clock.pass(49);
    t.strictSame(admitted(), ['10.0.0.2', '10.0.0.2'], 'the next changes are batched');
    await clock.pass(1);
    t.strictSame(admitted(), ['10.0.0.3', '10.0.0.3']);
    await clock.pass(50);
    setPods('10.0.0.2');
    await settle();
    t.strictSame(
      admitted(),
      ['10.0.0.2', '10.0.0.2'],
      'after a quiet interval, a change applies without a delay again',
    );

    const lastSuccessMs = clock.now();
    rings.setProblem('no connection');
    await clock.pass(3_600_000);
    t.strictSame(admitted(), ['10.0.0.2', '10.0.0.2'], 'an hour without the API server cuts nobody');
    matches(t, fences[0]?.sources()[1], { lastSuccessMs, problem: 'no connection' }, 'and shows as an hour');
    for (const fence of fences) fence.stop();
    t.equal(clock.planned(), 0);
  },
);

t.test('only pods are admitted while their list is current, and neither a CIDR nor DNS stands beside it', async (t) => {
  const clock = createFakeClock();
  const lists = createPodLists(clock);
  const pods = { kind: 'pods', name: 'blue' } as const;
  const all = [{}, { cidrs: CIDRS }, { sources: [pods, ...CONFIG.sources] }, { sources: [] }].map((change) => {
    const admission = new FenceAdmission({
      ...{ clock, refreshMs: REFRESH_MS, asksMembers: false, gossip: undefined, absolve() {}, onFault() {} },
      config: { ...CONFIG, cidrs: [], sources: [pods], ...change },
      discovery: new Discovery(async () => ({ addresses: [] }), lists.of('blue')),
    });
    admission.start(() => {});
    t.teardown(() => admission.stop());
    return admission;
  });
  const said = () => all.map((admission) => admission.admitsOnlyPods());
  t.strictSame(said(), [false, false, false, false]);
  lists.take(new Map([['blue', [{ pod: { addresses: ['10.0.0.1'] } }]]]));
  await clock.pass(2 * REFRESH_MS);
  t.strictSame(said(), [true, false, false, false]);
  lists.setProblem('connection refused');
  await clock.pass(2 * REFRESH_MS);
  t.strictSame(said(), [false, false, false, false]);
});

t.test("the ring's Services reach the rules, also beside a DNS source, and leave them again", async (t) => {
  const clock = createFakeClock();
  const lists = createPodLists(clock);
  const admission = new FenceAdmission({
    clock,
    refreshMs: REFRESH_MS,
    asksMembers: false,
    gossip: undefined,
    absolve() {},
    onFault() {},
    config: { ...CONFIG, sources: [...CONFIG.sources, { kind: 'pods', name: 'blue' }] },
    discovery: new Discovery(async () => ({ addresses: [] }), lists.of('blue')),
  });
  const pods = new Map([['blue', [{ pod: { addresses: ['10.0.0.1'] } }]]]);
  const service = { name: 'default/join', address: '10.96.0.5', port: 80, pods: [{ address: '10.0.0.1', port: 7946 }] };
  lists.take(pods);
  let rules = admission.rules();
  admission.start((changed) => {
    rules = changed;
  });
  const servicesAfter = async (byRing: Parameters<typeof lists.take>[1]) => {
    lists.take(pods, byRing);
    await clock.pass(1_000);
    return rules.services;
  };
  t.equal(await servicesAfter(new Map([['green', [service]]])), undefined);
  t.strictSame(await servicesAfter(new Map([['blue', [service]]])), [service]);
  t.equal(await servicesAfter(new Map()), undefined);
  admission.stop();
});

t.test('a reload reaches the rules and the gossip view at once', async (t) => {
  const it = stand({ ...CONFIG, sources: [] });
  start(it);
  it.admission.change({ ...CONFIG, sources: [], cidrs: [], names: ['tempo-*'] });
  matches(t, [it.changes.at(-1), it.identities.at(-1)], [{ byName: true, cidrs: [] }, { names: ['tempo-*'] }]);
});

t.test('an address is named by a CIDR or by a listing, and a listing is required only once it is known', async (t) => {
  const it = stand({ ...CONFIG, needsListing: true });
  it.dns.set('ring.test', ['10.0.0.1']);
  t.strictSame([it.admission.rules().needsListing, it.admission.answeredMs()], [undefined, undefined]);
  start(it);
  await it.clock.pass(0);
  t.strictSame([it.admission.rules().needsListing, it.admission.answeredMs()], [true, it.clock.now()]);
  const named = ['192.168.0.1', '10.0.0.1', '10.0.0.2'].map((address) => it.admission.namedBy(address));
  t.strictSame(named, ['cidr', 'listing', undefined]);
  t.strictSame(it.admission.listedByDns(), ['10.0.0.1']);
  it.dns.set('ring.test', new Error('timeout'));
  await it.clock.pass(REFRESH_MS);
  t.ok(it.admission.arePodsCurrent(), 'a DNS failure does not make the pods outdated');
});

t.test('a stopped allowlist has no timers, and reports nothing more', async (t) => {
  const it = stand();
  it.dns.set('ring.test', ['10.0.0.1']);
  start(it);
  await it.clock.pass(0);
  it.dns.set('ring.test', ['10.0.0.2']);
  await it.clock.pass(REFRESH_MS);
  it.admission.stop();
  it.changes.length = 0;
  it.admission.learn({ changed: ['10.0.0.2'] });
  t.strictSame([it.clock.planned(), it.changes], [0, []]);
});
