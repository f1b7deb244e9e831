/** Who is let in while DNS is silent or behind. */

import t from 'tap';
import type { RememberedAddress } from '../../../src/control/adoption/readiness/remembered.ts';
import { createLabelCheck, createTemporaryAdmission } from '../../../src/control/identity/temporary-admission.ts';
import type { PingResult, ProbeTarget } from '../../../src/control/probe/prober.ts';
import { DNS_AGE_MS } from '../../../src/core/policy/admission.ts';
import type { PodRef } from '../../../src/core/policy/allowances.ts';
import { AllowanceTable } from '../../../src/inputs/discovery/allowance-table.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { mockCluster, RING, refOf } from '../../inputs/discovery/mock-cluster.ts';

const ADDRESS = '10.0.0.3';
const WINDOW_MS = 600_000;
const CALLED = { address: ADDRESS, reached: true };
const MADE_UP = { address: ADDRESS, reached: false };

/** One address, at which `blue-3` was before the restart. Nothing responds there until a test changes `now`. */
function stand({ isGateway = false } = {}) {
  const clock = createFakeClock();
  const cluster = mockCluster(clock);
  const known: RememberedAddress = {
    ...{ address: ADDRESS, atMs: clock.now() - 1_000, ownMs: 0, sharedMs: 0 },
    members: [{ name: 'blue-3', port: 7946 }],
  };
  const now = {
    known: known as RememberedAddress | undefined,
    named: false,
    isPodListed: false,
    byListing: true,
    dnsMs: undefined as number | undefined,
    outcome: 'silent' as PingResult['outcome'],
    fenced: false,
    fencePod: undefined as PodRef | undefined,
    hasLabel: false,
    isLate: false,
  };
  const asked: string[] = [];
  const confirmed: string[] = [];
  let letIn: readonly string[] = [];
  const allowances: AllowanceTable = new AllowanceTable({
    clock,
    ring: RING,
    pods: isGateway ? cluster.records : undefined,
    isListedPod: () => now.isPodListed,
    arePodsCurrent: () => true,
    answeredMs: () => now.dnsMs,
    onChange() {
      letIn = allowances.addresses();
    },
  });
  const temporary = createTemporaryAdmission({
    clock,
    windowMs: WINDOW_MS,
    rememberedMembers: { of: () => now.known, confirm: (address) => confirmed.push(address) },
    allowances,
    isAllowlisted: () => now.named,
    byListing: () => now.byListing,
    answeredMs: () => now.dnsMs,
    checks: {
      knowsPods: isGateway,
      accepts: (claim) => allowances.accepts(claim, 250),
      respondsWithOwnLabel: async () => now.hasLabel,
      fenceClaim: async (address) => (now.fenced ? { address, holder: now.fencePod, asOfMs: clock.now() } : undefined),
      createProbe: (secondaryChecks) => async (address, members) => {
        asked.push(`call ${address}`, ...members.map(({ name, port }) => `${name} ${port}`));
        if (members.length > 0 && now.outcome === 'answered') return 'answered';
        for (const check of secondaryChecks) if (await check(address)) return 'answered';
        if (now.isLate) return 'late';
        return members.length > 0 ? now.outcome : 'silent';
      },
    },
  });
  return { clock, cluster, now, known, asked, confirmed, letIn: () => letIn, ...temporary };
}

t.test('a member from before the restart that answers to its name is let in, a new tenant is not', async (t) => {
  const it = stand();
  t.equal(await it.lookUp(MADE_UP), false);
  t.strictSame([it.letIn(), it.confirmed], [[], []]);
  it.now.outcome = 'answered';
  t.equal(await it.lookUp(MADE_UP), true);
  t.strictSame([it.letIn(), it.confirmed], [[ADDRESS], [ADDRESS]]);
  t.ok(it.asked.includes('blue-3 7946'));
});

t.test('it is asked for again before it is too old to be asked for by name', async (t) => {
  const it = stand();
  it.now.outcome = 'answered';
  await it.lookUp(CALLED);
  await it.clock.pass(WINDOW_MS / 2 - 1);
  t.strictSame(it.letIn(), [ADDRESS]);
  await it.clock.pass(1_001);
  t.strictSame(it.letIn(), []);
});

