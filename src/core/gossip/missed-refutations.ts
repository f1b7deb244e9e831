/**
 * Finds the peers that have missed the app's refutation of a suspicion. memberlist refutes each suspicion only once,
 * with a few packets to random members. If those are lost, the suspicion times out although the app answers every ping.
 * The peer repeats the suspicion with each of its pings, which shows that it has missed the refutation.
 */

/** A refutation that is not lost reaches the other members within this time. */
export const REFUTATION_SPREAD_MS = 3_000;

/** How long a peer is reported after it has repeated a suspicion. It may receive the refutation at any time. */
export const MISSED_REFUTATION_KEPT_MS = 2_000;

/** One peer is enough, because it spreads the refutation. The others are alternatives. */
const PEERS_MAX = 8;

export class MissedRefutations {
  /** The newest suspicion. A peer that repeats an older one has missed a refutation too. */
  #suspicion: { readonly name: string; readonly incarnation: number; readonly firstMs: number } | undefined;
  #peers: readonly { readonly address: string; readonly atMs: number }[] = [];

  /** Records that the peer at `address` has sent a suspect message about the app, whose name is `name`. */
  record(address: string, name: string, incarnation: number, atMs: number): void {
    if (this.#suspicion?.name !== name || this.#suspicion.incarnation < incarnation) {
      this.#suspicion = { name, incarnation, firstMs: atMs };
      this.#peers = [];
    } else if (atMs - this.#suspicion.firstMs >= REFUTATION_SPREAD_MS) {
      const others = this.#peers.filter((peer) => peer.address !== address);
      this.#peers = [...others, { address, atMs }].slice(-PEERS_MAX);
    }
  }

  /** Returns the addresses of the peers that still suspect the app. */
  peers(nowMs: number): readonly string[] {
    return this.#peers.filter(({ atMs }) => nowMs - atMs <= MISSED_REFUTATION_KEPT_MS).map(({ address }) => address);
  }
}
