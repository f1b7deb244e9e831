/** Formats a human-readable log line: time, level, message, then the fields. */

import { paragraph, render } from '../../../base/terminal/layout.ts';
import type { Style } from '../../../base/terminal/style.ts';
import { type Tone, timeOfDay, toned } from '../../../base/terminal/text.ts';
import type { LogRecord } from './record.ts';

const LEVEL_TONES: Readonly<Record<LogRecord['level'], Tone>> = {
  debug: 'dim',
  info: 'good',
  warn: 'warn',
  error: 'bad',
};

/**
 * On a terminal, the line has the local time of day and is wrapped. Otherwise it is one line with a full UTC timestamp.
 */
export function textLine({ time, level, msg, ...fields }: LogRecord, style: Style): string {
  const when = Number.isFinite(style.columns) ? timeOfDay(time) : time;
  const head = [toned('dim', when), ' ', toned(LEVEL_TONES[level], level.toUpperCase().padEnd(5)), ' '];
  const pairs = Object.entries(fields).map(([key, value]) => [toned('dim', ` ${key}=`), formatValue(value)]);
  return `${render([paragraph(head, [toned('strong', msg), pairs])], style)}\n`;
}

function formatValue(value: unknown): string {
  const text = typeof value === 'string' ? value : JSON.stringify(value);
  if (typeof value !== 'string' || /^[\w.:[\]/-]+$/.test(text)) return text;
  return /^[\x20-\x21\x23-\x7e]*$/.test(text) ? `"${text}"` : JSON.stringify(text);
}
