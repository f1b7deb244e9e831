/**
 * Keeps the selection of members (selection.ts) up to date, at a cost that follows the change instead of the cluster's
 * size. A pod's plan depends on the other pods of its Helm release, so a release is always selected as a whole. Only
 * allowlists reach from one release to another. No I/O.
 */

import { isDeepStrictEqual } from 'node:util';
import { type Changes, Differences, LiveGroups, type Rows } from '../../../base/process/differences.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from './known-apps.ts';
import {
  type DirectSelection,
  distinctAllowlists,
  type ExtraAllowlist,
  type SelectionRow,
  type SelectionRules,
  selectDirectly,
  selectDiscovered,
} from './selection.ts';

interface Release<One extends SelectionRow> {
  direct: DirectSelection<One>;
  members: readonly One[];
  readonly differences: Differences<One>;
}

export class LiveSelection<One extends SelectionRow> {
  readonly #podChanges = new Differences<Pod>();
  /** The pods without a release label form one group in each namespace. */
  readonly #pods = new LiveGroups<Pod>(({ namespace, labels }) => `${namespace}/${labels[RELEASE_LABEL] ?? ''}`);
  readonly #releases = new Map<string, Release<One>>();
  #allowlists: readonly ExtraAllowlist[] = [];
  #members: readonly One[] | undefined;

  members(): readonly One[] {
    this.#members ??= [...this.#releases.values()].flatMap(({ members }) => members);
    return this.#members;
  }

  /** Selects the releases whose pods have changed. If `rules` may give other results than before, set `isAllStale`. */
  update(pods: Rows<Pod>, rules: SelectionRules<One>, isAllStale: boolean): Changes<One> {
    const changed = this.#pods.apply(this.#podChanges.take(pods));
    const stale = isAllStale ? new Set([...this.#releases.keys(), ...changed]) : changed;
    let hasNewAllowlists = false;
    for (const key of stale) {
      // Some decisions look at an app's first pod, which must be the same on all nodes.
      const direct = selectDirectly((this.#pods.all.get(key) ?? []).toSorted(byName), rules);
      const release = this.#releases.get(key);
      hasNewAllowlists ||= !isDeepStrictEqual(direct.allowlists, release?.direct.allowlists ?? []);
      if (release === undefined) this.#releases.set(key, { direct, members: [], differences: new Differences() });
      else release.direct = direct;
    }
    if (hasNewAllowlists)
      this.#allowlists = distinctAllowlists([...this.#releases.values()].flatMap(({ direct }) => direct.allowlists));

    const changes = [...(hasNewAllowlists ? this.#releases.keys() : stale)].map((key) => this.#complete(key, rules));
    if (changes.length > 0) this.#members = undefined;
    return { added: changes.flatMap(({ added }) => added), removed: changes.flatMap(({ removed }) => removed) };
  }

  #complete(key: string, rules: SelectionRules<One>): Changes<One> {
    const release = this.#releases.get(key) as Release<One>;
    release.members = [...release.direct.members, ...selectDiscovered(release.direct, this.#allowlists, rules)];
    if (!this.#pods.all.has(key)) this.#releases.delete(key);
    return release.differences.take(release.members);
  }
}

function byName(a: Pod, b: Pod): number {
  return a.name < b.name ? -1 : 1;
}
