/**
 * The identity probe checks whether one of our members is at an address, by pinging it by name. A member responds only
 * to its own name, so there is no response if the address was reassigned.
 */

import type { Clock } from '../../base/process/clock.ts';
import { DEFAULT_LOOKUP_TIMES, type LookupTimes } from '../../inputs/config/lookup-times.ts';
import { responseTimeout } from './ping-results.ts';
import type { PingResult, PingRound, ProbeTarget } from './prober.ts';
import { createSingleFlight, noSharing, type Share } from './shared-answers.ts';

/**
 * The timeout for `secondaryChecks`, which confirm an address without pinging a member by name. The fence buffers the
 * peer's frames during a probe, but only up to a time limit. This timeout is slightly shorter than the default limit.
 */
export const ANSWER_WAIT_MS = DEFAULT_LOOKUP_TIMES.unableMs;
/**
 * How long to wait for a member's response. This is also long enough to learn whether anything accepts connections at
 * the address.
 */
export const MEMBER_WAIT_MS = 1_700;
/**
 * How much longer to wait for a member that has accepted the connection but has not responded within MEMBER_WAIT_MS.
 * The fence buffers push/pulls and broadcasts while it waits, so the two waits together must be shorter than the time
 * limit for that buffering.
 */
export const SLOW_WAIT_MS = 7_000;
/**
 * While the probe waits for a slow member, it delays the secondary checks by this long. A member is often slow because
 * its machine is busy, and more probes would slow it further.
 */
const PATIENT_STEP_MS = 1_500;
/** The maximum number of members that are pinged at one address. */
const NAMES_MAX = 4;

/**
 * The result of a probe, other than `answered`:
 * - `silent`: something accepts connections at the address, but no member responded.
 * - `nobody`: nothing accepts connections there.
 * - `unable`: the probe could not be sent, or the peer encrypts with an unknown key.
 * - `late`: this process was too busy to receive a response in time.
 */
export type IdentityOutcome = PingResult['outcome'] | 'nobody' | 'late';

export interface IdentityProbeOptions {
  readonly clock: Clock;
  /** Prepares pings that carry the cluster label if the app's frames do. Undefined while that is not possible. */
  round(): PingRound | undefined;
  /**
   * Other ways to confirm that one of our members has the address, ordered from the cheapest to the most expensive. The
   * promises never reject.
   */
  readonly secondaryChecks: readonly ((address: string) => Promise<boolean>)[];
  /**
   * Shares probes with the ring's other fences in this process. It is used only for the probes that wait longer for a
   * slow member (`isPatient`), because those are frequent.
   */
  readonly share?: Share | undefined;
  /**
   * The timeouts for normal probes. The fence buffers a peer's frames only for `limits.strangerWait`, so a normal probe
   * must end within that time. A probe with `isPatient` uses the default timeouts instead, because the fence buffers
   * the frames until that probe ends.
   */
  readonly times?: LookupTimes;
}

/**
 * Checks whether one of our members is at `address`. The probe succeeds if one of `members` responds to a ping, or if
 * one of `secondaryChecks` confirms the address. If `isPatient` is true, the probe waits longer for a slow member. The
 * promise never rejects.
 */
export type IdentityProbe = (
  address: string,
  members: readonly ProbeTarget[],
  isPatient?: boolean,
) => Promise<IdentityOutcome>;

