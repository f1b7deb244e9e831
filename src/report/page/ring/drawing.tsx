/** Draws the ring: the members inside the fence, and the sources of foreign traffic in the corners. */
import type { VNode } from 'preact';
import { useMemo } from 'preact/hooks';
import type { MemberRow, OutsideCluster, RingOverview } from '../../admin/overview/model.ts';
import { groupedCount, groupedNumber, keepEnd, keepStart, labelWords } from '../format.ts';
import { OUTLINES } from '../parts/icon.tsx';
import {
  CAPTION_CHARS_MAX,
  captionAt,
  FENCE_RADIUS,
  fencePath,
  HALF,
  LINE_HEIGHT,
  type Point,
  pointAt,
  seatingOf,
  TURN,
} from './geometry.ts';
import { markOf, memberKey } from './marks.ts';

/** Names are drawn for up to this many members. More would not fit. */
const CAPTIONS_MAX = 8;
export const CORNERS = 4;
const CORNER = { diamondsMax: 6, diamondRadius: 6, step: 0.13, labelCharsMax: 24 } as const;

interface DrawingProps {
  readonly ring: RingOverview;
  /** The alive members, with foreign members last. */
  readonly members: readonly MemberRow[];
}

export function Drawing({ ring: { living, ladder, outsideClusters }, members }: DrawingProps): VNode {
  const { seats, dotRadius } = useMemo(() => seatingOf(members.length), [members.length]);
  const seated = seats.flatMap((seat, i) => (members[i] === undefined ? [] : { seat, member: members[i] }));
  const foreignCount = members.filter(({ belongs }) => belongs === 'foreign').length;
  const hasCaptions = members.length > 0 && members.length <= CAPTIONS_MAX;
  return (
    <svg
      class="drawing"
      viewBox={`${-HALF} ${-HALF} ${2 * HALF} ${2 * HALF}`}
      role="img"
      aria-label={`A ring of ${groupedCount(living.total, 'member')}. The Members table lists them.`}
    >
      <path class="fence own" data-line={ladder.stage} d={fencePath(members.length, foreignCount)} />
      <g stroke-width={dotRadius / 4}>{seated.map(({ member, seat }) => dotOf(member, seat, dotRadius))}</g>
      {seated.map(({ member, seat }) => member.local && holeOf(member, seat, dotRadius))}
      {hasCaptions ? (
        seated.map(({ member, seat }) => <Caption key={memberKey(member)} member={member} seat={seat} />)
      ) : (
        <text class="total" y={8} text-anchor="middle">
          {living.total === 0 ? '?' : groupedNumber(living.total)}
          <tspan x={0} dy={22}>
            members
          </tspan>
        </text>
      )}
      {outsideClusters.rows.slice(0, CORNERS).map((cluster, corner) => (
        <Corner key={cluster.cluster ?? ''} outside={cluster} corner={corner} />
      ))}
    </svg>
  );
}

function dotOf(member: MemberRow, { x, y }: Point, radius: number): VNode {
  const { shape, tone = '' } = markOf(member);
  const key = memberKey(member);
  return <path key={key} data-member={key} class={`${tone} ${member.state}`} d={OUTLINES[shape](x, y, radius)} />;
}

function holeOf(member: MemberRow, { x, y }: Point, radius: number): VNode {
  return <circle key={memberKey(member)} cx={x} cy={y} r={0.4 * radius} />;
}

function Caption({ member, seat }: { readonly member: MemberRow; readonly seat: Point }): VNode {
  const { name, zone, state, labelState } = member;
  const details = [zone ?? '', state === 'alive' ? labelWords(labelState) : state].filter(Boolean);
  const { x, y, anchor } = captionAt(seat, 1 + details.length);
  return (
    <text x={x} y={y} text-anchor={anchor}>
      {keepEnd(name, CAPTION_CHARS_MAX)}
      {details.map((detail) => (
        <tspan key={detail} x={x} dy={LINE_HEIGHT}>
          {keepEnd(detail, CAPTION_CHARS_MAX)}
        </tspan>
      ))}
    </text>
  );
}

function Corner({ outside, corner }: { readonly outside: OutsideCluster; readonly corner: number }): VNode {
  const { cluster, members, rejected, letIn } = outside;
  const angle = (TURN * (corner + 0.5)) / CORNERS;
  const length = Math.min(members, CORNER.diamondsMax);
  const spots = Array.from({ length }, (_, i) =>
    pointAt(FENCE_RADIUS + 18, angle + (i - (length - 1) / 2) * CORNER.step),
  );
  const x = Math.sign(Math.sin(angle)) * HALF;
  return (
    <g class="outside foreign">
      <path d={spots.map((spot) => OUTLINES.diamond(spot.x, spot.y, CORNER.diamondRadius)).join('')} />
      <text x={x} y={Math.cos(angle) > 0 ? 6 - HALF : HALF - 10} text-anchor={x > 0 ? 'end' : 'start'}>
        {keepStart(cluster ?? 'no label', CORNER.labelCharsMax)}
        <tspan x={x} dy={LINE_HEIGHT}>
          {letIn > 0 ? `allowed ${groupedNumber(letIn)}×` : `rejected ${groupedNumber(rejected)}×`}
        </tspan>
      </text>
    </g>
  );
}
