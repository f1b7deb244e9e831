/**
 * The stage that a ring must end at, by the ranks in docs/operate/stages.md. It shares no logic with the product. Where the manual allows several
 * outcomes, as for two commands at the same time, it allows the range between them. Pure.
 */

import { highestOf, isBelow, lowestOf, STAGES, type Stage } from '../../src/core/policy/stage.ts';

export type ConfiguredStage = Stage | 'auto';

/** The sources that configure a stage for a whole ring, in the order of their rank. */
const SOURCES = ['spec', 'namespace', 'values', 'default'] as const;
export type Source = (typeof SOURCES)[number];

export interface StageRange {
  readonly lowest: Stage;
  readonly highest: Stage;
}

/** A step by `ringfence stage`. */
export interface ManualStep {
  readonly direction: 'up' | 'down';
  readonly stage: Stage;
}

export class StageModel {
  /** The annotation of the ring's first pod. */
  #podAnnotation: Stage | undefined;
  /** An earlier annotation that may still apply, because a fence refuses to go up two stages at once. */
  #stuckAnnotation: Stage | undefined;
  /** Whether a step up has come after the annotation. It then overrides that, even if it does not go above the ring's goal. */
  #isAnnotationOverridden = false;
  readonly #configured = new Map<Source, ConfiguredStage>();
  /** Each manual step that may be the one in force. Undefined stands for none. */
  #candidates: (ManualStep | undefined)[] = [undefined];
  /** The candidates since the ring last settled, including those that a later command has replaced. */
  #unsettled: (ManualStep | undefined)[] = [undefined];
  #isConfigurationSpreading = false;
  #mayHavePartialStepDown = false;
  readonly #stagesInRound = new Set<Stage>();

  constructor(values: ConfiguredStage | undefined, defaultStage: ConfiguredStage) {
    if (values !== undefined) this.#configured.set('values', values);
    this.#configured.set('default', defaultStage);
  }

  get podAnnotation(): Stage | undefined {
    return this.#podAnnotation;
  }

  /** Whether some fences may have a step down of their own, which lasts until a command raises those very fences. */
  get mayHavePartialStepDown(): boolean {
    return this.#mayHavePartialStepDown;
  }