export function createIdentityProbe({
  clock,
  round: open,
  secondaryChecks,
  share = noSharing,
  times: hurriedTimes = DEFAULT_LOOKUP_TIMES,
}: IdentityProbeOptions): IdentityProbe {
  const probeNow = (address: string, named: readonly ProbeTarget[], isPatient: boolean): Promise<IdentityOutcome> => {
    const pingMembers = async (): Promise<IdentityOutcome> => {
      // Ping only over TCP. These probes are frequent, and memberlist piggybacks broadcasts on its response to a UDP
      // ping. Too many of a member's broadcasts would go to this one fence.
      const round = open();
      if (round === undefined) return 'unable';
      const slowMs = isPatient ? SLOW_WAIT_MS : 0;
      const results = await Promise.all(named.map((member) => round.stream(member, MEMBER_WAIT_MS, slowMs)));
      return outcomeOf(results.map(outcomeOfPing)) ?? 'unable';
    };
    const others = secondaryChecks.map((knows) => async (): Promise<IdentityOutcome | undefined> => {
      return (await knows(address)) ? 'answered' : undefined;
    });
    const times = isPatient ? DEFAULT_LOOKUP_TIMES : hurriedTimes;
    if (named.length === 0) return firstAnswer(clock, times, undefined, others);
    return firstAnswer(clock, times, pingMembers, others, isPatient);
  };
  const once = createSingleFlight<IdentityOutcome>();
  return (address, members, isPatient = false) => {
    const named = members.slice(0, NAMES_MAX);
    const key = JSON.stringify([address, named.map(({ name, port }) => [name, port]), isPatient]);
    if (!isPatient) return once(key, () => probeNow(address, named, false));
    return once(key, async () => {
      let own: Promise<IdentityOutcome> | undefined;
      const ask = () => (own ??= probeNow(address, named, true));
      // Another fence in this process may have run the same probe. Reuse its result only if it succeeded. A failure
      // proves nothing, because that fence's pod may have lost its network.
      return (await share(key, ask, (outcome) => outcome === 'answered')) === 'answered' ? 'answered' : ask();
    });
  };
}

/**
 * Pings the members, and then runs the checks in `others` in order. Each check starts when the previous one has failed
 * or has taken `nextCheckMs`. The function resolves at the first success.
 *
 * If nothing succeeds, the function waits for the pings, which have their own timeout. If it gave up earlier, it would
 * report "could not probe" where the true result is "nothing is there". The difference matters: if the fence could not
 * probe an address that is saved in its state file, it allows that address.
 */
function firstAnswer(
  clock: Clock,
  { nextCheckMs, unableMs }: LookupTimes,
  askMembers: (() => Promise<IdentityOutcome>) | undefined,
  others: readonly (() => Promise<IdentityOutcome | undefined>)[],
  isPatient = false,
): Promise<IdentityOutcome> {
  const steps = askMembers === undefined ? others : [askMembers, ...others];
  return new Promise((resolve) => {
    const outcomes: (IdentityOutcome | undefined)[] = [];
    let taken = 0;
    let isMemberOpen = askMembers !== undefined;
    let isOverdue = false;
    let isUnableDue = false;
    let cancelStep = () => {};
    /** `wasResponsive` is false if this process was too busy to receive a response in time. */
    const settle = (wasResponsive = true) => {
      cancelStep();
      cancelWait();
      cancelUnable();
      resolve(outcomeOf(outcomes) ?? (wasResponsive ? 'silent' : 'late'));
    };
    const cancelWait = responseTimeout(clock, ANSWER_WAIT_MS, (wasResponsive) => {
      isOverdue = true;
      if (!isMemberOpen) settle(wasResponsive);
    });
    // The outcome 'unable' means that the probe could not be sent. With that outcome, the fence still allows a member
    // that is saved in its state file. The fence buffers the member's frames only briefly, so it needs the outcome
    // soon. Report 'unable' within `unableMs`, without waiting for the other checks.
    const cancelUnable = responseTimeout(clock, unableMs, () => {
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

function outcomeOfPing({ outcome, because }: PingResult & { readonly because?: string }): IdentityOutcome {
  if (because === 'late') return 'late';
  if (because === 'absent') return 'nobody';
  // 'sealed' means that the peer encrypts with a key that we do not have. It may be a member that received the ring's
  // new key before we did, so the result is inconclusive. If the peer is not a member, it cannot read our gossip
  // anyway.
  return because === 'sealed' ? 'unable' : outcome;
}

/**
 * Combines the outcomes of several probes. One response is enough for success. If no probe got a response and one of
 * them could not be sent, the result is inconclusive (`unable`).
 */
function outcomeOf(outcomes: readonly (IdentityOutcome | undefined)[]): IdentityOutcome | undefined {
  return (['answered', 'unable', 'late', 'nobody', 'silent'] as const).find((outcome) => outcomes.includes(outcome));
}
