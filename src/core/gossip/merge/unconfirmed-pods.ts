/**
 * Members and dskit instances that have the name of another ring's pod, at an address that the API server does not list for that pod. Usually the pod has
 * only just started, and gossip is faster than the API server. But it may also be a member of ours from outside of the cluster. So quarantine strips it only
 * while the API server may still catch up, and never once the app has it.
 */
import { BoundedTable } from '../bounded.ts';
import { instanceIds } from '../gossip.ts';
import { NO_OTHER_PODS, type OtherPods } from './other-pods.ts';

/** How long the API server gets to confirm an address, ms. A dskit instance counts as unhealthy after twice as long. */
export const CONFIRM_WITHIN_MS = 30_000;
/** A name that gossip has not repeated for this long waits anew, ms. */
export const FORGET_AFTER_MS = 60 * 60_000;
/** As many as a ring may have members. */
const SIGHTINGS_MAX = 10_000;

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
  #revision = 0;
  #passing: readonly string[] = [];

  /** `inApp` gives the living members and instances that the app has. */
  constructor(inApp: () => readonly NamedAddress[]) {
    this.#inApp = inApp;
  }

  /** Records that gossip names a living member or instance. What the app wrote, it has already. */
  note({ name, address }: NamedAddress, atMs: number, byApp: boolean): void {
    const pod = instanceIds(name).find((id) => this.#others.looksForeign(id));
    if (pod === undefined || this.#others.has(pod, address)) return;
    const key = `${address} ${pod}`;
    const known = this.#sightings.get(key);
    const passesFromMs = Math.min(known?.passesFromMs ?? atMs + CONFIRM_WITHIN_MS, byApp ? atMs : Infinity);
    this.#sightings.put(key, { pod, address, passesFromMs, lastMs: atMs }, byApp);
  }

  /** The names that look foreign and pass all the same, as the same array until they change. */
  passing(others: OtherPods, nowMs: number): readonly string[] {
    if (others !== this.#others || others.revision() !== this.#revision) {
      [this.#others, this.#revision] = [others, others.revision()];
      for (const one of this.#inApp()) this.note(one, nowMs, true);
    }
    // This runs for every message that is read, and there is seldom a sighting.
    if (this.#sightings.size === 0 && this.#passing.length === 0) return this.#passing;
    this.#sightings.prune(({ pod, address, lastMs }) => nowMs - lastMs > FORGET_AFTER_MS || others.has(pod, address));
    const passing = this.#sightings
      .values()
      .flatMap(({ pod, address, passesFromMs }) => (passesFromMs <= nowMs || others.isExempt(pod, address) ? pod : []))
      .sort();
    if (passing.join() !== this.#passing.join()) this.#passing = passing;
    return this.#passing;
  }
}
