/** Mutations of a JSON document that leave it JSON. Changes of single bytes seldom give a value another type. */
import { ANY_BYTE, type Chosen } from './target.ts';

const KEEP = Symbol('keep');

const ODD_VALUES: readonly unknown[] = [
  ...[KEEP, undefined, null, true, 0, -1, 0.5, 7946, 65_536, 1e308],
  ...['', 'x', '7946', '__proto__', 'constructor', '\x1b[2J\u202e\n', '\ud800', 'x'.repeat(300)],
  ...[[], [null], [[]], [1], ['x'], [{}], {}, { toString: 1 }, JSON.parse('{"__proto__":{"name":"x"}}')],
];

/** Two values of the document, counted in the order of the text, and what replaces each. */
export const JSON_CHOICES = { place: ANY_BYTE, value: ODD_VALUES, place2: ANY_BYTE, value2: ODD_VALUES } as const;

/** A text that is not JSON stays as it is. */
export function withOddValues(text: string, { place, value, place2, value2 }: Chosen<typeof JSON_CHOICES>): string {
  return replaced(replaced(text, place, value), place2, value2);
}

function replaced(text: string, place: number, odd: unknown): string {
  if (odd === KEEP) return text;
  try {
    let values = 0;
    const document: unknown = JSON.parse(text, (_, value) => (++values > 0 ? value : undefined));
    let left = place % values;
    return JSON.stringify(document, (_, value) => (left-- === 0 ? odd : value)) ?? '';
  } catch {
    return text;
  }
}
