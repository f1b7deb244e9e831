/**
 * Remembers the nodes that a ring's pods have recently left. If all pods are replaced right after a `--fleet` command,
 * only the gateways of those nodes know the command, so the leader keeps querying them. No I/O.
 */

/** Covers the replacement of all pods, and retries of a failed status update. */
export const FORMER_NODE_KEPT_MS = 60_000;

export interface RingNode {
  readonly ring: string;
  readonly node: string;
}

export class FormerNodes {
  #current: readonly RingNode[] = [];
  #former: readonly (RingNode & { readonly leftMs: number })[] = [];

  /** `current` lists the nodes that have pods of each ring now. */
  update(current: readonly RingNode[], nowMs: number): void {
    const keys = new Set(current.map(keyOf));
    const left = this.#current.map((one) => ({ ...one, leftMs: nowMs }));
    this.#former = [...this.#former, ...left].filter(
      (one) => !keys.has(keyOf(one)) && nowMs - one.leftMs < FORMER_NODE_KEPT_MS,
    );
    this.#current = current;
  }

  all(): readonly string[] {
    return this.#former.map(({ node }) => node);
  }

  of(ring: string): readonly string[] {
    return this.#former.filter((one) => one.ring === ring).map(({ node }) => node);
  }
}

/** A node's name contains no slash. */
function keyOf({ ring, node }: RingNode): string {
  return `${node}/${ring}`;
}
