/**
 * During a rolling update, two gateways have each pod's proxy port open, and the kernel divides the gossip between
 * them. They renew the same lease (lease.ts). If one of them stalls, the other's renewals would keep the kernel
 * fallback off, and the stalled gateway's share of the gossip would be lost.
 *
 * So a gateway that sees a socket on a shared port stay unread stops renewing the lease. The kernel fallback then
 * takes over, until the stalled gateway recovers and renews the lease itself.
 */

import { type Clock, every } from '../../../base/process/clock.ts';

/** A socket counts as stalled if it has a backlog at two checks in a row. */
export const SHARED_CHECK_MS = 250;
/**
 * How long the lease is left to the other gateway after a stall. The kernel fallback bypasses the sockets, so they
 * show nothing meanwhile, and each return to a gateway that is still starved loses some gossip.
 */
export const YIELD_MS = 30_000;

/** One fence's proxy port. */
export interface ProxyPort {
  /** Whether another gateway has it open too. */
  isShared(): boolean;
  /** Identifies the sockets of both gateways that have a backlog. */
  backlogged(): readonly number[];
  /** Stops or resumes the renewals of the fence's lease. */
  setYielding(isYielding: boolean): void;
}

export class SharedPortWatch {
  readonly #clock: Clock;
  /** The port that has waited longest for its check comes first. */
  readonly #ports = new Set<ProxyPort>();
  #shared: readonly ProxyPort[] = [];
  #backlogged: ReadonlySet<number> = new Set();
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
    if (backlogged.some((socket) => this.#backlogged.has(socket))) this.#stalledMs = nowMs;
    this.#backlogged = new Set(backlogged);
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
