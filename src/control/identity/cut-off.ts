/**
 * Detects that a fence is cutting a member off from its own ring, which must never happen. An address is tracked while
 * its member is missing or failing, or while the fence rejects its gossip. If that persists, the address is examined
 * repeatedly (cut-off-cause.ts). In a healthy ring, this sends no probes.
 *
 * When a member has been missing, failing or rejected for 10 s, the fence queries that member's fence. If that member
 * has no fence, it gets two pings: one in the form that a fence sends, and one in the form that an unfenced app sends.
 * A member that responds only to the second ping is cut off.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import type { Rejection } from '../../proxy/contract.ts';
import {
  type AddressFacts,
  type Diagnosis,
  diagnose,
  type ExaminationResult,
  type RejectedSpan,
} from './cut-off-cause.ts';

export const CUT_OFF_MS = {
  /**
   * How long a problem must last before the first examination. By then a new pod has its fence, and its join has been
   * retried.
   */
  firstExamination: 10_000,
  /** How long examinations must keep identifying a fence as the cause before the cut-off is reported. */
  confirmAfter: 15_000,
  /**
   * Used instead of `confirmAfter` if the member is only likely to be ours. It is longer, because the address may be
   * listed only by a stale DNS response or pod list, and those are usually updated within this time. It is also how
   * long proof that a member is ours must hold before `hasLastingProof` is set.
   */
  confirmUnprovenAfter: 29_000,
  /**
   * A problem is over once it has not been seen for this long. A member that refutes its death looks alive for some
   * seconds each time.
   */
  clearAfter: 20_000,
  /** How long a peer's member table is cached. Each request makes the member serialise its whole state. */
  tableCache: 25_000,
  /** The initial delay between two examinations. */
  pause: 4_000,
  /**
   * While examinations find nothing, the delay doubles up to this value for a listed address, and up to `unlistedPause`
   * for any other.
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
 * member. The others are about a third address, not about the peer.
 */
const UNRELATED_REASONS: ReadonlySet<RejectReason> = new Set([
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
  /** Whether the same member has been continuously proven to be ours for CUT_OFF_MS.confirmUnprovenAfter. */
  readonly hasLastingProof: boolean;
}

/** A snapshot of the fence's view of the ring. */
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
   * Refreshes the fence's view of the ring. It is called when a fence is first identified as the cause, and when
   * `hasLastingProof` becomes true.
   */
  refresh(): void;
}

type Table = NonNullable<ExaminationResult['unfencedTable']>;
/** `hasLostJoin` is omitted because the watch tracks it itself. */
type Known = Omit<AddressFacts, 'hasLostJoin'>;

interface TrackedAddress {
  lastMs: number;
  dueMs: number;
  pauseMs: number;
  refusal?: RejectedSpan | undefined;
  table?: { readonly bare: Table; readonly atMs: number };
  diagnosedSinceMs?: number | undefined;
  proof?: { readonly name: string | undefined; readonly sinceMs: number } | undefined;
  /** Whether the last examination found nothing. A single such result may be due to a lost ping. */
  wasCleared?: boolean;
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
   * Records that the app and the member at the address list each other. This clears a lost join even if the fence
   * cannot read their gossip.
   */
  noteJoined(address: string): void {
    if (this.#tracked.get(address)?.cutOff?.cause.code === 'join_lost') this.#tracked.delete(address);
  }

  /** Call it every few seconds. Resolves when the examinations that it started have ended. */
  async tick(): Promise<void> {
    const nowMs = this.#options.clock.now();
    const snapshot = this.#options.snapshot();
    for (const address of snapshot.failing) this.#note(address, nowMs);
    for (const { peer, reason, direction, kind, wouldRejectAt, lastMs } of snapshot.rejections.toReversed()) {
      // Only rejections that really happened count, and not those of inbound datagrams, whose source address can be
      // forged.
      const isReal = wouldRejectAt === undefined && (kind === 'stream' || direction === 'outbound');
      // Skip rejections that an earlier tick has handled. The margin is needed because the engine thread reports a
      // rejection slightly after its timestamp.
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
      // Keep tracking the address even without new symptoms. Many apps join only once, so a single rejection may be the
      // only sign that they are cut off.
      else if (tracked.diagnosedSinceMs !== undefined || (tracked.refusal && suspicion?.isListed))
        tracked.lastMs = nowMs;
      const isOver = suspicion === undefined || nowMs - tracked.lastMs > CUT_OFF_MS.clearAfter;
      if (isOver || (!suspicion.isListed && ++unlisted > UNLISTED_MAX)) this.#tracked.delete(address);
      else if (tracked.dueMs <= nowMs) due.push([tracked, suspicion]);
    }
    // Prioritise, so that unknown peers or the pods of a failed zone cannot delay the examination of a member that is
    // cut off.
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
    if (found !== undefined) this.#recordDiagnosis(tracked, found, known.address, startMs);
    else if (tracked.wasCleared || known.hasAliveMember || tracked.cutOff === undefined) {
      tracked.cutOff = undefined;
      tracked.diagnosedSinceMs = undefined;
      tracked.proof = undefined;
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
    // If the other member's fence reported the cause, that fence has already waited for confirmation.
    if (hasLasted || 'isTold' in found.cause || cutOff !== undefined)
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
