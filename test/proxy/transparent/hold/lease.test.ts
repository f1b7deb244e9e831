/** The lease against a model of the kernel's rules. test/netns/hold.test.ts has the real ones. */
import t from 'tap';
import { NO_ADMISSION_RULES } from '../../../../src/core/policy/admission.ts';
import type { PolicySettings } from '../../../../src/core/policy/decide.ts';
import type { Absence, FenceRules, HoldSettings } from '../../../../src/proxy/contract.ts';
import { CHANGES_PER_STEP, STEPS_PER_ROUND } from '../../../../src/proxy/transparent/hold/kernel-sync.ts';
import { keepLease, RENEW_EVERY_MS, STEADY_MS } from '../../../../src/proxy/transparent/hold/lease.ts';
import {
  FACTS,
  factOrder,
  type KernelNote,
  NOTES,
  ORDER,
  writeOrder,
} from '../../../../src/proxy/transparent/hold/messages.ts';

const POLICY = { stage: 'enforce', sends: 'none', takes: 'none', wire: 'none' } as PolicySettings;
const nameOf = (order: number) => Object.entries(ORDER).find(([, value]) => value === order)?.[0];
const HOLD: HoldSettings = { whenDown: 'hold', dscpMarks: true, opensAtObserve: true };

/** Of the facts, `run` gives only those that hold. */
function setUp(settings = HOLD) {
  const kernel = { hasHold: true, isGreeted: false, renewals: 0, passed: 0, notes: {} as Record<string, number> };
  const world = {
    nowMs: 1_800_000_000_000,
    wallAheadMs: 0,
    rules: { policy: POLICY, admission: { ...NO_ADMISSION_RULES, dns: ['a', 'b'] }, starting: false } as FenceRules,
    isBlocked: false,
    absences: [] as Absence[],
    marking: [] as string[],
    unmarked: [] as (readonly string[])[],
  };
  const told: string[] = [];
  const give = (order: number, number = 0) => {
    const renews = order === ORDER.renew || order === ORDER.renewAndNote;
    if (!kernel.hasHold || ((renews || order === ORDER.testGreeted) && !kernel.isGreeted)) return false;
    if (order === ORDER.renewAndNote) kernel.notes['lastRenewal'] = number;
    const note = NOTES.find((one) => writeOrder(one) === order);
    if (note !== undefined) kernel.notes[note] = number;
    else if (renews) kernel.renewals++;
    else if (order === factOrder('greeted', true)) kernel.isGreeted = true;
    else if (order === ORDER.countPassed) kernel.notes['count'] = kernel.passed++;
    else if (order === ORDER.countDropped) kernel.notes['count'] = kernel.notes['droppedBefore'] ?? 0;
    else told.push(...FACTS.filter((fact) => factOrder(fact, true) === order));
    return true;
  };
  let tick = () => {};
  const start = (hasPeerPods = false) =>
    keepLease({
      settings,
      proofs: { step() {}, hasPods: () => hasPeerPods },
      onRules() {},
      isBlocked: () => world.isBlocked,
      channel: {
        give,
        giveAbout(order, address) {
          told.push(`${nameOf(order)} ${address}`);
          return world.marking.includes(address);
        },
        read: (note: KernelNote) => kernel.notes[note] ?? 0,
        close() {},
      },
      renewals(next) {
        tick = next;
        return () => {};
      },
      now: () => world.nowMs,
      wallNow: () => world.nowMs + world.wallAheadMs,
      rules: () => world.rules,
      onUnmarked: (addresses) => world.unmarked.push(addresses),
      onAbsence: (absence) => world.absences.push(absence),
    });
  /** Runs on time for `ms`, and gives what the kernel was told since the last call. */
  const run = (ms = RENEW_EVERY_MS) => {
    for (let left = ms; left > 0; left -= RENEW_EVERY_MS) {
      world.nowMs += RENEW_EVERY_MS;
      tick();
    }
    return told.splice(0);
  };
  return { kernel, world, start, run };
}

