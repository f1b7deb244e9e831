/**
 * Keeps recent rejections and foreign labels for display, in size-limited tables. The exact counts are in the counters
 * (policy/counters.ts).
 */

import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { FrameSource } from '../../core/gossip/gossip.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import type { Endpoint, Rejection } from '../../proxy/contract.ts';
import { ForeignTrafficCounts, type ForeignTrafficReading } from './foreign-traffic-counts.ts';

/** The maximum number of rejection rows. The least recently seen is evicted first. */
export const REJECTION_ROWS_MAX = 500;

/** The maximum number of tracked foreign labels. The least recently seen is evicted first. */
export const FOREIGN_LABELS_MAX = 1_000;

export const FOREIGN_PEERS_MAX = 10_000;

/**
 * The maximum number of rejections that are recorded per second. In a flood the rest are skipped here, but the counters
 * still count them.
 */
export const REJECTIONS_PER_SECOND_MAX = 1_000;

/** The rejections of one peer address and cluster label for one reason, direction, transport and kind. */
export interface RejectionRow extends Pick<Rejection, 'direction' | 'transport' | 'kind' | 'reason' | 'labelState'> {
  /** At `observe`, the stage that would reject the frame. Undefined if the frame was really rejected. */
  readonly wouldRejectAt: Rejection['wouldRejectAt'] | undefined;
  /** Whether the only cause of the latest rejection was that DNS did not list the peer (`Rejection.unlisted`). */
  readonly unlisted: boolean;
  /** The peer's address and port in the latest rejection. Earlier rejections in this row may have had other ports. */
  readonly peer: Endpoint;
  /** The sender's cluster label, escaped. */
  readonly label: string;
  readonly count: number;
  /** False if rejections were sampled during a flood, so that `count` is a lower bound. */
  readonly isExact: boolean;
  readonly firstMs: number;
  readonly lastMs: number;
  /** An escaped excerpt of this row's last inspected frame. Empty until a frame has been inspected. */
  readonly excerpt: string;
}

type StoredRow = Omit<RejectionRow, 'isExact'> & { excerpt: string };

export interface ForeignLabel {
  /** The cluster label, escaped for display. */
  readonly label: string;
  readonly count: number;
  readonly lastMs: number;
}

export interface Evictions {
  readonly rejections: number;
  readonly foreignLabels: number;
  readonly foreignPeers: number;
}

export interface RecentRejections {
  note(rejection: Rejection): void;
  /**
   * Adds an excerpt of a frame to the frame's rejection row. The code that inspects frames calls this some time after
   * the rejection. `text` returns the escaped, truncated excerpt, and is called only if the frame has a row.
   */
  excerpt(source: FrameSource, text: () => string): void;
  /** The newest rows first. */
  rejections(limit: number): RejectionRow[];
  /** The foreign labels seen within the last `windowMs`, the most frequent first. */
  foreignLabels(nowMs: number, limit: number): ForeignLabel[];
  /** The addresses that sent a foreign label within the last `windowMs`. */
  foreignPeers(nowMs: number): ReadonlySet<string>;
  /** The senders of rejected inbound traffic in the last hour. */
  foreignTraffic(nowMs: number): ForeignTrafficReading;
  evictions(): Evictions;
  /** The number of rejections that arrived too fast to be recorded in these tables. */
  skippedCount(): number;
}

/** Allows REJECTIONS_PER_SECOND_MAX events per second, and counts the rest. */
class RateGate {
  #startMs = Number.NEGATIVE_INFINITY;
  #count = 0;
  refused = 0;
  admits(nowMs: number): boolean {
    if (nowMs - this.#startMs >= 1_000) {
      this.#startMs = nowMs;
      this.#count = 0;
    }
    if (++this.#count <= REJECTIONS_PER_SECOND_MAX) return true;
    this.refused++;
    return false;
  }
}

/** Creates the tables. `windowMs` is how long the fence remembers what it has seen. */
export function createRecentRejections({ windowMs }: { readonly windowMs: number }): RecentRejections {
  const rows = new BoundedTable<StoredRow>(REJECTION_ROWS_MAX);
  const labels = new BoundedTable<ForeignLabel>(FOREIGN_LABELS_MAX);
  const peers = new BoundedTable<{ readonly address: string; readonly lastMs: number }>(FOREIGN_PEERS_MAX);
  /**
   * An index that `excerpt` uses to find a frame's row in `rows`. The keys of `rows` include the reason for the
   * rejection, but the caller of `excerpt` does not know the reason. So this index uses frameKey, which omits the
   * reason. Each entry points to the row of the latest frame with that key.
   */
  const rowOf = new BoundedTable<string>(REJECTION_ROWS_MAX);
  const foreignTraffic = new ForeignTrafficCounts();
  const rate = new RateGate();
  const withinMemory = <Row extends { readonly lastMs: number }>(table: BoundedTable<Row>, nowMs: number): Row[] =>
    table.values().filter(({ lastMs }) => nowMs - lastMs <= windowMs);
  return {
    note(rejection) {
      if (!rate.admits(rejection.atMs)) return;
      const { peer, direction, transport, kind, reason, labelState, wouldRejectAt, unlisted = false, atMs } = rejection;
      const label = escapeBytes(rejection.label);
      const key = `${peer.address} ${direction} ${transport} ${kind} ${reason} ${wouldRejectAt ?? ''} ${label}`;
      const { count = 0, firstMs = atMs, excerpt = '' } = rows.get(key) ?? {};
      const seen = { peer, direction, transport, kind, reason, labelState, wouldRejectAt, unlisted, label };
      rows.put(key, { ...seen, count: count + 1, firstMs, lastMs: atMs, excerpt }, false);
      rowOf.put(frameKey(rejection, wouldRejectAt === undefined), key, false);
      foreignTraffic.note(rejection, label);
      if (labelState !== 'foreign') return;
      labels.put(label, { label, count: (labels.get(label)?.count ?? 0) + 1, lastMs: atMs }, false);
      if (direction === 'inbound') peers.put(peer.address, { address: peer.address, lastMs: atMs }, false);
    },
    excerpt(source, text) {
      // Return early, because this runs for every inspected frame and most fences have rejected nothing.
      if (rowOf.size === 0) return;
      const key = rowOf.get(frameKey(source, source.rejected));
      const row = key === undefined ? undefined : rows.get(key);
      if (row !== undefined) row.excerpt = text();
    },
    rejections: (limit) =>
      rows
        .values()
        .slice(-limit)
        .map((row) => ({ ...row, isExact: !foreignTraffic.wasSampledSince(row.firstMs) }))
        .reverse(),
    foreignLabels: (nowMs, limit) =>
      withinMemory(labels, nowMs)
        .sort((a, b) => b.count - a.count || b.lastMs - a.lastMs)
        .slice(0, limit),
    foreignPeers: (nowMs) => new Set(withinMemory(peers, nowMs).map(({ address }) => address)),
    foreignTraffic: (nowMs) => foreignTraffic.read(nowMs),
    evictions: () => ({ rejections: rows.evictions, foreignLabels: labels.evictions, foreignPeers: peers.evictions }),
    skippedCount: () => rate.refused,
  };
}

function frameKey(
  frame: Pick<FrameSource, 'peer' | 'direction' | 'transport' | 'kind' | 'labelState' | 'label'>,
  rejected: boolean,
) {
  const { peer, direction, transport, kind, labelState } = frame;
  const label = labelState === 'foreign' ? escapeBytes(frame.label) : '';
  return `${peer.address} ${direction} ${transport} ${kind} ${labelState} ${rejected} ${label}`;
}
