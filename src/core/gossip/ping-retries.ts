/**
 * Finds the addresses to which the app keeps retrying its pings over TCP, because no ack arrives in time over UDP.
 * Unlike lost-datagrams.ts, it says nothing about the cause or the direction.
 */
import { BoundedTable } from './bounded.ts';
import type { FrameSource } from './gossip.ts';

/** Retries count once there are `count` of them that span `spanMs`. A pause of more than `pauseMs` ends them. */
export const RETRIED_PINGS = { count: 8, spanMs: 45_000, pauseMs: 20_000 } as const;

interface Retries {
  readonly address: string;
  readonly sinceMs: number;
  readonly lastMs: number;
  readonly count: number;
}

export class PingRetries {
  readonly #byAddress: BoundedTable<Retries>;

  constructor(limit: number) {
    this.#byAddress = new BoundedTable(limit);
  }

  /** Records a ping sent by our app. */
  pinged({ kind, transport, peer: { address }, atMs }: FrameSource): void {
    if (kind !== 'stream' || transport !== 'native') return;
    const last = this.#byAddress.get(address);
    const { sinceMs, count } = last !== undefined && !haveEnded(last, atMs) ? last : { sinceMs: atMs, count: 0 };
    this.#byAddress.put(address, { address, sinceMs, lastMs: atMs, count: count + 1 }, false);
  }

  lasting(nowMs: number): readonly Pick<Retries, 'address' | 'sinceMs'>[] {
    this.#byAddress.prune((retries) => haveEnded(retries, nowMs));
    return this.#byAddress
      .values()
      .filter(({ count, sinceMs, lastMs }) => count >= RETRIED_PINGS.count && lastMs - sinceMs >= RETRIED_PINGS.spanMs);
  }
}

function haveEnded({ lastMs }: Retries, nowMs: number): boolean {
  return nowMs - lastMs > RETRIED_PINGS.pauseMs;
}