const ALL = ['trusting', 'holding', 'sendingMarks', 'unlabelled', 'translating', 'addMember a', 'addMember b'];

t.test('the kernel is told what changes, and everything again in every round and after new rules', async (t) => {
  const { kernel, world, start, run } = setUp();
  start();
  t.strictSame(run(0), ALL);
  t.strictSame(run(STEPS_PER_ROUND * RENEW_EVERY_MS), ['addMember a', 'addMember b', ...ALL.slice(0, -2)]);
  kernel.isGreeted = false;
  t.strictSame(run(), ALL);
  const admission = { ...world.rules.admission, dns: ['a', 'b', 'c', 'd'], newOwners: ['c', 'x'] };
  const addresses = { members: ['e'], foreign: ['b'] };
  world.rules = { ...world.rules, policy: { ...POLICY, stage: 'observe' }, admission, addresses };
  const changes = ['removeMember b', 'doubtMember c', 'addMember d', 'addMember e'];
  t.strictSame(run(), ['trusting', 'answeringMarks', 'observing', ...changes, 'addMember a']);
  t.strictSame(world.absences, []);
});

t.test('a blocked address is removed once, even if only a previous process has added it', async (t) => {
  const { world, start, run } = setUp();
  const admission = { ...world.rules.admission, misnamed: ['y'] };
  world.rules = { ...world.rules, admission, addresses: { members: [], foreign: ['x'] } };
  const removals = () => run().filter((order) => order.startsWith('removeMember'));
  start();
  t.strictSame(removals(), ['removeMember y', 'removeMember x']);
  world.rules = { ...world.rules };
  t.strictSame(removals(), []);
});

t.test('what the kernel may pass follows the settings, the stage and the app', async (t) => {
  const toldOf = (settings: Partial<HoldSettings>, policy: Partial<PolicySettings>) => {
    const { world, start, run } = setUp({ ...HOLD, whenDown: undefined, ...settings });
    world.rules = { ...world.rules, policy: { ...POLICY, ...policy } };
    start();
    return run(0).join(' ').replace('addMember a addMember b', 'members');
  };
  t.equal(toldOf({}, { stage: 'accept' }), 'holding sendingMarks unlabelled members');
  t.equal(toldOf({}, { sends: 'own', takes: 'any' }), 'holding sendingMarks members');
  t.equal(toldOf({}, { sends: 'own', takes: 'own' }), 'trusting holding sendingMarks members');
  t.equal(toldOf({}, { sends: 'own', takes: 'own', isLabelShared: true }), 'holding sendingMarks members');
  t.equal(toldOf({ dscpMarks: false }, { stage: 'accept' }), 'holding members');
  t.equal(toldOf({ dscpMarks: false }, {}), 'members', 'nobody would know that the label is missing');
  t.equal(toldOf({}, { stage: 'accept', sends: 'own', takes: 'any' }), 'members', 'or that it is there');
  t.equal(toldOf({ whenDown: 'closed' }, {}), '');
  t.equal(toldOf({ whenDown: 'closed' }, { stage: 'observe' }), 'observing');
  t.equal(toldOf({ whenDown: 'closed', opensAtObserve: false }, { stage: 'observe' }), '');
});

t.test('rules without a hold are told nothing, nor is anybody by a fence that is starting', async (t) => {
  const { kernel, world, start, run } = setUp();
  kernel.hasHold = false;
  start();
  t.strictSame(run(), []);
  kernel.hasHold = true;
  world.rules = { ...world.rules, starting: true };
  t.strictSame([run(), kernel.renewals], [[], 1], 'it takes the lease, because only frames end its start');
  world.nowMs += 900;
  t.strictSame([run(), kernel.renewals], [[], 2], 'also right after it was late');
});

