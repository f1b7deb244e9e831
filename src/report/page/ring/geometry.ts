/** Where things go in the drawing of a ring. The centre is at 0, 0; angles run clockwise from the top. */

export const TURN = 2 * Math.PI;
/** The distance from the centre of the drawing to its edge. */
export const HALF = 190;
export const FENCE_RADIUS = 158;
/** Members are drawn between these radii, which leaves the centre free for the member count. */
const SEATS = { outer: 144, inner: 62 } as const;
const ONE_ROW_MAX = 48;
/** The distance between the centres of neighbouring dots, in dot radii. */
const PITCH = 2.9;

export interface Point {
  readonly x: number;
  readonly y: number;
}

export interface Seating {
  readonly dotRadius: number;
  /**
   * The positions of the members' dots, sorted clockwise regardless of their distance from the centre. Members that are
   * adjacent in the list therefore appear together, like a slice of a pie chart.
   */
  readonly seats: readonly Point[];
}

export function pointAt(radius: number, angle: number): Point {
  const round = (value: number) => Math.round(10 * value) / 10;
  return { x: round(radius * Math.sin(angle)), y: round(-radius * Math.cos(angle)) };
}

/**
 * Computes a position for each member's dot. The dots lie on concentric circles, starting just inside the outer circle
 * that represents the fence. The dots are as large as will fit.
 */
export function seatingOf(members: number): Seating {
  let dotRadius = members <= 12 ? 9 : members <= ONE_ROW_MAX ? 6 : 4.5;
  while (roomOf(rowsOf(members, dotRadius)) < members) dotRadius *= 0.95;
  const rows = rowsOf(members, dotRadius);
  const upTo = (row: number) => Math.round((members * roomOf(rows.slice(0, row))) / roomOf(rows));
  const seats = rows.flatMap(({ radius }, row) => {
    const length = upTo(row + 1) - upTo(row);
    return Array.from({ length }, (_, i) => ({ radius, angle: (TURN * i) / length }));
  });
  return {
    dotRadius,
    seats: seats.sort((a, b) => a.angle - b.angle).map(({ radius, angle }) => pointAt(radius, angle)),
  };
}

interface Row {
  readonly radius: number;
  readonly room: number;
}

function rowsOf(members: number, dotRadius: number): Row[] {
  const rows: Row[] = [];
  const pitch = PITCH * dotRadius;
  for (let radius = SEATS.outer - dotRadius; radius >= SEATS.inner && roomOf(rows) < members; radius -= pitch) {
    rows.push({ radius, room: Math.floor((TURN * radius) / pitch) });
  }
  return rows;
}

function roomOf(rows: readonly Row[]): number {
  return rows.reduce((sum, { room }) => sum + room, 0);
}

/**
 * Returns the SVG path of the circle that represents the fence. The circle has a gap next to the foreign members, which
 * take the last positions.
 */
export function fencePath(members: number, foreignCount: number): string {
  const seat = TURN / Math.max(1, members);
  const span = TURN - foreignCount * seat;
  // Draw four arcs. A single arc cannot end where it starts, and with two arcs, rounding would shift their centres.
  const points = [0, 0.25, 0.5, 0.75, 1].map((share) => pointAt(FENCE_RADIUS, share * span - seat / 2));
  return `M${points.map(({ x, y }) => `${x} ${y}`).join(`A${FENCE_RADIUS} ${FENCE_RADIUS} 0 0 1 `)}`;
}

export const LINE_HEIGHT = 14;
const CAPTION_GAP = 17;
/** The width of a character in the monospace font. The other font is narrower on average. */
const CHAR_WIDTH = 7.3;
/** How far a line of text reaches above its baseline. */
const ASCENT = 11;
/** The numbers of more members would touch each other. */
export const NUMBERED_MAX = 40;

/**
 * Returns the position of the first line of a caption with `lines` lines. The caption is placed next to its dot, on the
 * side that faces the centre. It stays inside the circle that represents the fence.
 */
export function captionAt({ x, y }: Point, lines: number): Point & { readonly anchor: 'start' | 'middle' | 'end' } {
  const height = (lines - 1) * LINE_HEIGHT;
  if (Math.abs(x) > 1.5 * Math.abs(y)) {
    return { x: x - Math.sign(x) * CAPTION_GAP, y: y + 4 - height / 2, anchor: x > 0 ? 'end' : 'start' };
  }
  const inside = Math.sign(x) * Math.min(Math.abs(x), FENCE_RADIUS / 2);
  return { x: inside, y: y < 0 ? y + CAPTION_GAP + 9 : y - CAPTION_GAP - height, anchor: 'middle' };
}

/** Returns the position of a member's number, which is centred between its dot and the centre. */
export function numberAt({ x, y }: Point, dotRadius: number): Point {
  const scale = 1 - (dotRadius + 11) / Math.hypot(x, y);
  return { x: x * scale, y: y * scale + 4 };
}

interface Box {
  readonly left: number;
  readonly right: number;
  readonly top: number;
  readonly bottom: number;
}

/** Whether each caption stays inside the fence, and clear of the dots and the other captions. */
export function captionsFit({ seats, dotRadius }: Seating, captions: readonly (readonly string[])[]): boolean {
  const texts = seats.map((seat, i) => captionBox(seat, captions[i] ?? []));
  const dots = seats.map(({ x, y }) => ({
    left: x - dotRadius,
    right: x + dotRadius,
    top: y - dotRadius,
    bottom: y + dotRadius,
  }));
  const boxes = [...texts, ...dots];
  return texts.every((text) => isInsideFence(text) && !boxes.some((other) => other !== text && overlap(text, other)));
}

function captionBox(seat: Point, lines: readonly string[]): Box {
  const { x, y, anchor } = captionAt(seat, lines.length);
  const width = CHAR_WIDTH * Math.max(...lines.map((line) => line.length));
  const left = x - width * { start: 0, middle: 0.5, end: 1 }[anchor];
  return { left, right: left + width, top: y - ASCENT, bottom: y - ASCENT + lines.length * LINE_HEIGHT };
}

function isInsideFence({ left, right, top, bottom }: Box): boolean {
  return Math.hypot(Math.max(-left, right), Math.max(-top, bottom)) < FENCE_RADIUS;
}

function overlap(a: Box, b: Box): boolean {
  const isBeside = a.right + CHAR_WIDTH <= b.left || b.right + CHAR_WIDTH <= a.left;
  return !isBeside && a.top < b.bottom && b.top < a.bottom;
}
