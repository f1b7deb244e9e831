/** The faults that a scene has injected. They alone decide which harms are excused. */

import { isDeepStrictEqual } from 'node:util';
import type { Fault } from '../days/harms.ts';
import type { World } from './model/world.ts';

type Injection = Omit<Fault, 'fromMs' | 'untilMs'>;

export class FaultLog {
  readonly #world: World;
  readonly #faults: (Injection & { readonly fromMs: number; untilMs: number })[] = [];
  #ofRound: { readonly injection: Injection; end(): void }[] = [];

  constructor(world: World) {
    this.#world = world;
  }

  get all(): readonly Fault[] {
    return this.#faults;
  }

  /** The fault lasts until the returned function is called. */
  begin(injection: Injection): () => void {
    const fault = { ...injection, fromMs: this.#world.nowMs, untilMs: Number.POSITIVE_INFINITY };
    this.#faults.push(fault);
    return () => {
      fault.untilMs = this.#world.nowMs;
    };
  }

  during<Result>(injection: Injection, act: () => Promise<Result>): Promise<Result> {
    return act().finally(this.begin(injection));
  }

  /** The fault lasts until `endRound`. */
  forRound(injection: Injection): void {
    const isKnown = this.#ofRound.some((one) => isDeepStrictEqual(one.injection, injection));
    if (!isKnown) this.#ofRound.push({ injection, end: this.begin(injection) });
  }

  endRound(): void {
    for (const { end } of this.#ofRound) end();
    this.#ofRound = [];
  }
}
