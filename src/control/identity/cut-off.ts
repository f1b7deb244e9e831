/**
 * Watches the promise that no fence keeps a member from its own ring. An address is in trouble while its member is missing or failing, or the fence rejects
 * its gossip. If that lasts, the address is examined again and again (cut-off-cause.ts). In a healthy ring nobody is asked anything.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import type { Rejection } from '../../proxy/contract.ts';
import { type Answers, type Diagnosis, diagnose, type Refusal, type Suspicion } from './cut-off-cause.ts';

export const CUT_OFF_MS = {
  /** How long trouble lasts before the first examination. By then a new pod has its fence, and its join is made up for. */
  trouble: 10_000,
  /** How long a fence must then be found to blame. */
  blamed: 15_000,
  /** The same where the member is not proven to be ours, and before a proof counts. By then a list that was out of date has usually caught up. */
  lasting: 29_000,
  /** Trouble is over when it has not shown for this long. A member that refutes its death is alive for some seconds each time. */
  calm: 20_000,
  /** How long a member table is used again. A member writes its whole state for each. */
  table: 25_000,
  /** The pause between two examinations. */
  pause: 4_000,
  /** It doubles up to this while nothing is found at a listed address, and up to `strangerPause` at any other. */
  listedPause: 16_000,
  strangerPause: 120_000,
} as const;

const EXAMINED_AT_ONCE = 4;
/** Addresses in trouble that no source lists. Anybody can add one by knocking. */
const UNLISTED_MAX = 256;

/** These say that the peer is gone, broke off or is no member at all, or they are about a third address. */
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

/** The ring as the fence sees it at one moment. */
export interface RingSight {
  /** The addresses whose members are missing or failing. */
  readonly failing: readonly string[];
  readonly rejections: readonly (Omit<Refusal, 'firstMs'> &
    Pick<Rejection, 'peer' | 'kind'> & { wouldRejectAt: unknown })[];
  /** Undefined for an address that is the app's own, or known as another ring's. */
  about(address: string, refusal: Refusal | undefined): Known | undefined;
}

export interface CutOffOptions {
  readonly clock: Pick<Clock, 'now'>;
  sight(): RingSight;
  /** `lastRead` stands in for the address's member table while it is recent. */
  examine(suspicion: Suspicion, lastRead: Answers['bare']): Promise<Answers>;
  /** Renews what the fence knows of the ring. It is called when a fence is first blamed, and when a proof has lasted. */
  refresh(): void;
}

type Table = NonNullable<Answers['bare']>;
/** Whether a join was lost is for the watch to remember. */
type Known = Omit<Suspicion, 'hasLostJoin'>;

interface Trouble {
  lastMs: number;
  dueMs: number;
  pauseMs: number;
  refusal?: Refusal | undefined;
  table?: { readonly bare: Table; readonly atMs: number };
  blamedSinceMs?: number | undefined;
  proof?: { readonly name: string | undefined; readonly sinceMs: number } | undefined;
  /** The last examination found nothing. One such answer may be a lost ping. */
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

  /** When a member was last known to be cut off; 0: never. */
  lastCutOffMs(): number {
    return this.#lastCutOffMs;
  }

  hasTrouble(): boolean {
    return this.#troubles.size > 0;
  }

  /** The app and the member at the address list each other. That ends a lost join also where the fence cannot read their gossip. */
  noteJoined(address: string): void {
    if (this.#troubles.get(address)?.cutOff?.cause.code === 'join_lost') this.#troubles.delete(address);
  }

  /** Call it every few seconds. Resolves when the examinations that it started have ended. */
  async look(): Promise<void> {
    const [nowMs, sight] = [this.#options.clock.now(), this.#options.sight()];
    for (const address of sight.failing) this.#note(address, nowMs);
    for (const { peer, reason, direction, kind, wouldRejectAt, lastMs } of sight.rejections.toReversed()) {
      // Anybody can forge the sender of a datagram.
      const isReal = wouldRejectAt === undefined && (kind === 'stream' || direction === 'outbound');
      // The engine's thread reports a rejection a moment after its time.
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
      // Many apps join only once, so one refusal may be all that ever shows.
      else if (trouble.blamedSinceMs !== undefined || (trouble.refusal && suspicion?.isListed)) trouble.lastMs = nowMs;
      const isOver = suspicion === undefined || nowMs - trouble.lastMs > CUT_OFF_MS.calm;
      if (isOver || (!suspicion.isListed && ++unlisted > UNLISTED_MAX)) this.#troubles.delete(address);
      else if (trouble.dueMs <= nowMs) due.push([trouble, suspicion]);
    }
    // Neither strangers nor the pods of a lost zone may take the turns of a member that is cut off.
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
    // The other member's fence has waited already.
    if (hasLasted || 'isTold' in found.cause || cutOff !== undefined) trouble.cutOff = { ...found, address, isProven };
  }
}

/** A new owner of the address inherits nothing of what was done to the former one. */
function noteTable(trouble: Trouble, bare: Table, atMs: number): void {
  const { table, refusal } = trouble;
  trouble.table = { bare, atMs };
  if (table === undefined || table.bare.writer === bare.writer) return;
  trouble.cutOff = undefined;
  if (refusal !== undefined && refusal.lastMs <= table.atMs) trouble.refusal = undefined;
}
