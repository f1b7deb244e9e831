/**
 * The identity probe checks whether one of our members is at an address, by pinging it by name. A member responds only
 * to its own name, so there is no response if the address was reassigned.
 */

import type { Clock } from '../../base/process/clock.ts';
import { DEFAULT_LOOKUP_TIMES, type LookupTimes } from '../../inputs/config/lookup-times.ts';
import { responseTimeout } from './ping.ts';
import type { PingResult, PingRound, ProbeTarget } from './prober.ts';
import { createSingleFlight, noSharing, type Share } from './shared-answers.ts';

/**
 * The timeout for the secondary checks, which confirm an address by other means than a ping by name. The fence buffers
 * the peer's frames during the probe, so this is slightly less than the default limit for that buffering.
 */
export const ANSWER_WAIT_MS = DEFAULT_LOOKUP_TIMES.unableMs;
/**
 * The timeout for a member's response. By then it is also known whether anything accepts connections at the address.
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
 * - `unable`: the probe could not be sent.
 * - `late`: this process was too busy to receive a response in time.
 */
export type IdentityOutcome = PingResult['outcome'] | 'nobody' | 'late';

export interface IdentityProbeOptions {
  readonly clock: Clock;
  /**
   * Opens a round of pings. The pings carry the label if the app's own frames do. Returns undefined while pinging is
   * not possible.
   */
  round(): PingRound | undefined;
  /** Other ways to confirm that one of our members has the address, the cheapest first. They never reject. */
  readonly secondaryChecks: readonly ((address: string) => Promise<boolean>)[];
  /**
   * Shares probes with the ring's other fences in this process. It is used only for the probes that wait longer for a
   * slow member (`isPatient`), because those are frequent.
   */
  readonly share?: Share | undefined;
  /**
   * The timeouts for probes that must end before the fence stops buffering the peer's frames (`limits.strangerWait`).
   * Probes with `isPatient` use the defaults instead, because the fence buffers frames until such a probe ends.
   */
  readonly times?: LookupTimes;
}

/**
 * Checks whether one of `members` responds at `address`, or a secondary check confirms the address. With `isPatient`,
 * it waits longer for a slow member. Never rejects.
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
      // Use only TCP, because memberlist piggybacks broadcasts on its response to a UDP ping, and counts them as sent.
      const round = open();
      if (round === undefined) return 'unable';
      const slowMs = isPatient ? SLOW_WAIT_MS : 0;
      const results = await Promise.all(named.map((member) => round.stream(member, MEMBER_WAIT_MS, slowMs)));
      round.close();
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
 * or has taken `nextCheckMs`. The first success wins. Without a success, the function always waits for the members'
 * pings, which have their own timeout. Abandoning those pings early would turn "nothing is there" into "could not
 * probe", and the fence allows an address from the state file if it could not probe.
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
    /** `wasResponsive` is whether this process was responsive enough to have received a response. */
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
    // If the probe could not be sent ('unable'), the fence allows a member from the state file anyway. Report that
    // outcome by `unableMs`, without waiting for the other checks, so that the member's frames are still buffered.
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
  // A peer that encrypts with an unknown key may be a member that received the ring's new key before we did, so the
  // result is inconclusive. If the peer is not a member, it cannot read our gossip anyway.
  return because === 'sealed' ? 'unable' : outcome;
}

/**
 * Combines the outcomes of several probes. One response is enough. If there is no response and one probe could not be
 * sent, the silence after the other probes is inconclusive.
 */
function outcomeOf(outcomes: readonly (IdentityOutcome | undefined)[]): IdentityOutcome | undefined {
  return (['answered', 'unable', 'late', 'nobody', 'silent'] as const).find((outcome) => outcomes.includes(outcome));
}
