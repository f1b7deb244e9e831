/**
 * Detects that a fence is cutting a member off from its own ring, which must never happen. An address is tracked (as a
 * `Trouble`) while its member is missing or failing, or while the fence rejects its gossip. If that persists, the
 * address is examined repeatedly (cut-off-cause.ts). In a healthy ring, this sends no probes.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import type { Rejection } from '../../proxy/contract.ts';
import { type Answers, type Diagnosis, diagnose, type Refusal, type Suspicion } from './cut-off-cause.ts';

export const CUT_OFF_MS = {
  /**
   * How long a problem must last before the first examination. By then a new pod has its fence, and its join has been
   * retried.
   */
  trouble: 10_000,
  /** How long examinations must keep identifying a fence as the cause before the cut-off is reported. */
  blamed: 15_000,
  /**
   * Replaces `blamed` if the member is not proven to be ours. A proof must also last this long to count. By then a
   * stale address list has usually been updated.
   */
  lasting: 29_000,
  /**
   * A problem is over once it has not been seen for this long. A member that refutes its death looks alive for some
   * seconds each time.
   */
  calm: 20_000,
  /** How long a peer's member table is cached. Each request makes the member serialise its whole state. */
  table: 25_000,
  /** The initial delay between two examinations. */
  pause: 4_000,
  /**
   * While examinations find nothing, the delay doubles up to this for a listed address, and up to `strangerPause` for
   * any other.
   */
  listedPause: 16_000,
  strangerPause: 120_000,
} as const;

const EXAMINED_AT_ONCE = 4;
/** The maximum number of tracked addresses that no source lists. Any rejected peer can add one. */
const UNLISTED_MAX = 256;

/**
 * Reasons that do not indicate a cut-off. They mean that the peer is gone, disconnected or is not a member, or they
 * concern a third address.
 */
