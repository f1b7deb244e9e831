import t from 'tap';
import {
  AbsentMembers,
  exemptionMs,
  type MissingAddress,
  STARTING_EXEMPT_MS,
  TERMINATING_EXEMPT_MS,
} from '../../../src/control/health/absent-members.ts';
import { PeerHistory } from '../../../src/core/gossip/history/peer-history.ts';
import { row } from '../adoption/readiness/evidence-rows.ts';

const A = { name: 'a', address: '10.0.0.1' };
const B = { name: 'b', address: '10.0.0.2' };

/** Each step gives a number of seconds, and the members that are missing during that time. */
function symptomsAfter(steps: readonly (readonly [number, ...(typeof A & Partial<MissingAddress>)[]])[]) {
  const history = new PeerHistory();
  const absences = new AbsentMembers(history);
  let nowMs = 0;
  for (const [seconds, ...missing] of steps) {
    for (const endMs = nowMs + seconds * 1_000; nowMs < endMs; nowMs += 1_000) {
      history.review(nowMs, { memberAt: () => undefined, isExpected: () => true });
      absences.update(
        missing.map((one) => ({ exemptionMs: 0, ...one })),
        nowMs,
      );
    }
  }
  return absences.read(() => [], nowMs);
}

t.test('starting and terminating members are exempt for a while', async (t) => {
  const unseen = row({ name: undefined, state: undefined, fence: { outcome: 'none', atMs: 1 } });
  const dead = row({ state: 'dead', fence: { outcome: 'fence', stage: 'enforce', starting: false, atMs: 1 } });
  t.equal(exemptionMs(unseen, {}), STARTING_EXEMPT_MS, 'a pod that is not ready yet');
  t.equal(exemptionMs(unseen, { isReady: true }), 0);
  t.equal(exemptionMs(dead, {}), 0, 'a pod that has gossiped, and is no longer ready');
  t.equal(exemptionMs(dead, { isReady: true, isTerminating: true }), TERMINATING_EXEMPT_MS);
  t.equal(exemptionMs({ ...dead, state: 'left' }, undefined), STARTING_EXEMPT_MS);
  t.equal(exemptionMs(unseen, undefined), STARTING_EXEMPT_MS, 'an address in DNS where nothing runs yet');
  t.equal(exemptionMs({ ...unseen, state: 'dead' }, undefined), 0);
  t.equal(exemptionMs({ ...unseen, fence: { outcome: 'unknown', problem: 'timeout', atMs: 1 } }, undefined), 0);
});

t.test('an absence begins when its exemption ends', async (t) => {
  const starting = { ...A, exemptionMs: 100_000 };
  t.strictSame(symptomsAfter([[100, starting]]).absent, []);
  t.strictSame(symptomsAfter([[200, starting]]).absent, [{ ...A, sinceMs: 100_000 }]);
  t.strictSame(
    symptomsAfter([
      [50, starting],
      [1, A],
    ]).absent,
    [{ ...A, sinceMs: 50_000 }],
  );
  t.strictSame(symptomsAfter([[90, starting], [20], [90, starting]]).absent, [], 'each start has its own exemption');
});

t.test('an absence starts again after the member was back', async (t) => {
  const { absent } = symptomsAfter([
    [1, A, B],
    [1, A],
    [1, A, B],
  ]);
  t.strictSame(absent, [
    { ...A, sinceMs: 0 },
    { ...B, sinceMs: 2_000 },
  ]);
});

t.test('another member at the address continues the absence, but not the series', async (t) => {
  const successor = { ...A, name: 'b' };
  const { absent, recurringAbsences } = symptomsAfter([[30, A], [5], [35, A], [30, successor]]);
  t.strictSame([absent, recurringAbsences], [[{ ...successor, sinceMs: 35_000 }], []]);
  t.strictSame(symptomsAfter([[50, A], [5], [30, successor], [5], [5, successor]]).recurringAbsences, []);
});

t.test('a member that returns only briefly keeps counting', async (t) => {
  /** The member is missing for the first of `seconds`, back for the second, and so on. */
  const isRecurring = (...seconds: number[]) =>
    symptomsAfter(seconds.map((span, i) => (i % 2 === 0 ? [span, A] : [span]))).recurringAbsences.length > 0;
  t.ok(isRecurring(30, 5, 26));
  t.ok(isRecurring(30, 5, 30, 15), 'it has only just returned');
  t.notOk(isRecurring(30, 5, 30, 16), 'it has stayed');
  t.notOk(isRecurring(70, 1), 'one long absence');
  t.notOk(isRecurring(30, 16, 30), 'two separate absences');
  t.notOk(isRecurring(30, 5, 15, 12), 'too short');
});
