import {
  type AppModes,
  appModesOf,
  type LearnedLabel,
  learnedAt,
  trustedLabel,
} from '../../core/policy/learned-label.ts';
import type { Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { FenceSettings } from './settings.ts';

/** Which frames carry the cluster label. Combines the configuration with what app-modes.ts has learned from the app. */
export class LearnedModes {
  readonly #settings: FenceSettings;
  #learned: LearnedLabel | undefined;
  #modesByConfig = new WeakMap<FenceConfig, AppModes>();

  /** `stored` is the app's label from the state file. */
  constructor(settings: FenceSettings, stored: LearnedLabel | undefined) {
    this.#settings = settings;
    this.#learned = settings.current.learned ?? stored;
  }

  /** Undefined until the app has revealed its label. Always undefined if the fence does not learn labels. */
  get learned(): LearnedLabel | undefined {
    return this.#settings.current.learnedModes.length > 0 ? this.#learned : undefined;
  }

  get current(): AppModes {
    return this.of(this.#settings.current);
  }

  /** Returns the same object until the modes change. */
  of(config: FenceConfig): AppModes {
    const modes = this.#modesByConfig.get(config) ?? appModesOf(config, this.#learned);
    this.#modesByConfig.set(config, modes);
    return modes;
  }

  /** The stage affects whether the ring's gossip carries the label. Call this before you apply a stage to the rules. */
  enter(stage: Stage): void {
    if (this.#learned !== undefined)
      this.#set({ ...this.#learned, ...learnedAt(stage, this.#learned.label, this.#learned) });
  }

  /** Records that the app sets no label, unless its label is already known. That is the default, so no mode changes. */
  confirmDefault(): void {
    this.#learned ??= { label: new Uint8Array(0), wire: 'none' };
  }

  learn(label: Uint8Array, stage: Stage, takesAny: boolean): void {
    this.#set({ ...learnedAt(stage, label, this.#learned), ...(takesAny && { takesAny }) });
  }

  trust(label: Uint8Array): void {
    this.#set(trustedLabel(label));
  }

  #set(learned: LearnedLabel): void {
    this.#learned = learned;
    this.#modesByConfig = new WeakMap();
  }
}
