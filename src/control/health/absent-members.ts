/** Measures how long each expected member has been missing from the app's member table. No I/O. */
import { type PeerHistory, TRACKED_PEERS_MAX } from '../../core/gossip/history/peer-history.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import type { AffectedPeer, Symptoms } from './symptoms.ts';

/** How long a listed address may lack a member while its app is starting, or after the app has left the ring. */
export const STARTING_EXEMPT_MS = 5 * 60_000;
/** The same for a terminating pod. Mimir's chart gives an ingester 20 minutes to flush its data. */
export const TERMINATING_EXEMPT_MS = 30 * 60_000;

export interface PodPhase {
  readonly isReady?: boolean;
  readonly isTerminating?: boolean;
}

/** Returns how long a listed address may lack a member before that counts as an absence. */
export function exemptionMs({ state, fence }: Evidence, pod: PodPhase | undefined): number {
  if (pod?.isTerminating) return TERMINATING_EXEMPT_MS;
  // A member that has left stays listed until its pod or DNS record is removed.
  if (state === 'left') return STARTING_EXEMPT_MS;
  const hasGossiped = fence?.outcome === 'fence' || (fence?.outcome === 'unknown' && fence.member !== undefined);
  if (hasGossiped) return 0;
  // A pod that is still pulling its images already has an address, and refuses connections to the admin port.
  const isStarting = pod === undefined ? state === undefined && fence?.outcome === 'none' : pod.isReady !== true;
  return isStarting ? STARTING_EXEMPT_MS : 0;
}

type Member = Pick<Evidence, 'name' | 'address'>;

export interface MissingAddress extends Member {
  readonly exemptionMs: number;
}

export class AbsentMembers {
  readonly #history: PeerHistory;
  /** The addresses that counted as absent at the last update. */
  #absent: ReadonlySet<string> = new Set();

  constructor(history: PeerHistory) {
    this.#history = history;
  }

  /** Call it every few seconds. */
  update(missing: readonly MissingAddress[], nowMs: number): void {
    const tracked = missing.toSorted((a, b) => a.exemptionMs - b.exemptionMs).slice(0, TRACKED_PEERS_MAX);
    for (const { address, exemptionMs } of tracked)
      if (exemptionMs > 0) this.#history.fail('exemptAbsence', { address }, nowMs, undefined);
    const absent = tracked.filter((one) => !this.isExempt(one, nowMs));
    for (const member of absent) this.#record(member, nowMs);
    this.#absent = new Set(absent.map(({ address }) => address));
  }

  isExempt({ address, exemptionMs }: MissingAddress, nowMs: number): boolean {
    return nowMs - (this.#history.get('exemptAbsence', { address })?.firstMs ?? nowMs) < exemptionMs;
  }

  /** An absence also ends if the member is no longer expected, so only the members in `alive` have returned. */
  read(alive: () => readonly Member[], nowMs: number): Pick<Symptoms, 'absent' | 'recurringAbsences' | 'justReturned'> {
    const lasting = this.#history.lasting('absence');
    const aliveMembers = lasting.length === 0 ? [] : alive();
    const justReturned = lasting.flatMap(({ address, lastMs, detail: { name } }): AffectedPeer | [] => {
      const member = aliveMembers.find((one) => one.address === address && (name === undefined || one.name === name));
      const sinceMs = this.#absent.has(address) ? nowMs : lastMs;
      return member === undefined ? [] : { name: member.name, address, sinceMs };
    });
    return {
      absent: this.#history
        .all('absence')
        .filter(({ address }) => this.#absent.has(address))
        .map(({ address, detail }) => ({ name: detail.name, address, sinceMs: detail.beganMs })),
      recurringAbsences: lasting
        .filter(({ detail }) => detail.count > 1)
        .map(({ address, firstMs, detail }) => ({ name: detail.name, address, sinceMs: firstMs })),
      justReturned,
    };
  }

  #record({ name, address }: Member, nowMs: number): void {
    const last = this.#history.get('absence', { address })?.detail;
    const isOngoing = last !== undefined && this.#absent.has(address);
    const isSameMember = last !== undefined && last.name === name;
    if (!isOngoing && !isSameMember) this.#history.forget('absence', { address });
    const count = isSameMember ? last.count + (isOngoing ? 0 : 1) : 1;
    this.#history.fail('absence', { address }, nowMs, { name, beganMs: isOngoing ? last.beganMs : nowMs, count });
  }
}
