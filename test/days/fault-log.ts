/** The faults that a test has injected. They alone decide which harms are excused. */

import { isDeepStrictEqual } from 'node:util';
import { STAGES, type Stage } from '../../src/core/policy/stage.ts';
import type { Fault, FaultKind } from './harms.ts';

type Injection = Omit<Fault, 'fromMs' | 'untilMs'>;

export interface TimeSource {
  readonly nowMs: number;
}

export class FaultLog {
  readonly #clock: TimeSource;
  readonly #faults: (Injection & { readonly fromMs: number; untilMs: number })[] = [];
  #ofRound: { readonly injection: Injection; end(): void }[] = [];

  constructor(clock: TimeSource) {
    this.#clock = clock;
  }

  get all(): readonly Fault[] {
    return this.#faults;
  }

  /** The fault lasts until the returned function is called. */
  begin(injection: Injection): () => void {
    const fault = { ...injection, fromMs: this.#clock.nowMs, untilMs: Number.POSITIVE_INFINITY };
    this.#faults.push(fault);
    return () => {
      fault.untilMs = Math.min(fault.untilMs, this.#clock.nowMs);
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

  /** `stages` are those that someone has asked the ring to be at in this round. */
  recordStages(ring: string, stages: readonly Stage[]): void {
    if (stages.includes('observe')) this.forRound({ kind: 'at_observe', ring });
    if (stages.some((stage) => stage !== 'enforce')) this.forRound({ kind: 'below_enforce', ring });
  }

  /** Records a fault if `fences` are forced to a stage that is two or more away from one of `others`. */
  recordForcedStage(fences: Omit<Injection, 'kind'>, stage: Stage, others: readonly Stage[]): void {
    const isFar = (other: Stage) => Math.abs(STAGES.indexOf(other) - STAGES.indexOf(stage)) > 1;
    if (others.some(isFar)) this.forRound({ kind: 'stages_apart', ...fences });
  }

  endEarly(kind: FaultKind, ring: string): void {
    for (const { injection, end } of this.#ofRound) if (injection.kind === kind && injection.ring === ring) end();
  }

  endRound(): void {
    for (const { end } of this.#ofRound) end();
    this.#ofRound = [];
  }
}
