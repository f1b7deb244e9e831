/**
 * During a rolling update, two gateways have each pod's proxy port open, and the kernel divides the gossip between
 * them. They renew the same lease (lease.ts). If one of them stalls, the other's renewals would keep the kernel
 * fallback off, and the stalled gateway's share of the gossip would be lost.
 *
 * So a gateway that sees one of the other's sockets stay unread stops renewing the lease. The kernel fallback
 * then takes over, until the stalled gateway recovers and renews the lease itself.
 */

import { type Clock, every } from '../../../base/process/clock.ts';
import type { BoundSocket } from '../listeners.ts';

export const SHARED_CHECK_MS = 250;
/** A socket counts as stalled if it has a backlog at this many checks in a row, which span more than a lease. */
export const STALLED_CHECKS = 3;
/**
 * How long the lease is left to the other gateway after a stall. The kernel fallback bypasses the sockets, so they
 * show nothing meanwhile, and switching back to a stalled gateway loses some gossip each time.
 */
export const YIELD_MS = 30_000;

export interface ProxyPort {
  /** Whether another gateway has it open too. */
  isShared(): boolean;
  /** Identifies the other gateway's sockets that have a backlog. */
  backlogged(): readonly number[];
  /** Stops or resumes the renewals of the fence's lease. */
  setYielding(isYielding: boolean): void;
}

/**
 * Call it before the fence opens its sockets on the proxy port, and call the result afterwards. The two calls tell the
 * fence's own sockets from those of another gateway.
 */
export function trackOtherSockets(read: () => readonly BoundSocket[]): () => ProxyPort['backlogged'] {
  const earlier = new Set(read().map(({ inode }) => inode));
  return () => {
    const own = new Set(read().flatMap(({ inode }) => (earlier.has(inode) ? [] : inode)));
    return () => read().flatMap(({ inode, hasBacklog }) => (hasBacklog && !own.has(inode) ? inode : []));
  };
}

export class SharedPortWatch {
  readonly #clock: Clock;
  /** The port that has waited longest for its check comes first. */
  readonly #ports = new Set<ProxyPort>();
  #shared: readonly ProxyPort[] = [];
  /** For each socket with a backlog, the number of checks in a row that have found one. */
  #backlogs: ReadonlyMap<number, number> = new Map();
  #stalledMs = Number.NEGATIVE_INFINITY;
  #cancel = (): void => {};

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns a function that removes the port. */
  add(port: ProxyPort): () => void {
    if (this.#ports.size === 0) this.#cancel = every(this.#clock, SHARED_CHECK_MS, () => this.#check());
    this.#ports.add(port);
    return () => {
      this.#ports.delete(port);
      if (this.#ports.size === 0) this.#cancel();
    };
  }

  #check(): void {
    const before = this.#shared;
    // The other gateway opens all ports within moments, so it is enough to look for it at one port at a time.
    const mayBeShared = before.length > 0 || this.#nextPort()?.isShared() === true;
    this.#shared = mayBeShared ? [...this.#ports].filter((port) => port.isShared()) : [];
    const backlogged = this.#shared.flatMap((port) => port.backlogged());
    const nowMs = this.#clock.now();
    this.#backlogs = new Map(backlogged.map((socket) => [socket, (this.#backlogs.get(socket) ?? 0) + 1]));
    if ([...this.#backlogs.values()].some((checks) => checks >= STALLED_CHECKS)) this.#stalledMs = nowMs;
    // A stall affects a whole process, including the pods that have no gossip waiting at this moment.
    for (const port of new Set([...before, ...this.#shared]))
      port.setYielding(this.#shared.includes(port) && nowMs - this.#stalledMs < YIELD_MS);
  }

  #nextPort(): ProxyPort | undefined {
    const [port] = this.#ports;
    if (port !== undefined && this.#ports.delete(port)) this.#ports.add(port);
    return port;
  }
}