const BLAMELESS: ReadonlySet<RejectReason> = new Set([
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
  /** Whether the same member has been proven to be ours for CUT_OFF_MS.lasting. */
  readonly isProven: boolean;
}

/** A snapshot of the fence's view of the ring. */
export interface RingSight {
  /** The addresses whose members are missing or failing. */
  readonly failing: readonly string[];
  readonly rejections: readonly (Omit<Refusal, 'firstMs'> &
    Pick<Rejection, 'peer' | 'kind'> & { wouldRejectAt: unknown })[];
  /** Returns the facts about an address. Undefined if it is the app's own, or is known to belong to another ring. */
  about(address: string, refusal: Refusal | undefined): Known | undefined;
}

export interface CutOffOptions {
  readonly clock: Pick<Clock, 'now'>;
  sight(): RingSight;
  /** `lastRead` is the cached member table of the address, if it is still recent. */
  examine(suspicion: Suspicion, lastRead: Answers['bare']): Promise<Answers>;
  /**
   * Refreshes the fence's view of the ring. It is called when a fence is first identified as the cause, and when a
   * proof has lasted long enough.
   */
  refresh(): void;
}

type Table = NonNullable<Answers['bare']>;
/** `hasLostJoin` is omitted because the watch tracks it itself. */
type Known = Omit<Suspicion, 'hasLostJoin'>;

interface Trouble {
  lastMs: number;
  dueMs: number;
  pauseMs: number;
  refusal?: Refusal | undefined;
  table?: { readonly bare: Table; readonly atMs: number };
  blamedSinceMs?: number | undefined;
  proof?: { readonly name: string | undefined; readonly sinceMs: number } | undefined;
  /** Whether the last examination found nothing. A single such result may be due to a lost ping. */
  wasCleared?: boolean;
  cutOff?: CutOff | undefined;
}

export class CutOffWatch {
  readonly #options: CutOffOptions;
  readonly #troubles = new Map<string, Trouble>();
  #lookedMs = 0;
  #lastCutOffMs = 0;
  #running = 0;

  constructor(options: CutOffOptions) {
    this.#options = options;
  }

  all(): readonly CutOff[] {
    return [...this.#troubles.values()].flatMap(({ cutOff }) => cutOff ?? []);
  }

  /** When a member was last known to be cut off, or 0 if never. */
  lastCutOffMs(): number {
    return this.#lastCutOffMs;
  }

  hasTrouble(): boolean {
    return this.#troubles.size > 0;
  }

  /**
   * Records that the app and the member at the address list each other. This clears a lost join even if the fence
   * cannot read their gossip.
   */
  noteJoined(address: string): void {
    if (this.#troubles.get(address)?.cutOff?.cause.code === 'join_lost') this.#troubles.delete(address);
  }

  /** Call it every few seconds. Resolves when the examinations that it started have ended. */
  async look(): Promise<void> {
    const [nowMs, sight] = [this.#options.clock.now(), this.#options.sight()];
    for (const address of sight.failing) this.#note(address, nowMs);
    for (const { peer, reason, direction, kind, wouldRejectAt, lastMs } of sight.rejections.toReversed()) {
      // The source address of a datagram can be forged.
      const isReal = wouldRejectAt === undefined && (kind === 'stream' || direction === 'outbound');
      // The engine thread reports a rejection slightly after its timestamp, hence the margin.
      if (!isReal || BLAMELESS.has(reason) || lastMs < this.#lookedMs - CUT_OFF_MS.pause) continue;
      const trouble = this.#note(peer.address, nowMs);
      trouble.refusal = { reason, direction, firstMs: trouble.refusal?.firstMs ?? lastMs, lastMs };
    }
    this.#lookedMs = nowMs;
    if (this.all().length > 0) this.#lastCutOffMs = nowMs;

    const due: (readonly [Trouble, Known])[] = [];
    let unlisted = 0;
    for (const [address, trouble] of this.#troubles) {
      const suspicion = sight.about(address, trouble.refusal);
      if (suspicion?.isLiving) trouble.refusal = undefined;
      // Many apps join only once, so a single rejection may be the only symptom. Keep the problem active.
      else if (trouble.blamedSinceMs !== undefined || (trouble.refusal && suspicion?.isListed)) trouble.lastMs = nowMs;
      const isOver = suspicion === undefined || nowMs - trouble.lastMs > CUT_OFF_MS.calm;
      if (isOver || (!suspicion.isListed && ++unlisted > UNLISTED_MAX)) this.#troubles.delete(address);
      else if (trouble.dueMs <= nowMs) due.push([trouble, suspicion]);
    }
    // Prioritise, so that unknown peers or the pods of a failed zone cannot delay the examination of a member that is
    // cut off.
    const urgency = ([{ blamedSinceMs, refusal }, { isListed }]: (typeof due)[number]) =>
      blamedSinceMs !== undefined ? 3 : Number(isListed) + Number(isListed && refusal !== undefined);
    due.sort((a, b) => urgency(b) - urgency(a) || a[0].dueMs - b[0].dueMs);
    await Promise.all(due.slice(0, EXAMINED_AT_ONCE - this.#running).map((one) => this.#examine(...one)));
  }

  #note(address: string, nowMs: number): Trouble {
    const fresh = { lastMs: nowMs, dueMs: nowMs + CUT_OFF_MS.trouble, pauseMs: CUT_OFF_MS.pause };
    const trouble = this.#troubles.get(address) ?? fresh;
    trouble.lastMs = nowMs;
    this.#troubles.set(address, trouble);
    return trouble;
  }

  async #examine(trouble: Trouble, known: Known): Promise<void> {
    const { clock, examine } = this.#options;
    const suspicion = () => ({
      ...known,
      refusal: trouble.refusal,
      hasLostJoin: known.isVetoed || trouble.cutOff !== undefined,
    });
    const startMs = clock.now();
    trouble.dueMs = Number.POSITIVE_INFINITY;
    const lastRead = startMs - (trouble.table?.atMs ?? 0) < CUT_OFF_MS.table ? trouble.table?.bare : undefined;
    this.#running++;
    // The pod's network namespace may disappear meanwhile.
    const answers = await examine(suspicion(), lastRead).catch(() => undefined);
    this.#running--;
    if (answers?.bare !== undefined && answers.bare !== lastRead) noteTable(trouble, answers.bare, startMs);
    const found = answers && diagnose(suspicion(), answers, startMs);
    if (found !== undefined) this.#blame(trouble, found, known.address, startMs);
    else if (trouble.wasCleared || known.isLiving || trouble.cutOff === undefined)
      [trouble.cutOff, trouble.blamedSinceMs, trouble.proof] = [undefined, undefined, undefined];
    trouble.wasCleared = found === undefined;
    const longestMs = known.isAdmitted ? CUT_OFF_MS.listedPause : CUT_OFF_MS.strangerPause;
    trouble.pauseMs = trouble.blamedSinceMs === undefined ? Math.min(longestMs, 2 * trouble.pauseMs) : CUT_OFF_MS.pause;
    trouble.dueMs = startMs + trouble.pauseMs;
  }

  #blame(trouble: Trouble, { ours, ...found }: Diagnosis, address: string, nowMs: number): void {
    const { proof, blamedSinceMs = nowMs, cutOff } = trouble;
    const sinceMs = proof !== undefined && proof.name === found.name ? proof.sinceMs : nowMs;
    const isProven = ours === 'proven' && nowMs - sinceMs >= CUT_OFF_MS.lasting;
    if (trouble.blamedSinceMs === undefined || (isProven && !cutOff?.isProven)) this.#options.refresh();
    trouble.blamedSinceMs = blamedSinceMs;
    trouble.proof = ours === 'proven' ? { name: found.name, sinceMs } : undefined;
    const hasLasted = trouble.lastMs - blamedSinceMs >= CUT_OFF_MS[ours === 'likely' ? 'lasting' : 'blamed'];
    // If the other member's fence reported the cause, it has already waited.
    if (hasLasted || 'isTold' in found.cause || cutOff !== undefined) trouble.cutOff = { ...found, address, isProven };
  }
}

/**
 * Caches the member table. If a different member sent it, the address has a new owner, and the previous owner's cut-off
 * and rejections are discarded.
 */
function noteTable(trouble: Trouble, bare: Table, atMs: number): void {
  const { table, refusal } = trouble;
  trouble.table = { bare, atMs };
  if (table === undefined || table.bare.writer === bare.writer) return;
  trouble.cutOff = undefined;
  if (refusal !== undefined && refusal.lastMs <= table.atMs) trouble.refusal = undefined;
}