t.test('a fence that stays late takes no lease, but tells the kernel of changes and reports the lapse', async (t) => {
  const { kernel, world, start, run } = setUp();
  start();
  run(0);
  world.rules = { ...world.rules, admission: { ...world.rules.admission, dns: ['a'] } };
  const told = Array.from({ length: 10 }, () => {
    world.nowMs += 1_000 - RENEW_EVERY_MS;
    return run();
  });
  t.ok(told[0]?.includes('removeMember b'));
  t.strictSame(world.absences, [{ endMs: world.nowMs, ms: 10_000, passed: 0, dropped: 0 }]);
  run(STEADY_MS - RENEW_EVERY_MS);
  t.equal(kernel.renewals, 1);
  kernel.passed += 7;
  run(1_000);
  t.strictSame(world.absences.slice(1), [
    { endMs: world.nowMs - 1_000 + RENEW_EVERY_MS, ms: STEADY_MS, passed: 7, dropped: 0 },
  ]);
});

t.test('a large ring is told in steps', async (t) => {
  const { world, start, run } = setUp();
  const dns = Array.from({ length: 1_000 }, (_, i) => `m${i}`);
  world.rules = { ...world.rules, admission: { ...world.rules.admission, dns } };
  start();
  const members = (told: string[]) => told.filter((one) => one.startsWith('addMember'));
  const first = members(run(0));
  t.equal(first.length, CHANGES_PER_STEP);
  t.equal(new Set([...first, ...members(run(2_000))]).size, dns.length);
});

t.test('the next process reports the gap, unless it took over at once', async (t) => {
  const { kernel, world, start, run } = setUp();
  start();
  run(5_600);
  start();
  t.strictSame(world.absences, []);
  world.nowMs += 60_000;
  kernel.passed += 3;
  start();
  t.strictSame(world.absences, [{ endMs: world.nowMs, ms: 60_600, passed: 3, dropped: 0 }]);
});

t.test('the gap between two processes is right after the wall clock was corrected', async (t) => {
  for (const stepMs of [3_600_000, -3_600_000]) {
    const { world, start, run } = setUp();
    start();
    world.wallAheadMs = stepMs;
    run(5_000);
    // The monotonic clock of the next process starts at the corrected time.
    world.nowMs += stepMs + 60_000;
    world.wallAheadMs = 0;
    start();
    t.strictSame(world.absences, [{ endMs: world.nowMs, ms: 60_000, passed: 0, dropped: 0 }], `${stepMs} ms`);
  }
});

t.test('nothing is reported of marks before two checks above observe', async (t) => {
  const { world, start, run } = setUp();
  const guarding = world.rules;
  world.rules = { ...guarding, policy: { ...POLICY, stage: 'observe' } };
  start();
  run(60_000);
  world.rules = guarding;
  world.marking = ['a', 'b'];
  run(30_000);
  t.strictSame(world.unmarked, []);
  run(10_000);
  t.strictSame(world.unmarked, [[]]);
});

t.test('a member is reported once two checks have found no marks from it', async (t) => {
  const { world, start, run } = setUp();
  start();
  world.marking = ['a'];
  run(60_000);
  world.marking = ['a', 'b'];
  run(20_000);
  t.strictSame(world.unmarked, [['b'], []]);
});

t.test('a fence that gossip cannot pass takes no lease, but still tells the kernel its members', async (t) => {
  const { kernel, world, start, run } = setUp();
  start();
  world.isBlocked = true;
  world.rules = { ...world.rules, addresses: { members: ['c'], foreign: [] } };
  t.ok(run(STEADY_MS).includes('addMember c'));
  t.equal(kernel.renewals, 1);
  world.isBlocked = false;
  run();
  t.equal(kernel.renewals, 2);
  t.strictSame(world.absences, [{ endMs: world.nowMs, ms: STEADY_MS + RENEW_EVERY_MS, passed: 0, dropped: 0 }]);
});

t.test(
  "a gateway's starting fence tells only new rules its placeholder stage, for the sake of its proofs",
  async (t) => {
    for (const isGreeted of [false, true]) {
      const { kernel, world, start, run } = setUp();
      kernel.isGreeted = isGreeted;
      world.rules = { ...world.rules, starting: true };
      start(true);
      t.strictSame(run(0), isGreeted ? [] : ALL);
    }
  },
);
