import t from 'tap';
import {
  createIdentityProbe,
  type IdentityOutcome,
  type IdentityProbeOptions,
} from '../../../src/control/probe/identity-probe.ts';
import type { PingResult, ProbeTarget } from '../../../src/control/probe/prober.ts';
import { createPacedShare } from '../../../src/control/probe/shared-answers.ts';
import { lookupTimesFor } from '../../../src/inputs/config/lookup-times.ts';
import { createFakeClock, type FakeClock } from '../../base/process/fake-clock.ts';

const ADDRESS = '10.0.0.3';
const MEMBER: ProbeTarget = { name: 'blue-3', address: ADDRESS, port: 7946 };
const ANSWERED: PingResult = { outcome: 'answered', label: undefined };
const SILENT: PingResult = { outcome: 'silent' };

/** Nobody answers until a test says how. */
function stand(over: Partial<IdentityProbeOptions> = {}) {
  const clock = createFakeClock();
  const round = { packet: undefined, stream: async () => SILENT };
  return { clock, call: createIdentityProbe({ clock, round: () => round, secondaryChecks: [], ...over }) };
}

t.test('of several members behind one address any may answer, or a witness', async (t) => {
  const stream = async ({ name }: ProbeTarget) => (name === 'blue-4' ? ANSWERED : SILENT);
  const { call } = stand({ round: () => ({ packet: undefined, stream }) });
  t.equal(await call(ADDRESS, [MEMBER, { ...MEMBER, name: 'blue-4' }]), 'answered');
  t.equal(await call(ADDRESS, [MEMBER]), 'silent');
  t.equal(await stand({ secondaryChecks: [async () => false, async () => true] }).call(ADDRESS, [MEMBER]), 'answered');
  t.equal(
    await stand({ secondaryChecks: [async () => false, async () => true], round: () => undefined }).call(ADDRESS, []),
    'answered',
  );
});

t.test('silence says nothing where somebody could not be asked', async (t) => {
  const stream = async (): Promise<PingResult> => ({ outcome: 'unable' });
  t.equal(await stand({ round: () => ({ packet: undefined, stream }) }).call(ADDRESS, [MEMBER]), 'unable');
  t.equal(await stand({ round: () => undefined }).call(ADDRESS, [MEMBER]), 'unable');
});

t.test('a ping that a busy process ends late still decides', async (t) => {
  for (const [result, outcome] of [
    [{ outcome: 'silent', because: 'absent' }, 'nobody'],
    [{ outcome: 'unable', because: 'late' }, 'late'],
    [ANSWERED, 'answered'],
  ] as const) {
    const stream = () => new Promise<PingResult>((resolve) => clock.after(3_400, () => resolve(result)));
    const { clock, call } = stand({
      round: () => ({ packet: undefined, stream }),
      secondaryChecks: [() => new Promise(() => {})],
    });
    const over = call(ADDRESS, [MEMBER]);
    await clock.pass(1_800);
    await new Promise(setImmediate);
    await clock.pass(1_600);
    t.equal(await over, outcome);
  }
});

t.test('the fence is asked only if the member does not answer in time, and nobody by a datagram', async (t) => {
  const asked: string[] = [];
  let answers: 'member' | 'fence' = 'member';
  const { clock, call } = stand({
    round: () => ({
      packet: async () => t.fail('a datagram') as never,
      async stream() {
        asked.push('member');
        return answers === 'member' ? ANSWERED : new Promise(() => {});
      },
    }),
    secondaryChecks: [
      async () => {
        asked.push('fence');
        return answers === 'fence';
      },
    ],
  });
  t.equal(await call(ADDRESS, [MEMBER]), 'answered');
  t.strictSame(asked.splice(0), ['member']);
  answers = 'fence';
  const second = call(ADDRESS, [MEMBER]);
  await clock.pass(249);
  t.strictSame(asked, ['member']);
  await clock.pass(1);
  t.equal(await second, 'answered');
  t.strictSame(asked, ['member', 'fence']);
});

t.test('an admin port that swallows questions makes no silence of what could not be asked', async (t) => {
  const { clock, call } = stand({ round: () => undefined, secondaryChecks: [() => new Promise(() => {})] });
  const outcome = call(ADDRESS, [MEMBER]);
  await clock.pass(1_800);
  t.equal(await outcome, 'unable');
});

t.test('nobody listens there: told apart from somebody who is silent', async (t) => {
  const stream = async ({ name }: ProbeTarget): Promise<PingResult> =>
    name === 'blue-4' ? SILENT : { outcome: 'silent', because: name === 'blue-5' ? 'sealed' : 'absent' };
  const { call } = stand({
    round: () => ({ packet: undefined, stream }),
    secondaryChecks: [async () => false],
  });
  t.equal(await call(ADDRESS, [MEMBER]), 'nobody');
  t.equal(await call(ADDRESS, [{ ...MEMBER, name: 'blue-4' }]), 'silent');
  t.equal(await call(ADDRESS, [{ ...MEMBER, name: 'blue-5' }]), 'unable', 'the ring may have a new key');
});

t.test('two who ask the same at a time share one question', async (t) => {
  let pings = 0;
  const stream = async (): Promise<PingResult> => {
    pings++;
    return ANSWERED;
  };
  const { call } = stand({ round: () => ({ packet: undefined, stream }) });
  t.strictSame(await Promise.all([call(ADDRESS, [MEMBER]), call(ADDRESS, [{ ...MEMBER }])]), ['answered', 'answered']);
  t.equal(pings, 1);
  await call(ADDRESS, [MEMBER]);
  t.equal(pings, 2, 'an answer that was given is not kept');
});

