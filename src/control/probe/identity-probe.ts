/**
 * The identity probe: asks whether a member of ours is at an address, by pings that name it. A member answers only to its own name, so a new owner of its
 * address stays silent.
 */

import type { Clock } from '../../base/process/clock.ts';
import { DEFAULT_LOOKUP_TIMES, type LookupTimes } from '../../inputs/config/lookup-times.ts';
import { answerTimeout } from './ping.ts';
import type { PingResult, PingRound, ProbeTarget } from './prober.ts';
import { askAlone, type Share, shareAnswers } from './shared-answers.ts';

/** How long the secondary checks may take, ms: a little less than frames wait for them by default. */
export const ANSWER_WAIT_MS = DEFAULT_LOOKUP_TIMES.unableMs;
/** How long a member may take to answer, ms. By then it is also known whether anybody takes connections there. */
export const MEMBER_WAIT_MS = 1_700;
/**
 * How much longer a member may take once it has accepted the connection, ms. With MEMBER_WAIT_MS it is less than push/pulls and broadcasts wait for the
 * answer.
 */
export const SLOW_WAIT_MS = 7_000;
/**
 * When the secondary checks start while a slow member is waited for, ms. It is often slow because the machine is busy,
 * and then more questions make it slower.
 */
const PATIENT_STEP_MS = 1_500;
/** Members of one address that are asked. */
const NAMES_MAX = 4;

/**
 * `silent`: somebody is there, and no member answered. `nobody`: nobody takes connections there. `unable`: we cannot ask. `late`: this process had no time
 * to hear an answer.
 */
export type Outcome = PingResult['outcome'] | 'nobody' | 'late';

export interface IdentityProbeOptions {
  readonly clock: Clock;
  /** Opens a round of pings in the label mode of the app's own frames. Undefined while nobody can be pinged. */
  round(): PingRound | undefined;
  /** Other ways to find out that a member of ours is there, the cheapest first. They never reject. */
  readonly secondaryChecks: readonly ((address: string) => Promise<boolean>)[];
  /** For patient calls, which come often: shares them with the other fences of the ring in this process. */
  readonly share?: Share | undefined;
  /** For calls that are not patient. Frames wait for a patient call however short `limits.strangerWait` is. */
  readonly times?: LookupTimes;
}

/** Whether one of `members` answers at `address`, or a secondary check vouches for it. Never rejects. With `isPatient` it waits for a slow member. */
export type IdentityProbe = (address: string, members: readonly ProbeTarget[], isPatient?: boolean) => Promise<Outcome>;

export function createIdentityProbe({
  clock,
  round: open,
  secondaryChecks,
  share = askAlone,
  times: hurriedTimes = DEFAULT_LOOKUP_TIMES,
}: IdentityProbeOptions): IdentityProbe {
  const callNow = (address: string, named: readonly ProbeTarget[], isPatient: boolean): Promise<Outcome> => {
    const callAll = async (): Promise<Outcome> => {
      // It uses only connections, because memberlist puts broadcasts into its answer to a datagram, and counts them as sent.
      const round = open();
      if (round === undefined) return 'unable';
      const slowMs = isPatient ? SLOW_WAIT_MS : 0;
      const results = await Promise.all(named.map((member) => round.stream(member, MEMBER_WAIT_MS, slowMs)));
      round.close();
      return outcomeOf(results.map(outcomeOfPing)) ?? 'unable';
    };
    const others = secondaryChecks.map((knows) => async (): Promise<Outcome | undefined> => {
      return (await knows(address)) ? 'answered' : undefined;
    });
    const times = isPatient ? DEFAULT_LOOKUP_TIMES : hurriedTimes;
    if (named.length === 0) return firstAnswer(clock, times, undefined, others);
    return firstAnswer(clock, times, callAll, others, isPatient);
  };
  const once = shareAnswers<Outcome>();
  return (address, members, isPatient = false) => {
    const named = members.slice(0, NAMES_MAX);
    const key = JSON.stringify([address, named.map(({ name, port }) => [name, port]), isPatient]);
    if (!isPatient) return once(key, () => callNow(address, named, false));
    return once(key, async () => {
      let own: Promise<Outcome> | undefined;
      const ask = () => (own ??= callNow(address, named, true));
      // Another fence's silence proves nothing, because its pod may have lost its network.
      return (await share(key, ask, (outcome) => outcome === 'answered')) === 'answered' ? 'answered' : ask();
    });
  };
}

/**
 * Asks the members and then `others`, each once the one before has no answer or took `nextCheckMs`. The first answer counts. The members' pings have their own
 * timeout and are always awaited: giving up on them a moment early would turn "nobody is there" into "could not ask", which admits a remembered address.
 */
function firstAnswer(
  clock: Clock,
  { nextCheckMs, unableMs }: LookupTimes,
  askMembers: (() => Promise<Outcome>) | undefined,
  others: readonly (() => Promise<Outcome | undefined>)[],
  isPatient = false,
): Promise<Outcome> {
  const steps = askMembers === undefined ? others : [askMembers, ...others];
  return new Promise((resolve) => {
    const outcomes: (Outcome | undefined)[] = [];
    let taken = 0;
    let isMemberOpen = askMembers !== undefined;
    let isOverdue = false;
    let isUnableDue = false;
    let cancelStep = () => {};
    /** `heard`: whether an answer would have been heard. */
    const settle = (heard = true) => {
      cancelStep();
      cancelWait();
      cancelUnable();
      resolve(outcomeOf(outcomes) ?? (heard ? 'silent' : 'late'));
    };
    const cancelWait = answerTimeout(clock, ANSWER_WAIT_MS, (heard) => {
      isOverdue = true;
      if (!isMemberOpen) settle(heard);
    });
    // 'unable' admits a remembered member, so its frames must get that outcome while they still wait.
    const cancelUnable = answerTimeout(clock, unableMs, () => {
      isUnableDue = true;
      if (outcomes.includes('unable')) settle();
    });
    const step = () => {
      cancelStep();
      const ask = steps[taken++];
      if (ask === undefined) return;
      cancelStep = clock.after(isPatient && taken === 1 ? PATIENT_STEP_MS : nextCheckMs, step);
      void ask().then((outcome) => {
        outcomes.push(outcome);
        if (ask === askMembers) isMemberOpen = false;
        const isDecisive = outcome === 'answered' || (outcome === 'unable' && isUnableDue);
        if (isDecisive || outcomes.length === steps.length || (isOverdue && !isMemberOpen)) settle();
        else if (outcomes.length === taken) step();
      });
    };
    step();
  });
}

function outcomeOfPing({ outcome, because }: PingResult & { readonly because?: string }): Outcome {
  if (because === 'late') return 'late';
  if (because === 'absent') return 'nobody';
  // A peer that encrypts with a key that we lack may be a member that got the ring's new key before us. No other peer could read our gossip anyway.
  return because === 'sealed' ? 'unable' : outcome;
}

/** One answer decides. Without any, one that could not be asked makes the silence of the others worthless. */
function outcomeOf(outcomes: readonly (Outcome | undefined)[]): Outcome | undefined {
  return (['answered', 'unable', 'late', 'nobody', 'silent'] as const).find((outcome) => outcomes.includes(outcome));
}
