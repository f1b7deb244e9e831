/**
 * Detects that the app keeps suspecting members that are running, as it does if its pings get no acks. suspicions.ts
 * counts for each accused member, so it notices this late: such an app probes rarely, and accuses one member at a time.
 */
import { isAliveOrSuspect, type Members } from './members.ts';

/**
 * Suspicions count once there are `count` of them that span `spanMs`. A pause of more than `pauseMs` ends them. An
 * unhealthy dskit member waits up to 40 s for an ack.
 */
export const APP_SUSPICIONS = { count: 3, spanMs: 45_000, pauseMs: 60_000 } as const;

/**
 * Gossip retransmits a suspicion for less than this. The app also repeats it with each ping to the suspect, so a later
 * copy shows that the app has not received the refutation, and counts again.
 */
const RETRANSMITTED_FOR_MS = 10_000;

/** The oldest suspicions are dropped beyond this. */
const SUSPICIONS_MAX = 32;

interface Suspicion {
  readonly name: string;
  readonly address: string;
  readonly incarnation: number;
  readonly atMs: number;
}

export class AppSuspicions {
  readonly #members: Pick<Members, 'get'>;
  #series: readonly Suspicion[] = [];

  constructor(members: Pick<Members, 'get'>) {
    this.#members = members;
  }

  /** Records a suspect message in which the app is the accuser. */
  record(name: string, incarnation: number, atMs: number): void {
    const address = this.#members.get(name)?.address;
    const isRepeated = this.#series.some((one) => one.name === name && atMs - one.atMs < RETRANSMITTED_FOR_MS);
    if (address === undefined || isRepeated) return;
    this.#series = [...this.#ongoing(atMs), { name, address, incarnation, atMs }].slice(-SUSPICIONS_MAX);
  }

  /** Returns the suspicions about running members, if they have lasted and have not ended. */
  lasting(nowMs: number): readonly Suspicion[] {
    const series = this.#ongoing(nowMs);
    const counted = series.filter(({ name, address, incarnation }, i) => {
      const member = this.#members.get(name);
      if (member?.address !== address || !isAliveOrSuspect(member)) return false;
      // The refutation of the last one may arrive only with the next push/pull.
      return member.incarnation > incarnation || i === series.length - 1;
    });
    const spanMs = (counted.at(-1)?.atMs ?? 0) - (counted[0]?.atMs ?? 0);
    return counted.length >= APP_SUSPICIONS.count && spanMs >= APP_SUSPICIONS.spanMs ? counted : [];
  }

  #ongoing(nowMs: number): readonly Suspicion[] {
    return nowMs - (this.#series.at(-1)?.atMs ?? 0) <= APP_SUSPICIONS.pauseMs ? this.#series : [];
  }
}
