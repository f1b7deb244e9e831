/** Whom a process counts as a ring's members, and which sightings it records as a merge. */
import t from 'tap';
import { wallTime } from '../../../src/base/process/clock.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { UNNAMED_RING } from '../../../src/control/health/past-merges.ts';
import { type RingReading, readingOf } from '../../../src/report/findings/reading.ts';
import { isoSeconds } from '../../../src/report/findings/words.ts';
import { observeRing } from '../../../src/report/verdict/observe.ts';
import { changed, IDLE } from '../../control/fence/state-kit.ts';
import { alive, dead } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';

const THEIRS = '10.9.0.1';

function settledFence() {
  const fence = fedFence();
  fence.pass(60_000);
  return fence;
}

/** `change` adds what only a gateway, or a fence with more history, would know. */
async function viewOf(fence: FenceState, change: (reading: RingReading) => object = () => ({})) {
  const state = processOf(fence);
  const [ring] = state.rings.list();
  const report = await ring?.report();
  if (ring === undefined || report === undefined) throw new Error('the process has no ring');
  const reading = readingOf(report, undefined);
  return observeRing(ring, { ...reading, ...change(reading) }, state).view;
}

t.test('dead and foreign members do not count, and a missing one counts once', async (t) => {
  const fence = settledFence();
  fence.merge('dev-0', THEIRS);
  fence.hear(dead('prod-2'));
  t.equal((await viewOf(fence)).members, 2);
  const membersWith = async (name: string | undefined, address: string) =>
    (await viewOf(fence, () => ({ missing: [{ name, address, isApart: false }] }))).members;
  t.equal(await membersWith('prod-2', '10.0.0.2'), 3);
  t.equal(await membersWith(undefined, '10.0.0.7'), 3);
  t.equal(await membersWith('earlier', '10.0.0.1'), 2, 'another member has its address');
  t.equal(await membersWith('prod-0', '10.0.0.7'), 2, "it is this fence's own app");
});

t.test('an idle fence reports for no member', async (t) => {
  matches(t, await viewOf(changed(settledFence(), IDLE)), { fences: 0, since: undefined });
});

t.test('the view is complete only since the last fence has started', async (t) => {
  const fence = settledFence();
  const startedAt = (...times: number[]) =>
    viewOf(fence, ({ fences: [first] }) => ({ fences: times.map((startedMs) => ({ ...first, startedMs })) }));
  t.equal((await startedAt(1_000, 9_000)).since, (await startedAt(9_000)).since);
});

t.test("a fault on the fence's host counts as interference", async (t) => {
  const localFaults = [{ cause: 'EMFILE', lastMs: 1 }] as const;
  matches(t, await viewOf(changed(settledFence(), { symptoms: { localFaults } })), { lastInterference: String });
});

t.test("a merge ends when its member is declared dead, and our own workload's pod is none", async (t) => {
  const fence = settledFence();
  fence.merge('dev-0', THEIRS);
  t.strictSame((await viewOf(fence, () => ({ isOwnWorkload: () => true }))).merges, []);
  fence.hear(dead('dev-0'));
  fence.pass(20_000);
  const [merge] = (await viewOf(fence)).merges;
  matches(t, merge, { ring: 'tempo.dev', until: merge?.from });
});

t.test("a member in another ring's pod is a merge, even without a cluster label", async (t) => {
  const fence = settledFence();
  fence.hear(alive('dev-0', THEIRS));
  const ringsWith = async (ownership: object, otherRing: string | undefined, kind = 'member') => {
    const { merges } = await viewOf(fence, ({ members, nowMs }) => ({
      otherRingAt: () => otherRing,
      members: members.map((one) =>
        one.member.address === THEIRS ? { ...one, ownership: { ...one.ownership, ...ownership } } : one,
      ),
      warnings: 'is' in ownership ? [] : [{ kind, name: 'dev-0', address: THEIRS, outside: 'address', sinceMs: nowMs }],
    }));
    return merges.map(({ ring }) => ring);
  };
  t.strictSame(await ringsWith({ is: 'foreign', by: 'pod' }, 'loki'), ['loki']);
  t.strictSame(await ringsWith({ is: 'foreign', by: 'quarantine' }, 'loki'), []);
  t.strictSame(await ringsWith({}, 'loki'), ['loki'], 'it is outside the allowlist');
  t.strictSame(await ringsWith({}, undefined), []);
  t.strictSame(await ringsWith({}, 'loki', 'instance'), []);
});

t.test('a foreign instance dates a merge by its last heartbeat, and an old address names no ring', async (t) => {
  for (const [ageS, ring] of [
    [60, 'loki'],
    [61, UNNAMED_RING],
  ] as const) {
    let until = '';
    const { merges } = await viewOf(settledFence(), ({ clock, nowMs }) => {
      const timestamp = wallTime(clock, nowMs) / 1_000 - ageS;
      until = isoSeconds(timestamp * 1_000);
      const instance = { kind: 'foreign', key: 'ring', id: 'dev-0', ip: THEIRS, address: `${THEIRS}:9095`, timestamp };
      return { otherRingAt: () => 'loki', suspectInstances: [instance] };
    });
    t.strictSame(merges, [{ ring, from: until, until }]);
  }
});
