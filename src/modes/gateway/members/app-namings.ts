/**
 * Keeps a record for each app: how its ring was named, and whether the ring is above `observe`. The gateway derives
 * ring names and membership from the pods (selection.ts), so the result can change as pods come and go. Above
 * `observe`, renaming a ring or removing some of its fences cuts members off, so the record then overrides what the
 * pods imply. Gateways share the records through the GossipRings. The pod file keeps them across restarts. No I/O.
 *
 * Without a leader, the GossipRings have no new records, so the gateway of a new node may name a ring differently.
 */
import { isDeepStrictEqual } from 'node:util';
import { groupBy } from '../../../base/process/group-by.ts';
import { memoize } from '../../../base/process/memoize.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import { COPY_SUFFIXES } from '../../../inputs/kubernetes/copies.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { PodOrigin, PodPlan } from '../plan.ts';
import { appIdOf } from './known-apps.ts';

/**
 * The ways in which a ring can get its name:
 * - `release`: the ring has the default name, which comes from the `gateway.cluster` setting.
 * - `app`: the name includes the app's name, because another app in the same Helm release already has the default name.
 * - `table`: the name comes from the app's entry in KNOWN_APPS.
 */
export const NAMINGS = ['release', 'app', 'table'] as const;
export type Naming = (typeof NAMINGS)[number];

export interface AppRecord {
  /** The app's ID, as returned by `appIdOf`. */
  readonly id: string;
  readonly naming: Naming;
  /**
   * Set if `gateway.selector` matches the app's pods, so that they need no automatic discovery. If this flag is set,
   * the app's record takes effect only after someone removes the selector.
   */
  readonly isBySelector?: boolean;
  /** Whether the app's ring is above `observe`. */
  readonly isAdvanced: boolean;
  /**
   * Some of an app's pods may gossip although they lack the Kubernetes label that marks gossip members. These pods are
   * called siblings. A sibling normally takes its rings from the app's members. But the API server may list no members,
   * for example while the only member is being replaced. This field remembers the siblings' origin, including their
   * rings, for that case. The GossipRings do not store this field.
   */
  readonly ofSiblings?: PodOrigin | undefined;
}

interface AppMember {
  readonly pod: Pod;
  readonly origin?: PodOrigin;
  readonly rings: PodPlan['rings'];
}

/**
 * A GossipRing's status shows how each app's ring was named (NAMINGS). If `gateway.selector` matches the app's pods
 * directly (`isBySelector`), the status shows 'selector' instead of 'release'.
 */
export const BY_SELECTOR = 'selector';

export function membersByApp<One extends AppMember>(members: readonly One[]): ReadonlyMap<string, readonly One[]> {
  return groupBy(members, appOfMember);
}

export function appOfMember({ pod, origin }: AppMember): string | readonly [] {
  return pod.finished || origin?.whySkipped !== undefined ? [] : (appIdOf(pod) ?? []);
}

const summaryOf = memoize((members: readonly AppMember[]) => ({
  naming: namingOf(members),
  rings: [...new Set(members.flatMap(({ rings = [] }) => rings.map(({ cluster }) => cluster)))],
  ofSiblings: members.find(({ origin }) => origin?.siblingOf !== undefined)?.origin,
}));

/** Whether a selector is configured and matches all these members directly, without automatic discovery. */
export function isBySelector(members: readonly AppMember[], { selector }: Pick<GatewayFile, 'selector'>): boolean {
  return selector !== undefined && members.every(({ origin = {} }) => Object.keys(origin).length === 0);
}

/**
 * Whether the app's pods keep their fences even if a configured selector excludes them. They do if they were discovered
 * automatically and their ring is above `observe`, where removing fences would cut members off.
 */
export function keepsFencesOutsideSelector(app: AppRecord | undefined): boolean {
  return app?.isAdvanced === true && app.isBySelector !== true;
}

export function namingOf(members: readonly AppMember[]): Naming {
  if (members.some(({ origin }) => origin?.app !== undefined)) return 'table';
  return members.some(({ origin }) => origin?.hasAppName) ? 'app' : 'release';
}

