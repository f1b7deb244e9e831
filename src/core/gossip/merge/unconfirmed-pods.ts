/**
 * Members and dskit instances that have the name of another ring's pod, at an address that the API server does not list for that pod. Usually the pod has
 * only just started, and gossip is faster than the API server. But it may also be a member of ours from outside of the cluster. So quarantine strips it only
 * while the API server may still catch up, and never once the app has it.
 */
import { BoundedTable } from '../bounded.ts';
import { instanceIds } from '../gossip.ts';
import { NO_OTHER_PODS, type OtherPods, type PodAddresses } from './other-pods.ts';

/** How long the API server gets to confirm an address, ms. A dskit instance counts as unhealthy after twice as long. */
export const CONFIRM_WITHIN_MS = 30_000;
/** A name that gossip has not repeated for this long waits anew, ms. */
export const FORGET_AFTER_MS = 60 * 60_000;
/** As many as a ring may have members. */
const SIGHTINGS_MAX = 10_000;

const NONE_PASSING = JSON.stringify([]);

/** A member or an instance. An instance's address is undefined where it is a host name. */
export interface NamedAddress {
  readonly name: string;
  readonly address: string | undefined;
}

interface Sighting {
  readonly pod: string;
  readonly address: string | undefined;
  readonly passesFromMs: number;
  readonly lastMs: number;
}

export class UnconfirmedPods {
  readonly #sightings = new BoundedTable<Sighting>(SIGHTINGS_MAX);
  readonly #inApp: () => readonly NamedAddress[];
  #others = NO_OTHER_PODS;
  /** The names of `#others` that are not stripped, and the result that follows from them. */
  #made = { passing: '', stripped: NO_OTHER_PODS.names };

  /** `inApp` gives the living members and instances that the app has. */
  constructor(inApp: () => readonly NamedAddress[]) {
    this.#inApp = inApp;
  }

  /** Records that gossip names a living member or instance. What the app wrote, it has already. */
  note({ name, address }: NamedAddress, atMs: number, byApp: boolean): void {
    const pod = instanceIds(name).find((id) => this.#others.names.has(id));
    if (pod === undefined || isAmong(this.#others.addresses, { pod, address })) return;
    const key = `${address} ${pod}`;
    const known = this.#sightings.get(key);
    const passesFromMs = Math.min(known?.passesFromMs ?? atMs + CONFIRM_WITHIN_MS, byApp ? atMs : Infinity);
    this.#sightings.put(key, { pod, address, passesFromMs, lastMs: atMs }, byApp);
  }

  /** The names that are stripped at any address, as the same object until they change. */
  stripped(others: OtherPods, nowMs: number): ReadonlySet<string> {
    const hasOtherNames = others.names !== this.#others.names;
    this.#others = others;
    if (hasOtherNames) for (const one of this.#inApp()) this.note(one, nowMs, true);
    // This runs for every message that is read, and there is seldom a sighting.
    if (!hasOtherNames && this.#sightings.size === 0 && this.#made.passing === NONE_PASSING) return this.#made.stripped;
    this.#sightings.prune((one) => nowMs - one.lastMs > FORGET_AFTER_MS || isAmong(others.addresses, one));
    const passing = this.#sightings
      .values()
      .flatMap((one) => (one.passesFromMs <= nowMs || isAmong(others.exempt, one) ? one.pod : []));
    const key = JSON.stringify(passing.sort());
    if (hasOtherNames || key !== this.#made.passing) {
      const skipped = new Set(passing);
      this.#made = { passing: key, stripped: new Set([...others.names].filter((name) => !skipped.has(name))) };
    }
    return this.#made.stripped;
  }
}

function isAmong(pods: PodAddresses, { pod, address = '' }: Pick<Sighting, 'pod' | 'address'>): boolean {
  return pods.get(pod)?.includes(address) === true;
}
