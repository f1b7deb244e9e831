/** Formats numbers, times and enum values for the web UI. */
import type { PeerRow } from '../admin/overview/model.ts';

const NUMBERS = new Intl.NumberFormat('en');

export function groupedNumber(value: number): string {
  return NUMBERS.format(value);
}

/** "1 member", "1,000 members". */
export function groupedCount(value: number, noun: string): string {
  return `${groupedNumber(value)} ${noun}${value === 1 ? '' : 's'}`;
}

/** Rounded to one unit: "40 s", "3 min". */
export function duration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1_000));
  if (seconds < 90) return `${seconds} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  return seconds < 36 * 3_600 ? `${Math.round(seconds / 3_600)} h` : `${Math.round(seconds / 86_400)} days`;
}

/** Formats the time of day in UTC, like the logs. */
export function utcTimeOfDay(time: number | string): string {
  return new Date(time).toISOString().slice(11, 19);
}

export function keepStart(text: string, max: number): string {
  return text.length > max ? `${text.slice(0, max - 1)}…` : text;
}

const LABEL_WORDS = { own: 'own label', foreign: 'foreign label', none: 'no label', mixed: 'shared address' } as const;

export function labelWords(state: PeerRow['labelState']): string {
  return state === null ? '' : LABEL_WORDS[state];
}