/** Ringfence 0.4.0 recorded a rollout controller's copy as an app of its own. That ring must keep its name too. */
function recordIn(records: ReadonlyMap<string, AppRecord>, id: string): AppRecord | undefined {
  return records.get(id) ?? COPY_SUFFIXES.map((suffix) => records.get(id + suffix)).find(Boolean);
}

export class AppNamings {
  #local = new Map<string, AppRecord>();
  #fromGossipRings: ReadonlyMap<string, AppRecord> = new Map();
  readonly #onChange: () => void;

  /** `onChange` is called when `list` has changed. */
  constructor(onChange = () => {}) {
    this.#onChange = onChange;
  }

  /** `apps` is the result of `list()` at the previous gateway on this node. */
  restore(apps: readonly AppRecord[]): void {
    this.#local = new Map(apps.map((app) => [app.id, app]));
  }

  /**
   * Sets the records that come from the GossipRings. One app can have a record in several GossipRings. For example,
   * when the leader moves an app out of its Helm release's ring, it first records the change in the old ring's
   * GossipRing. The record whose `naming` comes last in NAMINGS wins. In a tie, a record whose ring is above `observe`
   * wins.
   */
  setFromGossipRings(apps: readonly AppRecord[]): void {
    const rank = (app: AppRecord) =>
      3 * NAMINGS.indexOf(app.naming) + Number(app.isAdvanced) + Number(keepsFencesOutsideSelector(app));
    this.#fromGossipRings = new Map(apps.toSorted((a, b) => rank(a) - rank(b)).map((app) => [app.id, app]));
  }

  /** The GossipRings take precedence over this gateway's own records, so that all nodes agree. */
  get(id: string | undefined): AppRecord | undefined {
    const local = recordIn(this.#local, id ?? '');
    const shared = recordIn(this.#fromGossipRings, id ?? '');
    if (local === undefined || shared === undefined) return local ?? shared;
    if (local.naming !== shared.naming) return shared;
    const isBySelector = local.isBySelector === true && shared.isBySelector === true;
    return { ...local, isAdvanced: local.isAdvanced || shared.isAdvanced, isBySelector };
  }

  /** Whether any app keeps its fences outside a configured selector, so that its pods must still be watched. */
  needsDiscoveryWatch(): boolean {
    return [...this.#local.values(), ...this.#fromGossipRings.values()].some(keepsFencesOutsideSelector);
  }

  list(): readonly AppRecord[] {
    return [...this.#local.values()];
  }

  /**
   * Rebuilds this gateway's own records from the current members. `advanced` says whether each ring is above `observe`.
   * A ring appears in `advanced` only if one of its fences on this node already knows its stage. Without `ids`, all
   * apps are updated.
   */
  update(
    apps: ReadonlyMap<string, readonly AppMember[]>,
    advanced: ReadonlyMap<string, boolean>,
    settings: Pick<GatewayFile, 'selector'>,
    ids: ReadonlySet<string> = new Set([...this.#local.keys(), ...apps.keys()]),
  ): void {
    const recordOf = (id: string): AppRecord | undefined => {
      const members = apps.get(id);
      if (members === undefined) return undefined;
      const { naming, rings, ofSiblings } = summaryOf(members);
      const [local, shared] = [recordIn(this.#local, id), recordIn(this.#fromGossipRings, id)].map((one) =>
        one?.naming === naming ? one : undefined,
      );
      // The name of an app's ring depends on the other apps in its Helm release. The apps of a new release appear one
      // after another, so two gateways could see different apps and choose different names. To avoid that, create no
      // record for an app until one of its pods has an address.
      if (local === undefined && members.every(({ pod }) => pod.addresses.length === 0)) return undefined;
      const here = rings.flatMap((ring) => advanced.get(ring) ?? []);
      const isAdvanced = here.length > 0 ? here.includes(true) : ((shared ?? local)?.isAdvanced ?? false);
      return { id, naming, isAdvanced, ofSiblings, isBySelector: isBySelector(members, settings) };
    };
    const changed = [...ids]
      .map((id) => ({ id, record: recordOf(id) }))
      .filter(({ id, record }) => !isDeepStrictEqual(record, this.#local.get(id)));
    for (const { id, record } of changed) {
      if (record === undefined) this.#local.delete(id);
      else this.#local.set(id, record);
    }
    if (changed.length > 0) this.#onChange();
  }
}
