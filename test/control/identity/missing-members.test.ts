import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import {
  SPLIT_AFTER_LEAVE_MS,
  SPLIT_AFTER_MS,
  watchMissingMembers,
} from '../../../src/control/identity/missing-members.ts';
import type { ProbeTarget } from '../../../src/control/probe/prober.ts';
import { DNS_AGE_MS } from '../../../src/core/policy/admission.ts';
import { dnsRow, fenceAt, NOW_MS, row } from '../adoption/readiness/evidence-rows.ts';

const LOOK_MS = 3_000;

function scene(...rows: Evidence[]) {
  const state = {
    rows,
    isLabelled: false,
    answers: (_: ProbeTarget): boolean => true,
    pings: [] as ProbeTarget[],
    nowMs: NOW_MS,
  };
  const stream = async (target: ProbeTarget) => {
    state.pings.push(target);
    return state.answers(target)
      ? ({ outcome: 'answered', label: undefined } as const)
      : ({ outcome: 'silent' } as const);
  };
  const watch = watchMissingMembers({
    clock: { now: () => state.nowMs },
    evidence: () => state.rows,
    mayPing: (address) => address !== '10.0.0.66',
    isLabelled: () => state.isLabelled,
    round: () => ({ packet: undefined, stream }),
  });
  /** Whether any member is apart after that time. */
  const pass = async (ms: number) => {
    for (const endMs = state.nowMs + ms; state.nowMs < endMs; state.nowMs += LOOK_MS) await watch.poll();
    return watch.all().some(({ isApart }) => isApart);
  };
  return { state, watch, pass };
}

t.test('a listed app that keeps answering from outside is apart, until it joins', async (t) => {
  const { state, watch, pass } = scene(
    dnsRow({ fence: { outcome: 'unknown', problem: 'member_unknown', member: 'm-1', atMs: NOW_MS } }),
  );
  t.notOk(await pass(SPLIT_AFTER_MS));
  await pass(LOOK_MS);
  t.strictSame(watch.all(), [{ name: 'm-1', address: '10.0.0.1', isApart: true }]);
  state.rows = [row({ listed: true })];
  t.strictSame(watch.all(), []);
});

t.test('an app that is down behind its fence is only missing, and its time counts from its start', async (t) => {
  const { state, watch, pass } = scene(row({ listed: true, state: 'dead', fence: fenceAt('enforce') }));
  state.answers = () => false;
  await pass(120_000);
  t.strictSame(watch.all(), [{ name: 'm-1', address: '10.0.0.1', isApart: false }]);
  state.answers = () => true;
  t.notOk(await pass(SPLIT_AFTER_MS));
  t.ok(await pass(SPLIT_AFTER_MS));
  state.answers = () => false;
  t.notOk(await pass(LOOK_MS));
});

t.test('a member that left may take a while to end', async (t) => {
  const { pass } = scene(row({ listed: true, state: 'left' }));
  t.notOk(await pass(SPLIT_AFTER_LEAVE_MS));
  t.ok(await pass(LOOK_MS));
});

t.test("a new owner of a dead member's address is not taken for it while DNS may lag", async (t) => {
  const { state, pass } = scene(row({ listed: true, state: 'dead', fence: undefined }));
  state.answers = ({ name }) => name === undefined;
  t.notOk(await pass(DNS_AGE_MS + SPLIT_AFTER_MS));
  t.ok(await pass(SPLIT_AFTER_MS), 'later it is the member under a new name');
});

t.test(
  'nor is the owner of an address that gossip has never named, unless it has our fence or takes our label',
  async (t) => {
    const unfenced = scene(dnsRow({ fence: undefined }));
    t.notOk(await unfenced.pass(DNS_AGE_MS + SPLIT_AFTER_MS));
    t.ok(await unfenced.pass(SPLIT_AFTER_MS));
    const labelled = scene(dnsRow({ fence: undefined }));
    labelled.state.isLabelled = true;
    t.ok(await labelled.pass(SPLIT_AFTER_MS + LOOK_MS));
    t.ok(await scene(dnsRow({ fence: fenceAt('enforce') })).pass(SPLIT_AFTER_MS + LOOK_MS));
  },
);

t.test('members, unlisted addresses, foreigners and new owners are not pinged', async (t) => {
  const { state, pass } = scene(
    row({ listed: true }),
    row({ name: 'former', listed: true, state: 'dead' }),
    row({ address: '10.0.0.2', listed: true, state: 'suspect' }),
    row({ address: '10.0.0.3', state: 'dead' }),
    row({ address: '10.0.0.4', listed: true, state: 'dead', foreignLabel: Buffer.from('dev') }),
    dnsRow({ address: '10.0.0.5', fence: { outcome: 'unknown', problem: 'other_cluster', atMs: NOW_MS } }),
    dnsRow({ address: '10.0.0.66' }),
  );
  t.notOk(await pass(120_000));
  t.strictSame(state.pings, []);
});

t.test("a dead member's successor is pinged on its listed port", async (t) => {
  const { state, pass } = scene(row({ listed: true, state: 'dead', listedPort: 7947 }));
  state.answers = ({ port }) => port === 7947;
  t.ok(await pass(SPLIT_AFTER_MS + 2 * LOOK_MS));
});

t.test('a silent address is pinged less often than one that responds', async (t) => {
  const pingsIfAnswering = async (answers: boolean) => {
    const { state, pass } = scene(row({ listed: true, state: 'dead', fence: undefined }));
    state.answers = () => answers;
    await pass(9 * LOOK_MS);
    return state.pings.length;
  };
  t.strictSame([await pingsIfAnswering(true), await pingsIfAnswering(false)], [9, 3]);
});

t.test('a poll that overlaps another sends no second ping', async (t) => {
  const { state, watch } = scene(row({ listed: true, state: 'dead' }));
  await Promise.all([watch.poll(), watch.poll()]);
  t.strictSame(
    state.pings,
    [{ name: undefined, address: '10.0.0.1', port: 7946 }],
    'its fence has confirmed the member',
  );
});
