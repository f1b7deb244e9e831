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

/** Returns warnings that restarting these fences would undo the stage change. There is one warning per cause. */
export function restartWarnings(fences: readonly Pick<FenceResult, 'restart'>[]): readonly Block[] {
  const causes = new Set(fences.flatMap(({ restart }) => restart ?? []));
  return [...causes].map((text) => remark('warning', oneLine(text)));
}
