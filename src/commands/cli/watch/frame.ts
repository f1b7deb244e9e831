/**
 * Lays out one screen of `ringfence watch`, and handles key presses. The health summary (`verdict`) stays at the top,
 * and the list of keys stays at the bottom. The content between them scrolls.
 */

import { linesOf } from '../../../base/terminal/layout.ts';
import { heightOf, type Size } from '../../../base/terminal/screen.ts';
import { clipped, joined, padded, type Text, timeOfDay, toned, widthOf } from '../../../base/terminal/text.ts';
import type { Overview, RingOverview } from '../../../report/admin/overview/model.ts';
import { headOf, sentenceOf } from '../client/overview.ts';
import { allView, membersView, rejectionsView } from './lists.ts';
import { ringView } from './ring.ts';

/** The latest state from the server. */
export interface Known {
  readonly overview: Overview;
  /** The server's clock. */
  readonly nowMs: number;
  /** Why the connection was lost. Undefined while connected. */
  readonly lost: string | undefined;
}

const VIEWS = ['ring', 'members', 'rejections', 'all'] as const;

/** The user's position: view, ring and scroll offset. */
export interface ViewPosition {
  readonly view: (typeof VIEWS)[number];
  /**
   * The ID of the selected ring. Undefined until the user chooses a view or a ring. While it is undefined, the screen
   * shows the least healthy ring.
   */
  readonly ring: string | undefined;
  /** The scroll offset: the index of the view's first visible line. */
  readonly top: number;
}

export const START: ViewPosition = { view: 'ring', ring: undefined, top: 0 };

/**
 * Height limits, in rows: the first for the health summary, the second for all parts of the screen that do not scroll.
 */
const VERDICT_ROWS_MAX = 3;
const FIXED_ROWS_MAX = VERDICT_ROWS_MAX + 6;

/** `key` is the key's name in node:readline. `frameOf` clamps `top` afterwards. */
export function afterKey(key: string, place: ViewPosition, overview: Overview, { rows }: Size): ViewPosition {
  const { rings } = overview;
  const ring = shownRing(overview, place)?.id;
  const view = VIEWS[key === 'tab' ? (VIEWS.indexOf(place.view) + 1) % VIEWS.length : Number(key) - 1];
  if (view !== undefined) return { view, ring, top: 0 };
  const turn = { left: -1, h: -1, right: 1, l: 1 }[key];
  if (turn !== undefined) {
    return { ...place, top: 0, ring: rings.at((rings.findIndex(({ id }) => id === ring) + turn) % rings.length)?.id };
  }
  const page = Math.max(1, rows - FIXED_ROWS_MAX);
  const all = Number.MAX_SAFE_INTEGER;
  const step = { up: -1, k: -1, down: 1, j: 1, pageup: -page, pagedown: page, space: page, home: -all, end: all }[key];
  return { ...place, top: Math.max(0, place.top + (step ?? 0)) };
}

function shownRing({ rings, worst }: Overview, { ring }: ViewPosition): RingOverview | undefined {
  return rings.find(({ id }) => id === ring) ?? rings.find(({ id }) => id === worst) ?? rings[0];
}

/** Returns the lines of one full screen. Also returns `place`, adjusted so that it does not scroll past the content. */
export function frameOf(
  known: Known,
  place: ViewPosition,
  { columns, rows }: Size,
): { lines: Text[]; place: ViewPosition } {
  const ring = shownRing(known.overview, place);
  const head = headLines(known, place.view === 'all' ? undefined : ring, columns).slice(0, rows - 1);
  const room = rows - head.length - 1;
  const body = bodyLines(known.overview, ring, place.view, columns);
  const top = Math.min(place.top, Math.max(0, body.length - Math.max(1, fill(body.toReversed(), room, columns).taken)));
  const { lines, taken } = fill(body.slice(top), room, columns);
  const range = taken < body.length ? `up/down ${top + 1}-${top + taken}/${body.length}  ` : '';
  const tabs = VIEWS.map((view, i) =>
    view === place.view ? toned('chosen', `[${i + 1} ${view}]`) : ` ${i + 1} ${view} `,
  );
  const foot = spread(joined(tabs, ' '), toned('dim', `${range}q quit`), columns);
  return { lines: [...head, ...lines, foot], place: { ...place, top } };
}

/** A cache, because laying out 1,000 members takes longer than the key repeat interval. */
const laidOut = new WeakMap<Overview, { readonly key: string; readonly lines: Text[] }>();

function bodyLines(
  overview: Overview,
  ring: RingOverview | undefined,
  view: ViewPosition['view'],
  columns: number,
): Text[] {
  const key = `${view} ${columns} ${ring?.id}`;
  const kept = laidOut.get(overview);
  const lines = kept?.key === key ? kept.lines : viewLines(overview, ring, view, columns);
  laidOut.set(overview, { key, lines });
  return lines;
}

function viewLines(
  overview: Overview,
  ring: RingOverview | undefined,
  view: ViewPosition['view'],
  columns: number,
): Text[] {
  if (ring === undefined || view === 'all') return linesOf(allView(overview, ring), columns);
  if (view === 'ring') return linesOf(ringView(ring, overview), columns);
  return linesOf(view === 'members' ? membersView(ring) : rejectionsView(ring), columns);
}

/** The first lines that fit into `room` rows, padded with empty lines. */
function fill(all: readonly Text[], room: number, columns: number): { lines: Text[]; taken: number } {
  const lines: Text[] = [];
  let left = room;
  for (const line of all) {
    const height = heightOf(line, columns);
    if (height > left) break;
    lines.push(line);
    left -= height;
  }
  return { lines: [...lines, ...Array<Text>(left).fill('')], taken: lines.length };
}

function headLines({ overview, nowMs, lost }: Known, ring: RingOverview | undefined, columns: number): Text[] {
  const { title, rings, verdict } = overview;
  const state =
    lost === undefined ? toned('dim', `live ${timeOfDay(nowMs)}`) : toned('bad', `as of ${timeOfDay(nowMs)}`);
  const which = `left/right: ring ${rings.findIndex(({ id }) => id === ring?.id) + 1} of ${rings.length}`;
  const said = linesOf([sentenceOf(ring?.verdict ?? verdict)], columns);
  return [
    spread(toned('dim', title), state, columns),
    ...(lost === undefined ? [] : [[toned('bad', 'CONNECTION LOST'), `, retrying: ${lost}`]]),
    ...(ring !== undefined && rings.length > 1
      ? [spread(verdict.head === ring.verdict.head ? '' : headOf(verdict), toned('dim', which), columns), '']
      : []),
    ...said.slice(0, VERDICT_ROWS_MAX - 1),
    ...(said.length < VERDICT_ROWS_MAX ? [] : [joined(said.slice(VERDICT_ROWS_MAX - 1), ' ')]),
    '',
  ].map((line) => clipped(line, columns));
}

/** Returns one line with `left` left-aligned and `right` right-aligned. */
function spread(left: Text, right: Text, columns: number): Text {
  const room = columns - widthOf(right) - 1;
  return clipped([padded(clipped(left, room), room), ' ', right], columns);
}
