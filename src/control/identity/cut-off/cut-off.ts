/**
 * Detects that a fence is cutting a member off from its own ring, which must never happen. This module tracks an
 * address while the member there is missing or failing, or while the fence rejects that member's gossip. If the problem
 * persists, the module repeatedly probes the address to find the cause. Each attempt is called an examination
 * (cut-off-cause.ts). In a healthy ring, the module sends no probes.
 */

import type { Clock } from '../../../base/process/clock.ts';
import type { RejectReason } from '../../../core/policy/reason.ts';
import type { Rejection } from '../../../proxy/contract.ts';
import {
  type AddressFacts,
  type Diagnosis,
  diagnose,
  type ExaminationResult,
  type RejectedSpan,
} from './cut-off-cause.ts';

export const CUT_OFF_MS = {
  /**
   * How long a problem must last before the fence first probes the address to find the cause. By then a new pod has its
   * fence, and the pod's join has been retried.
   */
  firstExamination: 10_000,
  /** A cut-off is reported only after the probes have shown for this long that a fence causes the problem. */
  confirmAfter: 15_000,
  /**
   * Used instead of `confirmAfter` if the member probably belongs to our ring, but there is no proof. The only evidence
   * may then be a stale DNS response or pod list. This longer wait usually gives them time to be updated.
   *
   * The same duration applies to `hasLastingProof`. That flag is set once probes have kept proving for this long that
   * the member belongs to our ring.
   */
  confirmUnprovenAfter: 29_000,
  /**
   * A problem is over once it has not been seen for this long. The delay is needed because a member can refute reports
   * of its death. After each refutation, the member looks alive for some seconds.
   */
  clearAfter: 20_000,
  /** How long a peer's member table is cached. Each request makes the member serialise its whole state. */
  tableCache: 25_000,
  /** The initial delay between two attempts to find the cause of a problem at an address. */
  pause: 4_000,
  /**
   * The delay between attempts doubles each time that an attempt finds no cause. `listedPause` is the maximum delay for
   * an address that the allowlist allows. `unlistedPause` is the maximum for any other address.
   */
  listedPause: 16_000,
  unlistedPause: 120_000,
} as const;

const EXAMINED_AT_ONCE = 4;
/**
 * The maximum number of tracked addresses that neither DNS nor the API server lists. Any rejected peer can add such an
 * address.
 */
const UNLISTED_MAX = 256;

/**
 * Rejection reasons that do not indicate a cut-off. Most mean that the peer is gone, has disconnected or is not a
 * member. `shield_reflection` is not about the peer at all: the peer's ping would have made the app send to an
 * untrusted address.
 */
export const UNRELATED_REASONS: ReadonlySet<RejectReason> = new Set([
  'peer_changed',
  'label_truncated',
  'dskit_truncated',
  'header_timeout',
  'idle_timeout',
  'hold_timeout',
  'not_intercepted',
  'shield_reflection',
]);

export interface CutOff extends Omit<Diagnosis, 'ours'> {
  readonly address: string;
  /**
   * Whether probes have kept proving that this member belongs to our ring, for at least
   * CUT_OFF_MS.confirmUnprovenAfter. The proof can come from the member's fence, cluster label or name.
   */
  readonly hasLastingProof: boolean;
}

export interface RingSnapshot {
  /** The addresses at which a member is missing or failing. */
  readonly failing: readonly string[];
  readonly rejections: readonly (Omit<RejectedSpan, 'firstMs'> &
    Pick<Rejection, 'peer' | 'kind'> & { wouldRejectAt: unknown })[];
  /** Returns the facts about an address. Undefined if it is the app's own, or is known to belong to another ring. */
  factsAbout(address: string, refusal: RejectedSpan | undefined): Known | undefined;
}

export interface CutOffOptions {
  readonly clock: Pick<Clock, 'now'>;
  snapshot(): RingSnapshot;
  /** `lastRead` is the cached member table of the address, if it is still recent. */
  examine(suspicion: AddressFacts, lastRead: ExaminationResult['unfencedTable']): Promise<ExaminationResult>;
  /**
   * Refreshes the fence's view of the ring. It is called when probes first show that a fence is cutting a member off.
   * It is called again once they have shown for long enough that the member belongs to our ring
   * (`CutOff.hasLastingProof`), and before it clears the cut-off of a member that has seemed alive throughout.
   */
  refresh(): void;
}

