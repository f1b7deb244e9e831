/**
 * Finds the peers that only the fence keeps apart from its app, because the cluster label would not. Such a peer has
 * sent the app's own label and was rejected, or accepts that label and the app tries to reach it.
 */

import { BoundedTable } from '../../core/gossip/bounded.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import { REFUSED_REASONS, type RejectReason, SHIELD_REASONS } from '../../core/policy/reason.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import type { FenceAdmission } from '../../inputs/discovery/admission.ts';
import { type LabelResponse, pingWithLabel } from '../probe/ping.ts';
import { REJECTION_ROWS_MAX, type RejectionRow } from '../telemetry/recent-rejections.ts';
import { type ConnectionParts, directConnection } from './app-connection.ts';
import type { FenceParts } from './parts.ts';

/** A fence that starts beside a running app needs this long to see the peers that retry their joins. */
export const WATCH_MIN_MS = 60_000;
export const PING_INTERVAL_MS = 30_000;
const PINGS_AT_ONCE = 8;

/** The other reasons are limits and damaged frames, which the ring's own members also cause. */
const DELIBERATE_REASONS: ReadonlySet<RejectReason> = new Set([...REFUSED_REASONS, ...SHIELD_REASONS]);

type Parts = ConnectionParts & Pick<FenceParts, 'rejections' | 'inspection' | 'app' | 'appLabel'>;

export class UnstoppedPeers {
  readonly #parts: Parts;
  readonly #admission: Pick<FenceAdmission, 'expected'>;
  readonly #knownFromMs: number;
  /** Keyed by address. */
  readonly #pings = new BoundedTable<{ readonly atMs: number; readonly response: LabelResponse }>(REJECTION_ROWS_MAX);
  #isPinging = false;

  constructor(parts: Parts, admission: Pick<FenceAdmission, 'expected'>) {
    this.#parts = parts;
    this.#admission = admission;
    const { env, settings } = parts;
    const watchMs = env.foundRunning === true ? Math.min(WATCH_MIN_MS, settings.current.memory.windowMs) : 0;
    this.#knownFromMs = env.clock.now() + watchMs;
  }

  /** Returns undefined while the fence has found none, but cannot rule them out. */
  addresses(): readonly string[] | undefined {
    const label = this.#verifiedLabel();
    if (label === undefined) return undefined;
    const rows = this.#rejectedPeers();
    const escaped = escapeBytes(label);
    const responseOf = ({ peer }: RejectionRow) => this.#pings.get(peer.address)?.response ?? 'unknown';
    const unstopped = rows.filter((row) => (isOutbound(row) ? responseOf(row) === 'answered' : row.label === escaped));
    if (unstopped.length > 0) return [...new Set(unstopped.map(({ peer }) => peer.address))].sort();
    if (rows.some((row) => isOutbound(row) && responseOf(row) === 'unknown')) return undefined;
    const isObserving = this.#parts.context.snapshot().settings.stage === 'observe';
    return isObserving || this.#parts.env.clock.now() >= this.#knownFromMs ? [] : undefined;
  }

  /** Pings the peers that the app was not allowed to reach. Call it every few seconds. Never rejects. */
  async tick(): Promise<void> {
    const label = this.#verifiedLabel();
    if (label === undefined || this.#isPinging) return;
    const due = this.#rejectedPeers().filter((row) => isOutbound(row) && this.#isPingDue(row));
    const transport = due.length > 0 ? this.#parts.app.transport() : undefined;
    if (transport === undefined) return;
    const peers = new Map(due.map(({ peer }) => [peer.address, peer]));
    const connection = directConnection(this.#parts, transport);
    this.#isPinging = true;
    // Opening a socket throws if the pod's network namespace has disappeared.
    await Promise.allSettled(
      [...peers.values()].slice(0, PINGS_AT_ONCE).map(async (peer) => {
        const response = await pingWithLabel(connection, peer, label);
        this.#pings.put(peer.address, { atMs: this.#parts.env.clock.now(), response }, false);
      }),
    );
    this.#isPinging = false;
  }

  #verifiedLabel(): Uint8Array | undefined {
    return this.#parts.appLabel.verifiesLabel() === true ? this.#parts.labels.learned?.label : undefined;
  }

  #isPingDue({ peer, lastMs }: RejectionRow): boolean {
    const last = this.#pings.get(peer.address);
    if (last === undefined) return true;
    const mayHaveChanged = lastMs > last.atMs || last.response === 'answered' || last.response === 'unknown';
    return mayHaveChanged && this.#parts.env.clock.now() - last.atMs >= PING_INTERVAL_MS;
  }

  /** Returns the rejections within `memory.window`, except those of peers that have since become members. */
  #rejectedPeers(): readonly RejectionRow[] {
    const { rejections, inspection, settings, context } = this.#parts;
    const nowMs = context.now();
    const rows = rejections
      .rejections(REJECTION_ROWS_MAX)
      .filter(({ wouldRejectAt, reason }) => wouldRejectAt === undefined && DELIBERATE_REASONS.has(reason))
      .filter(({ lastMs }) => nowMs - lastMs <= settings.current.memory.windowMs);
    if (rows.length === 0) return rows;
    const listed = new Set(this.#admission.expected());
    const alive = new Set(
      inspection.gossip
        ?.members(nowMs)
        .filter(isAliveOrSuspect)
        .map(({ address }) => address),
    );
    const isMember = (address: string) =>
      listed.has(address) || (alive.has(address) && context.admission().admits(address));
    return rows.filter(({ peer }) => !isMember(peer.address));
  }
}

function isOutbound({ direction }: RejectionRow): boolean {
  return direction === 'outbound';
}
