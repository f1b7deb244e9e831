/**
 * Finds members that are reachable over TCP but not over UDP. memberlist retries a ping over TCP if it gets no ack over
 * UDP, so these members stay alive and only their broadcasts are lost. dskit does not use UDP at all.
 */
import { BoundedTable } from './bounded.ts';
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/**
 * UDP counts as blocked once the app has retried `count` consecutive pings over TCP, and the member has kept responding
 * over TCP for at least `spanMs`. A link that is merely lossy drops some acks, but not all.
 */
export const LOST_PINGS = { count: 4, spanMs: 20_000 } as const;
/**
 * A member's record expires this long after the app last retried a ping to that member. In a ring of 100 members, the
 * app pings each member about this often.
 */
export const LOST_PING_KEPT_MS = 120_000;
/**
 * The next datagram normally ends a run. But while the member's fence is down, its datagrams bypass our fence, and an
 * app does not ping a member that it has declared dead. So a run also ends once the retries have paused for `intervals`
 * times their average interval, and at least `minMs`.
 * memberlist pings each member once per shuffled round, so two pings are less than two average intervals apart.
 */
const RETRIES_ENDED = { intervals: 3, minMs: LOST_PINGS.spanMs / 2 } as const;

/** The pings that were retried over TCP since the last datagram arrived. */
interface Run {
  count: number;
  firstMs: number;
  lastMs: number;
  /**
   * When the member first and last sent data over TCP since the app began to retry its pings, or 0 if never. The app
   * also retries pings if a member is completely unreachable. So the retries prove that UDP is blocked only if TCP is
   * known to work, and `firstStreamMs` restarts when TCP recovers from an outage.
   */
  firstStreamMs: number;
  streamMs: number;
  /** The pings that were retried since the member last sent data over TCP. */
  unanswered: number;
}

export class LostDatagrams {
  readonly #runs: BoundedTable<Run & { readonly address: string }>;
  /**
   * The pings that the app retried over TCP, for all members combined. In a large ring, the app pings each member so
   * rarely that the count for one member is not enough.
   */
  #ofAll: Run | undefined;

  constructor(limit: number) {
    this.#runs = new BoundedTable(limit);
  }

  frame(source: FrameSource): void {
    if (this.#runs.size === 0 || !isFromPeer(source)) return;
    const { kind, peer, atMs } = source;
    if (kind === 'packet') {
      this.#runs.delete(peer.address);
      this.#ofAll = undefined;
      return;
    }
    const run = this.#runs.get(peer.address);
    if (run === undefined || !isOwnGossip(source)) return;
    recordStream(run, atMs);
    if (this.#ofAll !== undefined) recordStream(this.#ofAll, atMs);
  }

  /** Records a ping sent by our app. */
  pinged({ kind, transport, peer: { address }, atMs }: FrameSource): void {
    if (kind !== 'stream' || transport !== 'native') return;
    const extended = (run: Run | undefined): Run =>
      run === undefined || atMs - run.lastMs > LOST_PING_KEPT_MS || haveRetriesEnded(run, atMs)
        ? { count: 1, firstMs: atMs, lastMs: atMs, firstStreamMs: 0, streamMs: 0, unanswered: 1 }
        : { ...run, count: run.count + 1, lastMs: atMs, unanswered: run.unanswered + 1 };
    this.#runs.put(address, { ...extended(this.#runs.get(address)), address }, false);
    this.#ofAll = extended(this.#ofAll);
  }

  /** Returns the addresses of the members that respond over TCP, but from which no UDP datagram arrives. */
  all(nowMs: number): readonly string[] {
    this.#runs.prune(({ lastMs }) => nowMs - lastMs > LOST_PING_KEPT_MS);
    const isAnsweredLate = ({ firstStreamMs, streamMs }: Run) => streamMs - firstStreamMs >= LOST_PINGS.spanMs;
    const isLasting = (run: Run | undefined) =>
      run !== undefined && run.count >= LOST_PINGS.count && isAnsweredLate(run) && !haveRetriesEnded(run, nowMs);
    const areAllLost = isLasting(this.#ofAll);
    return this.#runs
      .values()
      .flatMap((run) => (isLasting(run) || (areAllLost && run.streamMs > 0) ? run.address : []));
  }
}

function haveRetriesEnded({ count, firstMs, lastMs }: Run, nowMs: number): boolean {
  const intervalMs = (lastMs - firstMs) / (count - 1);
  return count > 1 && nowMs - lastMs > Math.max(RETRIES_ENDED.minMs, RETRIES_ENDED.intervals * intervalMs);
}

function recordStream(run: Run, atMs: number): void {
  // If this many pings got no response over TCP either, the member was unreachable. That time says nothing about UDP.
  if (run.firstStreamMs === 0 || run.unanswered > LOST_PINGS.count) run.firstStreamMs = atMs;
  run.unanswered = 0;
  run.streamMs = atMs;
}