  annotatePod(stage: Stage | undefined): void {
    if (stage !== this.#podAnnotation) this.#isAnnotationOverridden = false;
    // After a restart, an annotation can have raised its fence above a step down. Nothing takes it back there.
    if (this.#podAnnotation !== undefined && this.mayHaveStep('down'))
      this.#candidates.push({ direction: 'down', stage: this.#podAnnotation });
    const former = lowestOf([this.#stuckAnnotation, this.#podAnnotation]);
    const isTooFar = stage !== undefined && former !== undefined && STAGES.indexOf(stage) - STAGES.indexOf(former) > 1;
    this.#stuckAnnotation = isTooFar ? former : undefined;
    this.#podAnnotation = stage;
  }

  /** Applies changes that are made together. Undefined removes a source. */
  configure(changes: Partial<Record<Source, ConfiguredStage | undefined>>): void {
    const before = this.#configuredStage();
    for (const source of SOURCES.filter((one) => one in changes)) {
      const stage = changes[source];
      if (stage === undefined) this.#configured.delete(source);
      else this.#configured.set(source, stage);
    }
    if (this.#configuredStage() === before && !this.#configured.has('spec')) return;
    // A step up ends when another stage is configured, but the gateways may miss a stage that lasts only briefly.
    if (this.#candidates.some((step) => step?.direction === 'up')) this.#candidates.push(undefined);
    this.#isConfigurationSpreading = true;
  }

  /** A `--fleet` command has moved the ring, while no other command ran. It replaces all earlier steps. */
  recordFleetStep(step: ManualStep): void {
    this.#unsettled.push(...this.#candidates);
    this.#candidates = this.#outcomesOf(step);
    this.#mayHavePartialStepDown = false;
    this.#isAnnotationOverridden ||= step.direction === 'up';
  }

  /** A command may have moved some fences. The others stay within one stage of them, so any stage between this step and the earlier ones is allowed. */
  recordPossibleStep(step: ManualStep): void {
    this.#candidates.push(...this.#outcomesOf(step));
    this.#mayHavePartialStepDown ||= step.direction === 'down';
    this.#isAnnotationOverridden ||= step.direction === 'up';
  }

  /** The only node that knew the ring's commands has lost its records, perhaps before the leader asked for them. */
  loseRecentSteps(): void {
    this.#candidates.push(...this.#unsettled);
  }

  /** All gateways have had time to see the configuration. `reached` is the highest stage of any fence. */
  settle(reached: Stage | undefined): void {
    this.#isConfigurationSpreading = false;
    if (reached === undefined) return;
    const goal = this.#configuredGoal();
    const hasEnded = (step?: ManualStep) => step?.direction === 'up' && !isBelow(goal, reached);
    this.#candidates = this.#candidates.map((step) => (hasEnded(step) && !this.#podAnnotation ? undefined : step));
    this.#unsettled = [...this.#candidates];
  }

  /** Whether a manual step in that direction may be in force. */
  mayHaveStep(direction: ManualStep['direction']): boolean {
    const overridesAnnotation = direction === 'up' && this.#isAnnotationOverridden && this.#podAnnotation !== undefined;
    return overridesAnnotation || this.#candidates.some((step) => step?.direction === direction);
  }

  /** The stages that the ring may end at if no pod's annotation applies. */
  ringStages(): StageRange {
    return rangeOf(this.#candidates.map((step) => this.#goalWith(step)));
  }

  /** The stages that a fence may end at. */
  allowedStages(isAnnotated: boolean): StageRange {
    const goals = this.#candidates.map((step) => this.#goalWith(step));
    const ofRing = rangeOf(goals);
    const own = this.#podAnnotation;
    if (own === undefined) return ofRing;
    if (this.#stuckAnnotation !== undefined) return rangeOf([...goals, own, this.#stuckAnnotation]);
    const hasManualStep = this.#isAnnotationOverridden || this.#candidates.some((step) => step !== undefined);
    // The annotation may have moved its pod since a manual step, and before the spec was set.
    if (this.#configured.has('spec') && !hasManualStep) return ofRing;
    if (hasManualStep || isBelow(ofRing.lowest, own)) return rangeOf([...goals, own]);
    // The other fences stay within one stage of the annotated pod.
    const beside = STAGES[STAGES.indexOf(own) + 1];
    return rangeOf([isAnnotated ? own : (lowestOf([ofRing.lowest, beside]) as Stage)]);
  }

  /** The stages that the ring was asked to be at, at this call and the others since the round began. Fences may still be at any of them. */
  stagesInRound(): readonly Stage[] {
    for (const { lowest, highest } of [this.allowedStages(true), this.ringStages()])
      this.#stagesInRound.add(lowest).add(highest);
    return [...this.#stagesInRound];
  }

  /** Forgets the stages of the last round. If the ring may still be on its way up, `reached` is its stage now. */
  startRound(reached?: Stage): void {
    const former = [...this.#stagesInRound];
    this.#stagesInRound.clear();
    if (reached === undefined) return;
    for (const stage of former) this.#stagesInRound.add(isBelow(stage, reached) ? reached : stage);
  }

  /** The steps that may be in force after `step`. */
  #outcomesOf(step: ManualStep): (ManualStep | undefined)[] {
    const hasSpec = this.#configured.has('spec');
    const isAboveGoal = isBelow(this.#configuredGoal(), step.stage);
    if (step.direction === 'down') {
      // A ring that was raised above its goal and is lowered only a little stays raised.
      return isAboveGoal && !hasSpec && this.mayHaveStep('up')
        ? [step, { direction: 'up', stage: step.stage }]
        : [step];
    }
    // A step up withdraws a step down. It lasts only if it goes above the goal, and until another stage is configured.
    if (!isAboveGoal) return [undefined];
    // The spec overrides it, but it applies if the spec is removed before the leader has lowered the ring again.
    return hasSpec || this.#isConfigurationSpreading ? [step, undefined] : [step];
  }

  #goalWith(step: ManualStep | undefined): Stage {
    const goal = this.#configuredGoal();
    if (step === undefined) return goal;
    if (step.direction === 'down') return lowestOf([step.stage, goal]) as Stage;
    return this.#configured.has('spec') ? goal : (highestOf([step.stage, goal]) as Stage);
  }

  #configuredStage(): ConfiguredStage {
    return SOURCES.flatMap((source) => this.#configured.get(source) ?? [])[0] as ConfiguredStage;
  }

  #configuredGoal(): Stage {
    const stage = this.#configuredStage();
    return stage === 'auto' ? 'enforce' : stage;
  }
}

function rangeOf(stages: readonly Stage[]): StageRange {
  return { lowest: lowestOf(stages) as Stage, highest: highestOf(stages) as Stage };
}
