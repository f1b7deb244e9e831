/**
 * Tracks unconfirmed members and dskit instances. A member or instance is unconfirmed if it has the name of another
 * ring's pod, but an address that the API server does not list for that pod. Usually the pod has just started, and
 * gossip is faster than the API server. However, the name may also belong to one of our members outside the Kubernetes
 * cluster. Quarantine therefore removes the name from gossip for at most CONFIRM_WITHIN_MS, and stops once our app
 * knows the name.
 */
import { BoundedTable } from '../bounded.ts';
import { instanceIds } from '../gossip.ts';
import { NO_OTHER_PODS, type OtherPods } from './other-pods.ts';

/**
 * How long the API server gets to catch up. The entry may turn out to be ours, so the wait must be short. dskit treats
 * an instance as unhealthy after twice this time.
 */
export const CONFIRM_WITHIN_MS = 30_000;
/**
 * How long the fence remembers an unconfirmed member or instance after gossip last mentioned it. If it reappears later,
 * quarantine strips it again while waiting for the API server to confirm its address.
 */
export const FORGET_AFTER_MS = 60 * 60_000;
/** The maximum number of tracked names. It equals the maximum number of members in a ring. */
const SIGHTINGS_MAX = 10_000;

/** A member or an instance. The address is undefined if an instance registered a host name. */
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

  /** `inApp` returns the alive members and instances that the app knows. */
  constructor(inApp: () => readonly NamedAddress[]) {
    this.#inApp = inApp;
  }

  /**
   * Records that gossip mentions an alive member or dskit instance. If our own app sent the message (`byApp`), the app
   * already knows that name, so quarantine stops stripping it immediately.
   */
  note({ name, address }: NamedAddress, atMs: number, byApp: boolean): void {
    const pod = instanceIds(name).find((id) => this.#others.looksForeign(id));
    if (pod === undefined || this.#others.has(pod, address)) return;
    const key = `${address} ${pod}`;
    const known = this.#sightings.get(key);
    const passesFromMs = Math.min(known?.passesFromMs ?? atMs + CONFIRM_WITHIN_MS, byApp ? atMs : Infinity);
    this.#sightings.put(key, { pod, address, passesFromMs, lastMs: atMs }, byApp);
  }

  /** Returns the names that look foreign but that quarantine lets through, as the same array until they change. */
  passing(others: OtherPods, nowMs: number): readonly string[] {
    if (others !== this.#others || others.revision() !== this.#revision) {
      this.#others = others;
      this.#revision = others.revision();
      for (const one of this.#inApp()) this.note(one, nowMs, true);
    }
    // A fast path: this runs for every message, and usually no unconfirmed names are being tracked.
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
