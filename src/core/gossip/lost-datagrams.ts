/**
 * Finds the members whose datagrams do not arrive while their connections do. memberlist repeats a ping over TCP when no ack has come by UDP, so such a
 * member stays alive, and only its broadcasts are lost. dskit sends no datagrams at all.
 */
import { BoundedTable } from './bounded.ts';
import { type FrameSource, isFromPeer, isOwnGossip } from './gossip.ts';

/** How many pings in a row must have been repeated over TCP, and over how long, ms. A lossy link loses some acks, and not all. */
export const LOST_PINGS = { count: 4, spanMs: 20_000 } as const;
/** A record ends this long after its last repeated ping, ms. In a ring of 100 the app pings each member that often. */
export const LOST_PING_KEPT_MS = 120_000;

/** The pings that were repeated since the last datagram came. */
interface Run {
  count: number;
  lastMs: number;
  /**
   * When the member first and last wrote on a connection; 0: never. An unreachable member does not answer over TCP either, so only the time between the
   * two shows that UDP is blocked.
   */
  firstStreamMs: number;
  streamMs: number;
}

export class LostDatagrams {
  readonly #runs: BoundedTable<Run & { readonly address: string }>;
  /** The same for all members together, because in a large ring the app pings each of them seldom. */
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

  /** Notes a ping of our app. */
  pinged({ kind, transport, peer: { address }, atMs }: FrameSource): void {
    if (kind !== 'stream' || transport !== 'native') return;
    const extended = (run: Run | undefined): Run =>
      run === undefined || atMs - run.lastMs > LOST_PING_KEPT_MS
        ? { count: 1, lastMs: atMs, firstStreamMs: 0, streamMs: 0 }
        : { ...run, count: run.count + 1, lastMs: atMs };
    this.#runs.put(address, { ...extended(this.#runs.get(address)), address }, false);
    this.#ofAll = extended(this.#ofAll);
  }

  /** The addresses from which no datagram arrives. */
  all(nowMs: number): readonly string[] {
    this.#runs.prune(({ lastMs }) => nowMs - lastMs > LOST_PING_KEPT_MS);
    const isAnsweredLate = ({ firstStreamMs, streamMs }: Run) => streamMs - firstStreamMs >= LOST_PINGS.spanMs;
    const isLasting = (run: Run | undefined) =>
      run !== undefined && run.count >= LOST_PINGS.count && isAnsweredLate(run);
    const areAllLost = isLasting(this.#ofAll);
    return this.#runs
      .values()
      .flatMap((run) => (isLasting(run) || (areAllLost && run.streamMs > 0) ? run.address : []));
  }
}

function recordStream(run: Run, atMs: number): void {
  run.firstStreamMs ||= atMs;
  run.streamMs = atMs;
}