type Table = NonNullable<ExaminationResult['unfencedTable']>;
/** The facts about an address. `hasLostJoin` is omitted because CutOffWatch tracks that fact itself. */
type Known = Omit<AddressFacts, 'hasLostJoin'>;

interface TrackedAddress {
  lastMs: number;
  dueMs: number;
  pauseMs: number;
  refusal?: RejectedSpan | undefined;
  table?: { readonly bare: Table; readonly atMs: number };
  diagnosedSinceMs?: number | undefined;
  proof?: { readonly name: string | undefined; readonly sinceMs: number } | undefined;
  /** Whether the last probes found no cause. A single such result may be due to a lost ping. */
  wasCleared?: boolean;
  /** Whether the fence listed an alive member at the address when it last probed it. */
  hadAliveMember?: boolean;
  cutOff?: CutOff | undefined;
}

export class CutOffWatch {
  readonly #options: CutOffOptions;
  readonly #tracked = new Map<string, TrackedAddress>();
  #tickedMs = 0;
  #lastCutOffMs = 0;
  #running = 0;

  constructor(options: CutOffOptions) {
    this.#options = options;
  }

  all(): readonly CutOff[] {
    return [...this.#tracked.values()].flatMap(({ cutOff }) => cutOff ?? []);
  }

  /** When a member was last known to be cut off, or 0 if never. */
  lastCutOffMs(): number {
    return this.#lastCutOffMs;
  }

  isTrackingAny(): boolean {
    return this.#tracked.size > 0;
  }

  /**
   * Records that the app and the member at `address` have joined each other: each has the other in its member list. If
   * the member was cut off because its join was blocked (`join_lost`), this method clears the cut-off. That works even
   * if the fence cannot read their gossip.
   */
  noteJoined(address: string): void {
    if (this.#tracked.get(address)?.cutOff?.cause.code === 'join_lost') this.#tracked.delete(address);
  }

  /**
   * Starts probing the tracked addresses that are due, and resolves when those probes have ended. Call it every few
   * seconds.
   */
  async tick(): Promise<void> {
    const nowMs = this.#options.clock.now();
    const snapshot = this.#options.snapshot();
    for (const address of snapshot.failing) this.#note(address, nowMs);
    for (const { peer, reason, direction, kind, wouldRejectAt, lastMs } of snapshot.rejections.toReversed()) {
      // Ignore traffic that passed, and that only a higher stage would reject. Also ignore rejected inbound datagrams,
      // because their source address can be forged.
      const isReal = wouldRejectAt === undefined && (kind === 'stream' || direction === 'outbound');
      // Skip rejections that an earlier tick has handled. The engine thread reports a rejection slightly after the
      // rejection's timestamp. So the comparison allows a margin of CUT_OFF_MS.pause.
      if (!isReal || UNRELATED_REASONS.has(reason) || lastMs < this.#tickedMs - CUT_OFF_MS.pause) continue;
      const tracked = this.#note(peer.address, nowMs);
      tracked.refusal = { reason, direction, firstMs: tracked.refusal?.firstMs ?? lastMs, lastMs };
    }
    this.#tickedMs = nowMs;
    if (this.all().length > 0) this.#lastCutOffMs = nowMs;

    const due: (readonly [TrackedAddress, Known])[] = [];
    let unlisted = 0;
    for (const [address, tracked] of this.#tracked) {
      const suspicion = snapshot.factsAbout(address, tracked.refusal);
      if (suspicion?.hasAliveMember) tracked.refusal = undefined;
      // Many apps try to join only once, so a single rejection may be the only sign that an app is cut off. So keep
      // tracking the address, even if it shows no new problem.
      else if (tracked.diagnosedSinceMs !== undefined || (tracked.refusal && suspicion?.isListed))
        tracked.lastMs = nowMs;
      const isOver = suspicion === undefined || nowMs - tracked.lastMs > CUT_OFF_MS.clearAfter;
      if (isOver || (!suspicion.isListed && ++unlisted > UNLISTED_MAX)) this.#tracked.delete(address);
      else if (tracked.dueMs <= nowMs) due.push([tracked, suspicion]);
    }
    // Probe the most urgent addresses first. Otherwise unknown peers, or the pods of a failed zone, could delay the
    // probes of a member that is cut off.
    const urgency = ([{ diagnosedSinceMs, refusal }, { isListed }]: (typeof due)[number]) =>
      diagnosedSinceMs !== undefined ? 3 : Number(isListed) + Number(isListed && refusal !== undefined);
    due.sort((a, b) => urgency(b) - urgency(a) || a[0].dueMs - b[0].dueMs);
    await Promise.all(due.slice(0, EXAMINED_AT_ONCE - this.#running).map((one) => this.#examine(...one)));
  }

  #note(address: string, nowMs: number): TrackedAddress {
    const fresh = { lastMs: nowMs, dueMs: nowMs + CUT_OFF_MS.firstExamination, pauseMs: CUT_OFF_MS.pause };
    const tracked = this.#tracked.get(address) ?? fresh;
    tracked.lastMs = nowMs;
    this.#tracked.set(address, tracked);
    return tracked;
  }

  async #examine(tracked: TrackedAddress, known: Known): Promise<void> {
    const { clock, examine } = this.#options;
    const suspicion = () => ({
      ...known,
      refusal: tracked.refusal,
      hasLostJoin: known.isVetoed || tracked.cutOff !== undefined,
    });
    const startMs = clock.now();
    tracked.dueMs = Number.POSITIVE_INFINITY;
    const lastRead = startMs - (tracked.table?.atMs ?? 0) < CUT_OFF_MS.tableCache ? tracked.table?.bare : undefined;
    this.#running++;
    // The pod's network namespace may disappear meanwhile.
    const answers = await examine(suspicion(), lastRead).catch(() => undefined);
    this.#running--;
    if (answers?.unfencedTable !== undefined && answers.unfencedTable !== lastRead)
      noteTable(tracked, answers.unfencedTable, startMs);
    const found = answers && diagnose(suspicion(), answers, startMs);
    const hasReturned = known.hasAliveMember && !tracked.hadAliveMember;
    tracked.hadAliveMember = known.hasAliveMember;
    if (found !== undefined) this.#recordDiagnosis(tracked, found, known.address, startMs);
    else if (tracked.wasCleared || hasReturned || tracked.cutOff === undefined) {
      tracked.cutOff = undefined;
      tracked.diagnosedSinceMs = undefined;
      tracked.proof = undefined;
    } else if (known.hasAliveMember) {
      // If the app has restarted and gossips with nobody, the fence still lists the members of the previous process.
      // Clearing the cut-off would then prevent the join retry, so read the app's table first.
      this.#options.refresh();
    }
    tracked.wasCleared = found === undefined;
    const longestMs = known.isAdmitted ? CUT_OFF_MS.listedPause : CUT_OFF_MS.unlistedPause;
    tracked.pauseMs =
      tracked.diagnosedSinceMs === undefined ? Math.min(longestMs, 2 * tracked.pauseMs) : CUT_OFF_MS.pause;
    tracked.dueMs = startMs + tracked.pauseMs;
  }

  #recordDiagnosis(tracked: TrackedAddress, { ours, ...found }: Diagnosis, address: string, nowMs: number): void {
    const { proof, diagnosedSinceMs = nowMs, cutOff } = tracked;
    const sinceMs = proof !== undefined && proof.name === found.name ? proof.sinceMs : nowMs;
    const hasLastingProof = ours === 'proven' && nowMs - sinceMs >= CUT_OFF_MS.confirmUnprovenAfter;
    if (tracked.diagnosedSinceMs === undefined || (hasLastingProof && !cutOff?.hasLastingProof))
      this.#options.refresh();
    tracked.diagnosedSinceMs = diagnosedSinceMs;
    tracked.proof = ours === 'proven' ? { name: found.name, sinceMs } : undefined;
    const hasLasted =
      tracked.lastMs - diagnosedSinceMs >= CUT_OFF_MS[ours === 'likely' ? 'confirmUnprovenAfter' : 'confirmAfter'];
    // If the other member's fence told us the cause of the cut-off, record the cut-off at once. That fence has already
    // waited to confirm the cause.
    if (hasLasted || 'isReportedByPeer' in found.cause || cutOff !== undefined)
      tracked.cutOff = { ...found, address, hasLastingProof };
  }
}

/**
 * Caches the member table that was read from the address. If a different member sent the previous table, the address
 * has been reassigned. The previous member's cut-off and rejections are then discarded.
 */
function noteTable(tracked: TrackedAddress, bare: Table, atMs: number): void {
  const { table, refusal } = tracked;
  tracked.table = { bare, atMs };
  if (table === undefined || table.bare.writer === bare.writer) return;
  tracked.cutOff = undefined;
  if (refusal !== undefined && refusal.lastMs <= table.atMs) tracked.refusal = undefined;
}