t.test('DNS has the word once its answer cannot be an old one', async (t) => {
  const it = stand();
  it.now.outcome = 'answered';
  await it.lookUp(CALLED);
  it.now.dnsMs = it.clock.now();
  await it.clock.pass(DNS_AGE_MS - 1_000);
  t.strictSame([it.letIn(), await it.lookUp(CALLED)], [[ADDRESS], true]);
  await it.clock.pass(DNS_AGE_MS + 2_000);
  t.strictSame([it.letIn(), await it.lookUp(CALLED)], [[], false]);
  it.now.fenced = true;
  t.equal(await it.lookUp(CALLED), true, 'a new member is there before DNS lists it: its fence speaks for it');
  await it.clock.pass(DNS_AGE_MS + 1_000);
  t.strictSame(it.letIn(), [], 'until DNS could');
});

t.test('without memory a fence speaks for a peer; no single datagram has it asked', async (t) => {
  const it = stand();
  it.now.known = undefined;
  it.now.fenced = true;
  t.equal(await it.lookUp(MADE_UP), false);
  t.strictSame(it.asked, []);
  t.equal(await it.lookUp(CALLED), true);
  t.strictSame(it.letIn(), [ADDRESS]);
});

t.test('once a new pod is listed, the list alone admits it, so its address goes when the pod does', async (t) => {
  const it = stand();
  it.now.fenced = true;
  await it.lookUp(CALLED);
  await it.clock.pass(3_000);
  t.strictSame(it.letIn(), [ADDRESS]);
  it.now.isPodListed = true;
  await it.clock.pass(1_000);
  t.strictSame(it.letIn(), []);
});

t.test('where DNS admits nobody, nobody is asked', async (t) => {
  const it = stand();
  it.now.byListing = false;
  t.equal(await it.lookUp(CALLED), false);
  t.strictSame([it.asked, it.letIn()], [[], []]);
});

t.test('who cannot be asked for is let in while it is remembered', async (t) => {
  const it = stand();
  it.now.outcome = 'unable';
  t.equal(await it.lookUp(MADE_UP), true);
  t.strictSame([it.letIn(), it.confirmed], [[ADDRESS], []]);
  await it.clock.pass(5_000);
  t.strictSame(it.letIn(), [], 'for a moment: then it may be possible');
  const nameless = stand();
  nameless.now.known = { ...nameless.known, members: [] };
  t.equal(await nameless.lookUp(MADE_UP), true);
  t.strictSame(nameless.asked, []);
  await nameless.clock.pass(WINDOW_MS - 1_001);
  t.strictSame(nameless.letIn(), [ADDRESS]);
  await nameless.clock.pass(1_001);
  t.strictSame(nameless.letIn(), []);
});

t.test('an address that is remembered without a name gets in only until DNS has answered', async (t) => {
  const it = stand();
  it.now.known = { ...it.known, members: [] };
  t.equal(await it.lookUp(MADE_UP), true);
  it.now.dnsMs = it.clock.now();
  await it.clock.pass(1_000);
  t.strictSame([it.letIn(), await it.lookUp(MADE_UP), await it.lookUp(CALLED)], [[], false, false]);
  it.now.fenced = true;
  t.equal(await it.lookUp(CALLED), true, 'or if a fence speaks for it');
});

t.test('an outsider does not get in because the fence was too busy to hear an answer', async (t) => {
  const it = stand();
  it.now.known = undefined;
  it.now.isLate = true;
  t.strictSame([await it.lookUp(CALLED), it.letIn()], [false, []]);
});

t.test('nobody is asked about whom the rules name, and nobody twice at once', async (t) => {
  const it = stand();
  it.now.named = true;
  t.equal(await it.lookUp(CALLED), false);
  t.strictSame(it.asked, []);
  it.now.named = false;
  await Promise.all([it.lookUp(CALLED), it.lookUp(CALLED)]);
  t.equal(it.asked.length, 2);
});

