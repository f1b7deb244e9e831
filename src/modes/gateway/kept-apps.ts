/**
 * Remembers how the ring of each app is named, and whether it has advanced. A ring that is renamed or loses fences above `observe` is cut, so selection.ts
 * goes by this where the pods alone would say otherwise. The rings' objects share it among the nodes, and the pod file keeps it over a restart. No I/O.
 */
import { isDeepStrictEqual } from 'node:util';
import { groupBy } from '../../base/process/group-by.ts';
import { memoize } from '../../base/process/memoize.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { appIdOf } from './known-apps.ts';
import type { Origin, PodPlan } from './plan.ts';

/** `release`: by `gateway.cluster`. `app`: with the app's name, because another app of the release has the former. `table`: by its row of the known apps. */
export const NAMINGS = ['release', 'app', 'table'] as const;
export type Naming = (typeof NAMINGS)[number];

export interface KeptApp {
  /** By `appIdOf`. */
  readonly id: string;
  readonly naming: Naming;
  /** Set where a written selector takes the app's pods as they are. Such an app is remembered only for the time after the selector's removal. */
  readonly isBySelector?: boolean;
  /** Whether its ring is above `observe`. */
  readonly isAdvanced: boolean;
  /** The origin of its siblings, for the time when no member is listed beside them. The rings' objects do not have it. */
  readonly ofSiblings?: Origin | undefined;
}

interface Member {
  readonly pod: Pod;
  readonly origin?: Origin;
  readonly rings: PodPlan['rings'];
}

/** What a ring's object has in place of `release` for an app with `isBySelector`. */
export const BY_SELECTOR = 'selector';

/** The members of each app, by `appIdOf`. */
export function membersByApp<One extends Member>(members: readonly One[]): ReadonlyMap<string, readonly One[]> {
  return groupBy(members, appOfMember);
}

/** No app for a pod that has finished or is skipped. */
export function appOfMember({ pod, origin }: Member): string | readonly [] {
  return pod.finished || origin?.whySkipped !== undefined ? [] : (appIdOf(pod) ?? []);
}

const summaryOf = memoize((members: readonly Member[]) => ({
  naming: namingOf(members),
  rings: [...new Set(members.flatMap(({ rings = [] }) => rings.map(({ cluster }) => cluster)))],
  ofSiblings: members.find(({ origin }) => origin?.siblingOf !== undefined)?.origin,
}));

/** As `KeptApp.isBySelector`. */
export function isBySelector(members: readonly Member[], { selector }: Pick<GatewayFile, 'selector'>): boolean {
  return selector !== undefined && members.every(({ origin = {} }) => Object.keys(origin).length === 0);
}

/** Whether the app's pods keep their fences although a written selector leaves them out. */
export function outlastsSelector(app: KeptApp | undefined): boolean {
  return app?.isAdvanced === true && app.isBySelector !== true;
}

export function namingOf(members: readonly Member[]): Naming {
  if (members.some(({ origin }) => origin?.app !== undefined)) return 'table';
  return members.some(({ origin }) => origin?.hasAppName) ? 'app' : 'release';
}

export class KeptApps {
  #own: ReadonlyMap<string, KeptApp> = new Map();
  #told: ReadonlyMap<string, KeptApp> = new Map();
  readonly #onChange: () => void;

  /** `onChange` is called when `list` has changed. */
  constructor(onChange = () => {}) {
    this.#onChange = onChange;
  }

  /** Takes the `list` of the last gateway of this node. */
  remember(apps: readonly KeptApp[]): void {
    this.#own = new Map(apps.map((app) => [app.id, app]));
  }

  /** Takes what the rings' objects say. An app may be in several, and one that the leader moves out of its release's ring is in the old object first. */
  tell(apps: readonly KeptApp[]): void {
    const rank = (app: KeptApp) =>
      3 * NAMINGS.indexOf(app.naming) + Number(app.isAdvanced) + Number(outlastsSelector(app));
    this.#told = new Map(apps.toSorted((a, b) => rank(a) - rank(b)).map((app) => [app.id, app]));
  }

  /** The objects outrank this gateway's own memory, so that all nodes agree. */
  get(id: string | undefined): KeptApp | undefined {
    const [own, told] = [this.#own.get(id ?? ''), this.#told.get(id ?? '')];
    if (own === undefined || told === undefined) return own ?? told;
    if (own.naming !== told.naming) return told;
    const isBySelector = own.isBySelector === true && told.isBySelector === true;
    return { ...own, isAdvanced: own.isAdvanced || told.isAdvanced, isBySelector };
  }

  /** Whether a ring above `observe` may have pods outside of a written selector. */
  hasAdvanced(): boolean {
    return [...this.#own.values(), ...this.#told.values()].some(outlastsSelector);
  }

  list(): readonly KeptApp[] {
    return [...this.#own.values()];
  }

  /** Replaces the memory by the present members. `advanced` has the rings with a fence on this node that knows its stage. */
  take(
    apps: ReadonlyMap<string, readonly Member[]>,
    advanced: ReadonlyMap<string, boolean>,
    settings: Pick<GatewayFile, 'selector'>,
  ): void {
    const next = new Map<string, KeptApp>();
    for (const [id, members] of apps) {
      const { naming, rings, ofSiblings } = summaryOf(members);
      const [own, told] = [this.#own.get(id), this.#told.get(id)].map((one) =>
        one?.naming === naming ? one : undefined,
      );
      // The apps of a new release are listed one after the other, and each gateway may see another one first.
      if (own === undefined && members.every(({ pod }) => pod.addresses.length === 0)) continue;
      const here = rings.flatMap((ring) => advanced.get(ring) ?? []);
      const isAdvanced = here.length > 0 ? here.includes(true) : ((told ?? own)?.isAdvanced ?? false);
      next.set(id, { id, naming, isAdvanced, ofSiblings, isBySelector: isBySelector(members, settings) });
    }
    if (isDeepStrictEqual(next, this.#own)) return;
    this.#own = next;
    this.#onChange();
  }
}
