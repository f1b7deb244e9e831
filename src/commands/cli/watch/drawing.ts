/** Draws a ring as a circle of its alive members. It uses only ASCII, which works in every terminal and locale. */

import { count, type Text, toned } from '../../../base/terminal/text.ts';
import type { RingOverview } from '../../../report/admin/overview/model.ts';

export const MEMBER_SYMBOLS = {
  foreign: toned('bad', 'X'),
  unknown: toned('warn', '?'),
  own: toned('good', 'o'),
} as const;

/** Each letter is a position for a member, clockwise from the top. */
const CIRCLE = [
  '      s t a b c      ',
  '   r             d   ',
  ' q                 e ',
  'p                   f',
  ' o                 g ',
  '   n             h   ',
  '      m l k j i      ',
];
const SEATS = 20;
const MIDDLE_ROW = 3;
export const DRAWING_WIDTH = 21;

export function drawRing({ living }: RingOverview): Text[] {
  const marks = marksOf(living);
  const seats = new Map(marks.map((mark, i) => [Math.round((i * SEATS) / marks.length), mark]));
  const cellOf = (char: string): Text =>
    char === ' ' ? char : (seats.get(char.charCodeAt(0) - 'a'.charCodeAt(0)) ?? toned('dim', '.'));
  const rows = CIRCLE.map((row) => [...row].map(cellOf));
  const label = count(living.total, 'member');
  rows[MIDDLE_ROW]?.splice(Math.floor((DRAWING_WIDTH - label.length) / 2), label.length, label);
  return rows;
}

/**
 * Returns one mark per member. If there are more members than positions in the circle, each kind of member (own,
 * foreign, unknown) gets a proportional share of the positions. A kind with any members gets at least one position, so
 * that a single foreign member is visible.
 */
function marksOf(living: RingOverview['living']): Text[] {
  const kinds = (['foreign', 'unknown', 'own'] as const).toSorted((a, b) => living[a] - living[b]);
  const membersPerSeat = Math.max(1, living.total / SEATS);
  return kinds
    .flatMap((kind) =>
      Array.from({ length: Math.ceil(living[kind] / membersPerSeat) }, (): Text => MEMBER_SYMBOLS[kind]),
    )
    .slice(0, SEATS);
}
