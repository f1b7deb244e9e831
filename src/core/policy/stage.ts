/** The stages of a rollout, and the label modes. */

/** In the order of a rollout. */
export const STAGES = ['observe', 'accept', 'label', 'enforce'] as const;
export type Stage = (typeof STAGES)[number];

export const STAGE_INDEX = { observe: 0, accept: 1, label: 2, enforce: 3 } as const satisfies Record<Stage, number>;

export function isBelow(a: Stage, b: Stage): boolean {
  return STAGE_INDEX[a] < STAGE_INDEX[b];
}

export function lowestOf(stages: readonly (Stage | undefined)[]): Stage | undefined {
  return STAGES.find((stage) => stages.includes(stage));
}

export function highestOf(stages: readonly (Stage | undefined)[]): Stage | undefined {
  return STAGES.findLast((stage) => stages.includes(stage));
}

/** What a sender's frames carry: no label, or the ring's own label. */
export const LABEL_MODES = ['none', 'own'] as const;
export type LabelMode = (typeof LABEL_MODES)[number];

/** What an app accepts: only unlabelled frames, only frames with the ring's own label, or both. */
export const TAKES = ['none', 'own', 'any'] as const;
export type Takes = (typeof TAKES)[number];

export interface LabelModes {
  readonly sends: LabelMode;
  readonly takes: Takes;
  /**
   * Whether the members that have no fence currently send the cluster label. At `accept`, the fence sends the label
   * only if they do.
   */
  readonly wire: LabelMode;
}

/**
 * Whether the fence must add or strip the cluster label for its app. That is needed if the app uses the label
 * differently from the members that have no fence. A fence at `observe` rewrites nothing, so such an app would be cut
 * off. Its fence therefore starts at `accept`.
 */
export function needsTranslation({ sends, takes, wire }: LabelModes): boolean {
  return sends !== wire || (takes !== wire && takes !== 'any');
}

/** Returns one line on why a fence cannot be at `observe` with these label modes, or undefined if it can. */
export function whyNotObserve(labelModes: LabelModes): string | undefined {
  if (!needsTranslation(labelModes)) return undefined;
  const { sends, takes, wire } = labelModes;
  return `observe is not possible: the fence must add or strip the cluster label, and it does neither at observe. The app and the unfenced members use the label differently, according to these settings: app.sends: ${sends}, app.takes: ${takes}, wire: ${wire}`;
}

/** What a fence at `stage` sends to its peers. */
export function wireLabelMode(stage: Exclude<Stage, 'observe'>, wire: LabelMode): LabelMode {
  return stage === 'accept' ? wire : 'own';
}

/** The values of `transparent.whenDown`, which sets what the kernel forwards while a fence is down. */
export const WHEN_DOWN = ['closed', 'open', 'hold'] as const;
export type WhenDown = (typeof WHEN_DOWN)[number];
