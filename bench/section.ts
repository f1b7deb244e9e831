/** What a section of RESULTS.md consists of, and how its figures are written. */

/** How long the measures take. */
export interface Pace {
  readonly rounds: number;
  /** The time that a ring gets to form, and V8 to compile what the ring makes it run. */
  readonly settleMs: number;
  /** The time over which a ring's cost is taken. */
  readonly windowMs: number;
}

/** Adds a row with the cells that `measure` returns. If that throws, the row says why, and the run goes on. */
export type AddRow = (name: string, measure: () => Promise<readonly string[]>) => Promise<void>;

export interface Section {
  /** `--only` looks for its text here. */
  readonly title: string;
  /** Says how the figures are taken, in Markdown. */
  method(pace: Pace): string;
  /** The headings of the cells that follow a row's name. */
  readonly columns: readonly string[];
  measure(addRow: AddRow, pace: Pace): Promise<void>;
}

export const NO_FIGURE = '–';

export function figure(value: number): string {
  return Math.abs(value) >= 100 ? Math.round(value).toLocaleString('en-US') : value.toPrecision(3);
}

export const percent = (share: number): string => `${(share * 100).toFixed(2)}%`;
export const megabytes = (mb: number): string => `${mb.toFixed(0)} MB`;
export const ratio = (value: number): string => value.toFixed(2);

export function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? Number.NaN;
}

/** The median, with the lowest and the highest value. */
export function withSpread(values: readonly number[], format: (value: number) => string): string {
  return `${format(median(values))} (${format(Math.min(...values))} to ${format(Math.max(...values))})`;
}

/**
 * A gateway's cost falls by half in its first 75 s. During that time, the build that started later would seem to be
 * the more expensive one.
 */
export function gatewayPace(pace: Pace): Pace {
  return { ...pace, settleMs: 2 * pace.settleMs };
}
