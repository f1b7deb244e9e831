/**
 * Finds the members that keep being suspected. A member refutes a suspicion by raising its incarnation number. So a
 * suspicion with a higher incarnation number is a new suspicion, and also shows that the member is still running.
 */
import { BoundedTable } from './bounded.ts';
import { NAME_MAX_CHARS } from './gossip.ts';
import { isAliveOrSuspect, type Members, REAPED_MS } from './members.ts';

/**
 * A member is reported once it has refuted `count` suspicions that span at least `spanMs`. A restart or a single slow
 * moment causes fewer suspicions than that. The member's record expires `keptMs` after the last suspicion.
 */
export const REPEATED_SUSPICIONS = { count: 3, spanMs: 45_000, keptMs: 90_000 } as const;

/** How many accusers are kept for one member. */
const ACCUSERS_MAX = 8;

/** A member that keeps being suspected. Names are not escaped. */
export interface FlappingMember {
  readonly name: string;
  readonly address: string;
  readonly port: number;
  /** How many suspicions the member has refuted. */
  readonly count: number;
  /** The times of the first and the last refuted suspicion. */
  readonly sinceMs: number;
  readonly lastMs: number;
  /**
   * The members that suspected this member. Empty if the suspicions were seen only in member tables, which do not
   * identify the accuser.
   */
  readonly accusers: readonly string[];
  /**
   * Set if an accuser is not among the members that this fence knows. A fence removes another ring's members from
   * gossip, but their accusations can still arrive through a member whose fence is at `observe`.
   */
  readonly hasUnknownAccuser?: true;
}

/**
 * A claim that a member has failed: a suspect or dead message, or a push/pull entry that lists the member as suspect or
 * dead.
 */
export interface Accusation {
  readonly name: string;
  readonly incarnation: number;
  readonly accuser: string | undefined;
  readonly atMs: number;
}

interface Series {
  readonly name: string;
  readonly address: string;
  readonly sinceMs: number;
  readonly accusers: Set<string>;
  /** The last accuser that was not a known member at the time. */
  unknownAccuser?: string;
  count: number;
  /** The incarnation number and the time of the last suspicion. */
  incarnation: number;
  lastMs: number;
  /** The time of the suspicion before the last one. */
  previousMs: number;
}

export class Suspicions {
  readonly #members: Members;
  readonly #table: BoundedTable<Series>;

  constructor(members: Members, limit: number) {
    this.#members = members;
    this.#table = new BoundedTable(limit);
  }

  /**
   * Records an accusation. This method compares the accusation with the member's previous state and incarnation number,
   * so call it before `Members` applies the accusation.
   */
  record({ name, incarnation, accuser, atMs }: Accusation): void {
    const member = this.#members.get(name);
    // A dead message from the member itself announces that it is leaving.
    if (member === undefined || member.state === 'left' || accuser === name) return;
    if (incarnation < member.incarnation) return;
    let series = this.#table.get(name);
    if (series?.incarnation !== incarnation) {
      if (!continues(series, member.address, incarnation, atMs)) {
        const { address } = member;
        series = {
          name,
          address,
          sinceMs: atMs,
          accusers: new Set(),
          count: 0,
          incarnation,
          lastMs: atMs,
          previousMs: atMs,
        };
      }
      series.count++;
      series.incarnation = incarnation;
      series.previousMs = series.lastMs;
      series.lastMs = atMs;
      this.#table.put(name, series, false);
    }
    if (accuser === undefined || accuser === '' || accuser.length > NAME_MAX_CHARS) return;
    if (this.#members.get(accuser) === undefined) series.unknownAccuser = accuser;
    else if (series.accusers.size < ACCUSERS_MAX) series.accusers.add(accuser);
  }

  flapping(nowMs: number): readonly FlappingMember[] {
    // Push/pulls repeat an old suspicion for as long as they list the member. Keep the member's record until the member
    // is gone, so that the old suspicion is not counted as a new one.
    this.#table.prune(({ name }) => this.#members.get(name) === undefined);
    return this.#table.values().flatMap((series) => this.#report(series, nowMs) ?? []);
  }

  #report(series: Series, nowMs: number): FlappingMember | undefined {
    const { name, address, sinceMs } = series;
    const member = this.#members.get(name);
    if (member?.address !== address || nowMs - series.lastMs > REPEATED_SUSPICIONS.keptMs) return undefined;
    const mayReturn = member.state === 'dead' && nowMs - member.stateSinceMs <= REAPED_MS;
    // The last suspicion may be right, so it counts only once the member has refuted it.
    const isRefuted = member.incarnation > series.incarnation;
    const count = isRefuted ? series.count : series.count - 1;
    const lastMs = isRefuted ? series.lastMs : series.previousMs;
    const isRepeated = count >= REPEATED_SUSPICIONS.count && lastMs - sinceMs >= REPEATED_SUSPICIONS.spanMs;
    if (!isRepeated || !(isAliveOrSuspect(member) || mayReturn)) return undefined;
    const flapping = {
      name,
      address,
      port: member.port,
      count,
      sinceMs,
      lastMs,
      accusers: [...series.accusers].sort(),
    };
    const { unknownAccuser } = series;
    const hasUnknownAccuser = unknownAccuser !== undefined && this.#members.get(unknownAccuser) === undefined;
    return hasUnknownAccuser ? { ...flapping, hasUnknownAccuser } : flapping;
  }
}

/**
 * Whether a new suspicion belongs to the member's current series of suspicions. It does not if the last one is too old,
 * or if the member has restarted, which shows as a lower incarnation number or a different address.
 */
function continues(series: Series | undefined, address: string, incarnation: number, atMs: number): series is Series {
  return (
    series?.address === address &&
    incarnation > series.incarnation &&
    atMs - series.lastMs <= REPEATED_SUSPICIONS.keptMs
  );
}
