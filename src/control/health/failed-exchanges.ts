/**
 * Finds the live members with which the app's connections keep failing after they were established, whatever the cause.
 * identity/unreachable-members.ts covers the connections that cannot be established. No I/O.
 */
import { BoundedTable } from '../../core/gossip/bounded.ts';
import { isAliveOrSuspect, type MemberView } from '../../core/gossip/members.ts';
import type { ExchangeFailure, FinishedExchange } from '../../proxy/contract.ts';
import { type AffectedPeer, TRACKED_PEERS_MAX } from './affected-peer.ts';

export const FAILING_MS = {
  /** Failures must span this long. It is just under the default interval between two push/pulls. */
  span: 25_000,
  /** Gossip from a member proves that it is running only if it arrives this long after the first failure. */
  inFlight: 5_000,
  /** A member that is down is suspected sooner than this. One that stays alive for longer is reached by others. */
  unsuspected: 45_000,
  /** Failures are reported for this long after the last one, which covers two of Alertmanager's push/pull intervals. */
  reported: 130_000,
  /** The app picks its push/pull partners at random, so two failures with one member can be this far apart. */
  kept: 300_000,
} as const;

export interface FailingPeer extends AffectedPeer {
  /** How the last connection failed. */
  readonly result: ExchangeFailure;
}

/** The failures with one address since the last connection to it completed. */
interface Failures {
  readonly address: string;
  readonly firstMs: number;
  lastMs: number;
  result: ExchangeFailure;
  /** The member at the address, as of the last call of `update`. */
  name: string | undefined;
  /** When the member was first known to be running, after the first failure. */
  runningMs: number | undefined;
}

type Member = Pick<MemberView, 'name' | 'address' | 'state' | 'lastHeardMs'>;

export class FailedExchanges {
  readonly #byAddress = new BoundedTable<Failures>(TRACKED_PEERS_MAX);
  /** When a connection to any peer last completed. */
  #completedMs = 0;

  record({ peer: { address }, result }: FinishedExchange, nowMs: number): void {
    const failures = this.#byAddress.get(address);
    if (result === 'completed') {
      this.#byAddress.delete(address);
      this.#completedMs = nowMs;
    } else if (failures === undefined) {
      const first = { address, firstMs: nowMs, lastMs: nowMs, result, name: undefined, runningMs: undefined };
      this.#byAddress.put(address, first, false);
    } else {
      failures.lastMs = nowMs;
      failures.result = result;
    }
  }

  isEmpty(): boolean {
    return this.#byAddress.size === 0;
  }

  /** Forgets the failures with departed members. `members` holds the other members that belong to this ring. */
  update(members: readonly Member[], nowMs: number): void {
    const alive = new Map(members.filter(isAliveOrSuspect).map((member) => [member.address, member]));
    for (const failures of this.#byAddress.values()) {
      const member = alive.get(failures.address);
      const isReplaced = failures.name !== undefined && failures.name !== member?.name;
      if (member === undefined || isReplaced || nowMs - failures.lastMs > FAILING_MS.kept) {
        this.#byAddress.delete(failures.address);
        continue;
      }
      failures.name = member.name;
      const heardMs = member.lastHeardMs ?? 0;
      if (heardMs >= failures.firstMs + FAILING_MS.inFlight) failures.runningMs ??= heardMs;
      if (member.state === 'alive' && nowMs - failures.firstMs >= FAILING_MS.unsuspected) failures.runningMs ??= nowMs;
    }
  }

  failing(nowMs: number): readonly FailingPeer[] {
    const recent = this.#byAddress
      .values()
      .filter(({ name, lastMs }) => name !== undefined && nowMs - lastMs <= FAILING_MS.reported);
    const failing = new Set([...recent.filter(keepsFailing), ...this.#consecutiveStalls(recent)]);
    return Array.from(failing, ({ name, address, firstMs, result }) => ({ name, address, sinceMs: firstMs, result }));
  }

  /**
   * In a large ring, the app rarely connects to the same member twice. So consecutive failures with different members
   * count too. Only stalls do, because a rolling restart makes one member after another refuse or reset connections.
   */
  #consecutiveStalls(recent: readonly Failures[]): readonly Failures[] {
    const stalls = recent.filter(({ result, lastMs }) => result === 'stalled' && lastMs > this.#completedMs);
    const times = stalls.map(({ lastMs }) => lastMs);
    return Math.max(...times) - Math.min(...times) >= FAILING_MS.span ? stalls : [];
  }
}

/** Connections to a member that is down fail too, so the member must have been running between two failures. */
function keepsFailing({ firstMs, lastMs, runningMs }: Failures): boolean {
  return runningMs !== undefined && runningMs < lastMs && lastMs - firstMs >= FAILING_MS.span;
}