t.test('an answer counts that carried the label, or whose label the fence took off', async (t) => {
  const asked: ProbeTarget[] = [];
  const ask = (answer: PingResult, ownMs = 0) =>
    createLabelCheck({
      round: () => ({
        async packet(target) {
          asked.push(target);
          return answer;
        },
        stream: async () => t.fail('a connection') as never,
      }),
      portAt: () => 7947,
      ownLabelMs: (address) => (address === ADDRESS ? ownMs : 0),
      now: () => 1_000,
    })(ADDRESS);
  t.equal(await ask({ outcome: 'answered', label: 'own' }), true);
  t.equal(await ask({ outcome: 'answered', label: undefined }, 1_000), true);
  t.equal(await ask({ outcome: 'answered', label: undefined }, 999), false, 'it showed the label before, and not now');
  t.equal(await ask({ outcome: 'answered', label: 'none' }), false);
  t.equal(await ask({ outcome: 'silent' }, 1_000), false, 'a datagram with the label came, and no answer');
  t.strictSame(asked[0], { name: undefined, address: ADDRESS, port: 7947 });
});

t.test('without datagrams, or without a label of ours on the way, nobody is asked', async (t) => {
  const rest = { portAt: () => 7946, ownLabelMs: () => 2_000, now: () => 1_000 };
  t.equal(await createLabelCheck({ ...rest, round: () => undefined })(ADDRESS), false);
  const round = () => ({ packet: undefined, stream: async () => t.fail('a connection') as never });
  t.equal(await createLabelCheck({ ...rest, round })(ADDRESS), false);
});

t.test('the stored member of a deleted pod is not pinged, but the fence of a new pod counts', async (t) => {
  for (const source of ['state file', 'watch']) {
    const it = stand({ isGateway: true });
    if (source === 'watch') {
      it.cluster.put('old', [ADDRESS]);
      it.cluster.delete('old');
    } else it.now.known = { ...it.known, pod: refOf('old') };
    it.now.outcome = 'answered';
    t.equal(await it.lookUp(CALLED), false, `the ${source} names the pod`);
    t.strictSame(it.asked, [`call ${ADDRESS}`]);
    it.cluster.put('new', []);
    Object.assign(it.now, { fenced: true, fencePod: refOf('new') });
    t.equal(await it.lookUp(CALLED), true);
  }
});

t.test('each kind of evidence allows the address only until its pod is deleted', async (t) => {
  const fence = { known: undefined, fenced: true, fencePod: refOf('a') };
  const evidence: Record<string, (known: RememberedAddress) => object> = {
    fence: () => fence,
    'fence and label': () => ({ ...fence, hasLabel: true }),
    ping: (known) => ({ known: { ...known, pod: refOf('a') }, outcome: 'answered' }),
    'failed ping': (known) => ({ known: { ...known, pod: refOf('a') }, outcome: 'unable' }),
    'unnamed address': (known) => ({ known: { ...known, members: [], pod: refOf('a') } }),
  };
  for (const [kind, factsOf] of Object.entries(evidence)) {
    const it = stand({ isGateway: true });
    it.cluster.put('a', []);
    Object.assign(it.now, factsOf(it.known));
    t.strictSame([await it.lookUp(CALLED), it.letIn()], [true, [ADDRESS]], kind);
    it.cluster.delete('a');
    await it.clock.pass(0);
    t.strictSame(it.letIn(), [], `${kind}: the allowance has ended`);
    t.equal(await it.lookUp(CALLED), false, `${kind}: it is not renewed`);
  }
});

t.test('a response with the cluster label is attributed to the last pod at the address', async (t) => {
  const it = stand({ isGateway: true });
  Object.assign(it.now, { known: undefined, hasLabel: true });
  it.cluster.put('a', [ADDRESS]);
  it.cluster.relabel('a');
  t.equal(await it.lookUp(CALLED), true);
  it.cluster.delete('a');
  await it.clock.pass(5_000);
  t.strictSame([it.letIn(), await it.lookUp(CALLED)], [[], false]);
  await it.clock.pass(DNS_AGE_MS);
  t.equal(await it.lookUp(CALLED), true, 'a later response comes from a new owner');
});

t.test('a fence that names no pod is allowed at the address of a deleted pod', async (t) => {
  const it = stand({ isGateway: true });
  Object.assign(it.now, { known: undefined, fenced: true });
  it.cluster.put('old', [ADDRESS]);
  it.cluster.delete('old');
  t.equal(await it.lookUp(CALLED), true);
  await it.clock.pass(30_000);
  t.strictSame(it.letIn(), [ADDRESS]);
});
