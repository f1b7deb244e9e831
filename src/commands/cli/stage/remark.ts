/** Formats the remarks that follow the result of `ringfence stage`. */

import { oneLine } from '../../../base/process/exit.ts';
import { type Block, paragraph } from '../../../base/terminal/layout.ts';
import { toned } from '../../../base/terminal/text.ts';
import type { FenceResult } from '../../../control/api/stage-change.ts';

const TONES = {
  'cuts off': 'bad',
  'would cut off': 'bad',
  'may cut off': 'warn',
  'skipped check': 'warn',
  unknown: 'warn',
  warning: 'warn',
  note: 'dim',
} as const;

export type RemarkKind = keyof typeof TONES;

export function remark(kind: RemarkKind, text: string): Block {
  return paragraph(toned(TONES[kind], `  ${kind}: `), text, 4);
}

type Restartable = Pick<FenceResult, 'restart'>;

/** Returns how restarting these fences would undo the stage change. There is one text per cause. */
export function restartCauses(fences: readonly Restartable[]): readonly string[] {
  return [...new Set(fences.flatMap(({ restart }) => restart ?? []))].map((text) => oneLine(text));
}

export function restartWarnings(fences: readonly Restartable[]): readonly Block[] {
  return restartCauses(fences).map((text) => remark('warning', text));
}

/** What to do if the emergency command has failed. `plugin` is the start of a plugin command. */
export function offAdvice(plugin = 'kubectl ringfence'): string {
  return `To turn off all rings, whatever state the gateways are in, run: ${plugin} off`;
}
