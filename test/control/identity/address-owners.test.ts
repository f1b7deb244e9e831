import t from 'tap';
import {
  type AddressOwnersOptions,
  createAddressOwners,
  createForeignMemberWatch,
} from '../../../src/control/identity/address-owners.ts';
import type { FencedMember } from '../../../src/control/probe/fleet.ts';
import type { IdentityOutcome } from '../../../src/control/probe/identity-probe.ts';
import type { ProbeTarget } from '../../../src/control/probe/prober.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { DNS_AGE_MS } from '../../../src/core/policy/admission.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { alive, foreignFrame, frame, START_MS } from '../../core/gossip/frames.ts';

const ADDRESS = '10.0.0.3';
const MEMBER: ProbeTarget = { name: 'blue-3', address: ADDRESS, port: 7946 };

/** One address, of which a test says who answers there; by default gossip has a member there and nobody answers. */
function stand(over: Partial<AddressOwnersOptions> = {}) {
  const clock = createFakeClock();
  const changes: (readonly string[])[] = [];
  const called: (string | undefined)[] = [];
  const now = {
    outcome: 'silent' as IdentityOutcome,
    ownMs: 0,
    named: false,
    members: [MEMBER],
  };
  const tenants = createAddressOwners({
    clock,
    at: () => now.members,
    wasIdle: () => false,
    async probeIdentity(_, members) {
      called.push(...members.map(({ name }) => name));
      return now.outcome;
    },
    ownLabelMs: () => now.ownMs,
    isAllowlisted: () => now.named,
    onChange: (changed) => changes.push(changed),
    ...over,
  });
  return { clock, changes, called, now, tenants };
}

t.test('a member that answers to its name is there, and nothing changes', async (t) => {
  const { tenants, changes, called, now } = stand();
  now.outcome = 'answered';
  await tenants.check(ADDRESS);
  t.strictSame([changes, called], [[], ['blue-3']]);
});

t.test('a silent one has left its address, until it answers again', async (t) => {
  const { tenants, changes, now } = stand();
  await tenants.check(ADDRESS);
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS]], 'said once');
  now.outcome = 'answered';
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS], []]);
});

t.test('where gossip has nobody, nobody is asked', async (t) => {
  const { tenants, changes, called, now } = stand();
  now.members = [];
  await tenants.check(ADDRESS);
  t.strictSame([changes, called], [[], []]);
});

t.test("nothing is sent to an idle pod's address once its fence no longer answers there", async (t) => {
  const { tenants, changes, now } = stand({ wasIdle: () => true });
  now.members = [];
  now.outcome = 'answered';
  await tenants.check(ADDRESS);
  t.strictSame(changes, []);
  now.outcome = 'silent';
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS]]);
});

t.test('a new member of ours at an old address is let in by its label', async (t) => {
  const { clock, tenants, changes, now } = stand();
  await tenants.check(ADDRESS);
  await clock.pass(100);
  now.ownMs = clock.now();
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS], []]);
});

t.test('the label that its last tenant showed says nothing of the next', async (t) => {
  const { clock, tenants, changes, now } = stand();
  now.ownMs = clock.now() - 1;
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS]]);
});

t.test('the admission rules speak for an address once DNS has had time to drop it', async (t) => {
  const { clock, tenants, changes, now } = stand();
  now.named = true;
  await tenants.check(ADDRESS);
  await clock.pass(DNS_AGE_MS - 1);
  await tenants.check(ADDRESS);
  t.equal(changes.length, 1, 'not before');
  await clock.pass(1);
  for (let i = 0; i < 3; i++) await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS], []], 'from then on, and not for a moment');
});

t.test('what could not be asked says nothing, and keeps nobody out for longer than a minute', async (t) => {
  const { clock, tenants, changes, now } = stand();
  now.outcome = 'unable';
  await tenants.check(ADDRESS);
  t.strictSame(changes, []);
  now.outcome = 'silent';
  now.named = true;
  await tenants.check(ADDRESS);
  now.outcome = 'unable';
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS]]);
  await clock.pass(DNS_AGE_MS);
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS], []]);
});

