/**
 * Passes an app's failed joins from its closed fences to the next ones, which retry them. They are keyed by network
 * namespace, not by pod: during an API server outage, a new pod is fenced under the UID of the pod that it replaced
 * (moved-pods.ts).
 */

import type { Fence } from '../../../control/fence/fence.ts';
import type { OpenJoin } from '../../../core/gossip/open-joins.ts';
import type { NetworkNamespaces } from '../node/network-namespaces.ts';

/** Keyed by ring name. */
export type JoinsByRing = ReadonlyMap<string, readonly OpenJoin[]>;

export class InheritedJoins {
  readonly #namespaces: Pick<NetworkNamespaces, 'has'>;
  readonly #byFile = new Map<string, JoinsByRing>();

  constructor(namespaces: Pick<NetworkNamespaces, 'has'>) {
    this.#namespaces = namespaces;
  }

  /** Call it when `fences` close. `file` is the path of their network namespace. */
  store(file: string, fences: readonly Fence[]): void {
    for (const known of this.#byFile.keys()) if (!this.#namespaces.has(known)) this.#byFile.delete(known);
    const joinsOf = ({ inspection, context }: Fence) => inspection.gossip?.openJoins.all(context.now()) ?? [];
    this.#byFile.set(file, new Map(fences.map((fence) => [fence.config.cluster, joinsOf(fence)])));
  }

  of(file: string): JoinsByRing | undefined {
    return this.#byFile.get(file);
  }
}