t.test('a slow member is waited for, and its late answer counts at once', async (t) => {
  let answer = (_: PingResult) => {};
  const stream = () =>
    new Promise<PingResult>((resolve) => {
      answer = resolve;
    });
  const { clock, call } = stand({
    round: () => ({ packet: undefined, stream }),
    secondaryChecks: [async () => false],
  });
  const seen: string[] = [];
  const over = call(ADDRESS, [MEMBER], true).then((outcome) => seen.push(outcome));
  await clock.pass(5_000);
  await new Promise(setImmediate);
  t.strictSame(seen, []);
  answer(ANSWERED);
  await over;
  t.strictSame(seen, ['answered']);
});

/** Fences of one process. Each ping stays open until the test ends it. */
function fencesOfOneProcess() {
  const { clock } = stand({});
  const share = createPacedShare(clock);
  const pings: { readonly by: string; end(result: PingResult): void }[] = [];
  const witnessed: string[] = [];
  const fence = (by: string) => {
    const stream = () => new Promise<PingResult>((end) => pings.push({ by, end }));
    const witness = async () => witnessed.push(by) < 0;
    const round = () => ({ packet: undefined, stream });
    const call = createIdentityProbe({ clock, share, round, secondaryChecks: [witness] });
    return () => call(ADDRESS, [MEMBER], true);
  };
  return { clock, pings, witnessed, one: fence('one'), two: fence('two') };
}

t.test("the fences of one process share a member's answer, but not its silence", async (t) => {
  const { pings, one, two } = fencesOfOneProcess();
  const answered = Promise.all([one(), two()]);
  pings[0]?.end(ANSWERED);
  t.strictSame([await answered, pings.length], [['answered', 'answered'], 1]);
  const [cutOff, connected] = [one(), two()];
  pings[1]?.end(SILENT);
  t.equal(await cutOff, 'silent');
  await new Promise(setImmediate);
  t.strictSame(
    pings.map(({ by }) => by),
    ['one', 'one', 'two'],
  );
  pings[2]?.end(ANSWERED);
  t.equal(await connected, 'answered');
});

t.test('slow answers make fewer questions, and not more', async (t) => {
  for (const [tookMs, pauseMs] of [
    [800, 400],
    [1_400, 1_000],
  ] as const) {
    const { clock, pings, witnessed, one } = fencesOfOneProcess();
    const slow = one();
    await clock.pass(tookMs);
    pings[0]?.end(ANSWERED);
    await slow;
    t.strictSame(witnessed, [], 'no witness is asked meanwhile');
    void one();
    await clock.pass(pauseMs - 1);
    t.equal(pings.length, 1, `after an answer that took ${tookMs} ms, the next question pauses`);
    await clock.pass(1);
    t.equal(pings.length, 2, `for ${pauseMs} ms`);
  }
});

t.test('a distant member is asked without a pause, until it answers more slowly than before', async (t) => {
  const { clock, pings, one } = fencesOfOneProcess();
  const answerAfter = async (tookMs: number, result: PingResult) => {
    const before = pings.length;
    const over = one();
    await clock.pass(tookMs);
    t.equal(pings.length, before + 1, 'the member is asked');
    pings.at(-1)?.end(result);
    await over;
  };
  await answerAfter(200, ANSWERED);
  await answerAfter(0, SILENT);
  await answerAfter(240, ANSWERED);
  await answerAfter(300, ANSWERED);
  void one();
  await clock.pass(399);
  t.equal(pings.length, 4, 'only the 100 ms above the fastest reply count');
  await clock.pass(1);
  t.equal(pings.length, 5);
});

/** What a probe has found after `afterMs`, if frames wait for `waitMs`. */
async function outcomeAfter(
  afterMs: number,
  waitMs: number,
  optionsOf: (clock: FakeClock) => Partial<IdentityProbeOptions>,
): Promise<IdentityOutcome | undefined> {
  const clock = createFakeClock();
  const { call } = stand({ clock, times: lookupTimesFor(waitMs), ...optionsOf(clock) });
  let outcome: IdentityOutcome | undefined;
  void call(ADDRESS, [MEMBER]).then((found) => (outcome = found));
  await clock.pass(afterMs);
  // A timeout takes effect only after the sockets were read.
  await new Promise(setImmediate);
  return outcome;
}

const hangs = () => new Promise<never>(() => {});

t.test('with a short limits.strangerWait, an outcome that admits comes while the frames wait', async (t) => {
  const unable = () => ({ round: () => undefined, secondaryChecks: [hangs] });
  t.equal(
    await outcomeAfter(999, 1_000, unable),
    'unable',
    'the member cannot be asked, and the admin port is blocked',
  );
  const vouched = () => ({
    round: () => ({ packet: undefined, stream: hangs }),
    secondaryChecks: [hangs, async () => true],
  });
  t.equal(await outcomeAfter(399, 400, vouched), 'answered', 'only the last check answers');
});

t.test('a short limits.strangerWait takes no time from a slow member or check', async (t) => {
  const later = <T>(clock: FakeClock, value: T) =>
    new Promise<T>((resolve) => clock.after(1_600, () => resolve(value)));
  const slowMember = (clock: FakeClock) => ({
    round: () => ({ packet: undefined, stream: () => later(clock, ANSWERED) }),
  });
  t.equal(await outcomeAfter(1_700, 100, slowMember), 'answered');
  const slowCheck = (clock: FakeClock) => ({ secondaryChecks: [() => later(clock, true)] });
  t.equal(await outcomeAfter(1_700, 100, slowCheck), 'answered');
});