t.test('nobody had time to hear an answer: news stays here', async (t) => {
  const { tenants, changes, now } = stand();
  now.outcome = 'late';
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS]]);
});

t.test('the minute begins when somebody listens there again', async (t) => {
  const { clock, tenants, changes, now } = stand();
  now.outcome = 'nobody';
  now.named = true;
  await tenants.check(ADDRESS);
  await clock.pass(5 * DNS_AGE_MS);
  await tenants.check(ADDRESS);
  now.outcome = 'silent';
  await clock.pass(DNS_AGE_MS - 1);
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS]]);
  await clock.pass(1);
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS], []]);
});

t.test('an answer of DNS from before the silence says nothing of who is there now', async (t) => {
  let answeredMs = 0;
  const { clock, tenants, changes } = stand({ isAllowlisted: (_, sinceMs) => answeredMs >= sinceMs });
  answeredMs = clock.now();
  await tenants.check(ADDRESS);
  await clock.pass(10 * DNS_AGE_MS);
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS]], 'DNS is dead');
  answeredMs = clock.now();
  await tenants.check(ADDRESS);
  t.strictSame(changes, [[ADDRESS], []]);
});

t.test('who asks while the members are called waits for the same answer', (t) => {
  const { tenants } = stand();
  t.equal(tenants.check(ADDRESS), tenants.check(ADDRESS));
  t.end();
});

// Who is asked whether it is an outsider, and what becomes of the answers.

const NOW_MS = START_MS + 10;

/** A ring that names `members`, each where a foreign label is spoken since. */
function outsidersStand(members: readonly string[], answers: (name: string | undefined) => IdentityOutcome) {
  const identity = { cidrs: [], names: [] };
  const ring = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  for (const [i, name] of members.entries()) {
    ring.message(frame(), alive(name, `10.0.0.${i}`));
    ring.frame(foreignFrame('blue', { atMs: NOW_MS, peer: { address: `10.0.0.${i}`, port: 50_000 } }), undefined);
  }
  const called: (string | undefined)[] = [];
  const met: string[][] = [];
  const guarded: FencedMember[] = [];
  const look = createForeignMemberWatch({
    gossip: ring,
    fleet: {
      queryNewMembers: async (members) => void met.push(members.map(({ address }) => address)),
      fencedMembers: () => guarded,
    },
    members: () => ring.members(NOW_MS),
    async probeIdentity(_, [member]) {
      called.push(member?.name);
      return answers(member?.name);
    },
    now: () => NOW_MS,
  });
  const alarmed = () => ring.alarms(NOW_MS).map(({ name }) => name);
  return { look, called, met, guarded, alarmed };
}

t.test('whoever answers to its name is an outsider; a member that died there is none', async (t) => {
  const { look, alarmed, met } = outsidersStand(['b-1', 'a-dead'], (name) => (name === 'b-1' ? 'answered' : 'silent'));
  await look();
  t.strictSame(alarmed(), ['b-1']);
  t.strictSame(met, [['10.0.0.0', '10.0.0.1']]);
});

t.test('many suspects are asked in turn, one look at a time', async (t) => {
  const names = Array.from({ length: 40 }, (_, i) => `b-${i}`);
  const { look, called } = outsidersStand(names, () => 'unable');
  await Promise.all([look(), look()]);
  t.equal(called.length, 16);
  await look();
  await look();
  t.strictSame(new Set(called), new Set(names));
  t.equal(called.length, 40);
  await look();
  t.equal(called.length, 56, 'and then anew');
});

t.test('what fences say of their members counts', async (t) => {
  const { look, guarded, alarmed } = outsidersStand(['b-1'], () => 'silent');
  guarded.push({ member: 'b-1', address: '10.0.0.0', label: Buffer.from('blue'), atMs: NOW_MS });
  await look();
  t.strictSame(alarmed(), ['b-1']);
});
