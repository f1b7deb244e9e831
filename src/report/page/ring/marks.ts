/** The symbol for each kind of member. The drawing, its legend and the table of members all use the same symbols. */
import type { MemberRow } from '../../admin/overview/model.ts';
import type { IconProps, OUTLINES } from '../parts/icon.tsx';

export interface Mark extends IconProps {
  readonly shape: keyof typeof OUTLINES;
  /** The legend text, which follows a count. */
  readonly meaning: string;
}

export const MARKS = {
  foreign: { shape: 'diamond', tone: 'foreign', meaning: 'foreign, in the ring' },
  doubtful: { shape: 'triangle', tone: 'foreign', meaning: 'possibly foreign' },
  unreachable: { shape: 'cross', tone: 'foreign', meaning: 'unreachable' },
  inTheWay: { shape: 'square', meaning: 'blocking the next stage' },
  unknown: { shape: 'circle', tone: 'soft', meaning: 'not confirmed as yours' },
  own: { shape: 'circle', tone: 'own', meaning: 'confirmed as yours' },
} as const satisfies Readonly<Record<string, Mark>>;

export function markOf({ belongs, doubtful, unreachable, inTheWay }: MemberRow): Mark {
  if (belongs === 'foreign') return MARKS.foreign;
  if (doubtful) return MARKS.doubtful;
  if (unreachable) return MARKS.unreachable;
  return inTheWay === 'cut' ? MARKS.inTheWay : MARKS[belongs];
}

/** The name is not enough, because two clusters often have members with the same name. */
export function memberKey({ name, address, port }: MemberRow): string {
  return `${name} ${address} ${port}`;
}
