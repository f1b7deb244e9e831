/** The web UI's icons. Each kind of problem has its own shape, so that users need not rely on colour. */
import type { VNode } from 'preact';
import type { Advice, ForeignTraffic, Stage, Verdict } from '../../admin/overview/model.ts';

/** SVG paths for shapes with the centre `x`, `y` and the radius `r`. */
export const OUTLINES = {
  circle: (x: number, y: number, r: number) => `M${x} ${y - r}a${r} ${r} 0 1 1 0 ${2 * r}a${r} ${r} 0 1 1 0 ${-2 * r}`,
  diamond: (x: number, y: number, r: number) =>
    `M${x} ${y - 1.2 * r}L${x + 1.2 * r} ${y} ${x} ${y + 1.2 * r} ${x - 1.2 * r} ${y}Z`,
  square: (x: number, y: number, r: number) => `M${x - r} ${y - r}H${x + r}V${y + r}H${x - r}Z`,
  cross: (x: number, y: number, r: number) => {
    const arm = 0.55 * r;
    const corners = [
      [1, -1],
      [1, 1],
      [-1, 1],
      [-1, -1],
    ] as const;
    const arms = corners.map(
      ([dx, dy]) => `l${dx * arm} ${dy * arm} ${-dy * arm} ${dx * arm} ${-dx * arm} ${-dy * arm}`,
    );
    return `M${x} ${y - arm}${arms.join('')}Z`;
  },
  triangle: (x: number, y: number, r: number) => `M${x} ${y - r}L${x + r} ${y + r}H${x - r}Z`,
} as const;

const CIRCLE = OUTLINES.circle(12, 12, 8.5);

const SHAPES = {
  circle: CIRCLE,
  diamond: OUTLINES.diamond(12, 12, 7),
  square: OUTLINES.square(12, 12, 7.5),
  triangle: OUTLINES.triangle(12, 12, 8),
  cross: OUTLINES.cross(12, 12, 8),
  merged: OUTLINES.circle(8.4, 12, 6.6) + OUTLINES.circle(15.6, 12, 6.6),
  split: 'M9.5 3.5a8.5 8.5 0 0 0 0 17M14.5 3.5a8.5 8.5 0 0 1 0 17',
  question: `${CIRCLE}M9.5 10a2.5 2.5 0 1 1 3.5 2.2q-1 .5-1 1.6M12 15.2v2.2`,
  dash: 'M5 12h14',
  up: 'M12 20V5M5.5 11.5 12 5l6.5 6.5',
  blocked: 'M12 20.5V9M6.5 14 12 8.5l5.5 5.5M4.5 4h15',
  check: 'M4.5 12.5l5 5L19.5 7',
  chevron: 'M8 4l8 8-8 8',
} as const;

export interface IconProps {
  readonly shape: keyof typeof SHAPES;
  readonly tone?: 'own' | 'foreign' | 'soft' | undefined;
  readonly style?: 'filled' | 'thick' | undefined;
  /** Draws the outline in the line style of the given stage. The styles range from dotted to solid. */
  readonly line?: Stage;
}

export function Icon({ shape, tone, style, line }: IconProps): VNode {
  return (
    <svg class={['icon', tone, style].join(' ')} data-line={line} viewBox="0 0 24 24" aria-hidden="true">
      <path d={SHAPES[shape]} />
    </svg>
  );
}

/** These colours are visible on both light and dark tabs. */
const FAVICON_COLOURS = { own: '#2f86cc', foreign: '#d9480f', soft: '#8a98a3' } as const;

export function faviconOf({ shape, tone = 'soft' }: IconProps): string {
  const path = `<path d="${SHAPES[shape]}" fill="none" stroke="${FAVICON_COLOURS[tone]}" stroke-width="3"/>`;
  return `data:image/svg+xml,${encodeURIComponent(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24">${path}</svg>`)}`;
}

export const VERDICT_ICONS: Readonly<Record<Verdict['kind'], IconProps>> = {
  own: { shape: 'circle', tone: 'own' },
  no_merge_seen: { shape: 'circle', tone: 'own', line: 'accept' },
  unsure: { shape: 'question' },
  cut_off: { shape: 'split', tone: 'foreign' },
  split: { shape: 'split', tone: 'foreign' },
  merged: { shape: 'merged', tone: 'foreign' },
};

export const FOREIGN_TRAFFIC_ICONS: Readonly<Record<ForeignTraffic['kind'], IconProps>> = {
  none: { shape: 'dash' },
  rejected: { shape: 'diamond', tone: 'foreign' },
  let_in: { shape: 'diamond', tone: 'foreign', style: 'filled' },
};

export const ADVICE_ICONS: Readonly<Record<Advice['kind'], IconProps>> = {
  safe: { shape: 'up', tone: 'own' },
  unsafe: { shape: 'blocked' },
  unknown: { shape: 'question' },
  top: { shape: 'check' },
};
