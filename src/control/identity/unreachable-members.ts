/**
 * Finds the members that are running, but do not accept the app's TCP connections. Connections to a dead member fail
 * too, so a member is reported only if it keeps showing signs of life between the failures. In a large ring, the app
 * rarely dials the same member again. The fence therefore pings the member itself, to learn whether connections still
 * fail.
 */
import type { Clock } from '../../base/process/clock.ts';
import { endpointKey } from '../../core/gossip/gossip.ts';
import { isAliveOrSuspect, type MemberView } from '../../core/gossip/members.ts';
import type { Endpoint, FailedDial } from '../../proxy/contract.ts';
import type { PingRound } from '../probe/prober.ts';

/**
 * The thresholds for reporting a member. Connections to it must have been failing for `failingMs`, and it must have
 * been running for `runningMs` of that time.
 */
export const UNREACHABLE_AFTER = { failingMs: 30_000, runningMs: 15_000 } as const;
/** The delay between two pings of one member. */
const PING_EVERY_MS = 10_000;
/**
 * How long a member that was declared dead is still tracked after its last sign of life, because it may refute its
 * death.
 */
const DEAD_KEPT_MS = 60_000;
/**
 * A member is no longer tracked once no connection to it has failed for this long. That leaves time to see a sign of
 * life: in a ring of 100, traffic from a given member arrives only about every 100 s.
 */
const FAILURE_KEPT_MS = 180_000;
const PINGED_AT_ONCE = 8;
/** The maximum number of tracked members. Further failures are only logged. */
const WATCHED_MAX = 1_024;

export interface UnreachableMember extends Endpoint {
  /** The member's name. Escape it before showing it. */
  readonly name: string;
  readonly sinceMs: number;
}

type WatchedMember = Pick<MemberView, 'name' | 'address' | 'port' | 'state' | 'incarnation' | 'lastHeardMs'>;

export interface UnreachableMembersOptions {
  readonly clock: Pick<Clock, 'now'>;
  /** Returns the other members of the ring. It is called only if a connection has failed recently. */
  members(): readonly WatchedMember[];
  /** Returns an object for sending one round of pings, or undefined while the fence cannot send pings. */
  round(): PingRound | undefined;
  /** Whether the member at the address should have a fence, and that fence is not running. Never rejects. */
  isFenceDown(address: string): Promise<boolean>;
}

interface Failures {
  readonly firstMs: number;
  lastMs: number;
  /** The member as of the last tick. */
  member: WatchedMember | undefined;
  /** The member's first and last sign of life after the first failure. */
  life: { readonly firstMs: number; readonly lastMs: number } | undefined;
  isConfirmed: boolean;
  pingedMs: number;
}

export class UnreachableMembers {
  readonly #options: UnreachableMembersOptions;
  /** Keyed by `endpointKey`. */
  readonly #watched = new Map<string, Failures>();
  #isPinging = false;

  constructor(options: UnreachableMembersOptions) {
    this.#options = options;
  }

  recordFailure({ peer, startedMs }: Pick<FailedDial, 'peer' | 'startedMs'>): void {
    const key = endpointKey(peer.address, peer.port);
    const lastMs = this.#options.clock.now();
    const failures = this.#watched.get(key);
    if (failures !== undefined) extend(failures, lastMs);
    else if (this.#watched.size < WATCHED_MAX) {
      this.#watched.set(key, {
        firstMs: startedMs,
        lastMs,
        member: undefined,
        life: undefined,
        isConfirmed: false,
        pingedMs: 0,
      });
    }
  }

  all(): readonly UnreachableMember[] {
    return [...this.#watched.values()].flatMap(({ member, isConfirmed, firstMs }) =>
      member && isConfirmed ? { name: member.name, address: member.address, port: member.port, sinceMs: firstMs } : [],
    );
  }

  /** Call it every few seconds. It does nothing unless a connection has failed. Never rejects. */
  async tick(): Promise<void> {
    if (this.#watched.size === 0) return;
    const nowMs = this.#options.clock.now();
    const members = byEndpoint(this.#options.members());
    for (const [key, failures] of this.#watched) {
      const member = members.get(key);
      const isReplaced = failures.member !== undefined && failures.member.name !== member?.name;
      if (member !== undefined && !isReplaced) recordLife(failures, member, nowMs);
      if (isReplaced || isOver(failures, nowMs)) this.#watched.delete(key);
    }
    if (!this.#isPinging) await this.#pingDue(nowMs);
  }

  async #pingDue(nowMs: number): Promise<void> {
    const due = [...this.#watched]
      .filter(([, { life, pingedMs }]) => life !== undefined && nowMs - pingedMs >= PING_EVERY_MS)
      .sort(([, a], [, b]) => a.pingedMs - b.pingedMs)
      .slice(0, PINGED_AT_ONCE);
    const round = due.length > 0 ? this.#options.round() : undefined;
    if (round === undefined) return;
    this.#isPinging = true;
    await Promise.allSettled(due.map(([key, failures]) => this.#ping(round, key, failures)));
    this.#isPinging = false;
    round.close();
  }

  async #ping(round: PingRound, key: string, failures: Failures): Promise<void> {
    const { clock } = this.#options;
    const { name, address, port } = failures.member as WatchedMember;
    failures.pingedMs = clock.now();
    const result = await round.stream({ name, address, port });
    if (result.outcome === 'unable') return;
    // Only `absent` means that the connection failed. Otherwise the member accepted it, so stop tracking the member.
    const hasFailed = result.outcome === 'silent' && result.because === 'absent';
    // While the member's fence is down, the kernel fallback may drop the connection. That is no network fault.
    if (hasFailed && !(await this.#options.isFenceDown(address))) extend(failures, clock.now());
    else this.#watched.delete(key);
  }
}

/**
 * Indexes the members by address and port. A restarted member may reuse the address and port of a dead one. In that
 * case, the index keeps the member that is alive.
 */
function byEndpoint(members: readonly WatchedMember[]): ReadonlyMap<string, WatchedMember> {
  const sorted = members.toSorted((a, b) => Number(isAliveOrSuspect(a)) - Number(isAliveOrSuspect(b)));
  return new Map(sorted.map((member) => [endpointKey(member.address, member.port), member]));
}

function extend(failures: Failures, nowMs: number): void {
  const { firstMs, life } = failures;
  failures.lastMs = nowMs;
  failures.isConfirmed ||=
    life !== undefined &&
    life.lastMs - life.firstMs >= UNREACHABLE_AFTER.runningMs &&
    nowMs - firstMs >= UNREACHABLE_AFTER.failingMs;
}

/** A sign of life is a frame from the member, or a higher incarnation number, which only the member itself can set. */
function recordLife(failures: Failures, member: WatchedMember, nowMs: number): void {
  const hasRefuted = member.state === 'alive' && member.incarnation > (failures.member ?? member).incarnation;
  const lastMs = hasRefuted ? nowMs : Math.max(member.lastHeardMs ?? 0, failures.life?.lastMs ?? 0);
  failures.member = member;
  if (lastMs > failures.firstMs) failures.life = { firstMs: failures.life?.firstMs ?? lastMs, lastMs };
}

function isOver({ member, life, lastMs }: Failures, nowMs: number): boolean {
  if (member === undefined || member.state === 'left' || nowMs - lastMs > FAILURE_KEPT_MS) return true;
  return member.state === 'dead' && (life === undefined || nowMs - life.lastMs > DEAD_KEPT_MS);
}
