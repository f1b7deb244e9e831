/** Shows the drawing of a ring, its legend, and the details of the member under the mouse pointer. */
import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import type { MemberRow, RingOverview } from '../../admin/overview/model.ts';
import { figure, some } from '../../findings/words.ts';
import { labelWords, NATURAL_ORDER } from '../format.ts';
import { FOREIGN_TRAFFIC_ICONS, Icon } from '../parts/icon.tsx';
import { Name, Who } from '../parts/text.tsx';
import { captionsOf } from './captions.ts';
import { CORNERS, Drawing } from './drawing.tsx';
import { MARKS, markOf, memberKey } from './marks.ts';

export function Figure({ ring, onPick }: { readonly ring: RingOverview; onPick(name: string): void }): VNode {
  const [pointedKey, setPointedKey] = useState<string | null>(null);
  const members = useMemo(() => inSeatOrder(ring.members.rows), [ring]);
  const captions = useMemo(() => captionsOf(members), [members]);
  const drawing = useMemo(
    () => <Drawing ring={ring} members={members} captions={captions} />,
    [ring, members, captions],
  );
  const pointed = members.find((member) => memberKey(member) === pointedKey);
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: a click only fills the search field, which the keyboard reaches
    <figure
      onPointerOver={({ target }) => setPointedKey((target as Element).getAttribute('data-member'))}
      onPointerLeave={({ pointerType }) => pointerType === 'mouse' && setPointedKey(null)}
      onClick={() => pointed && onPick(pointed.name)}
    >
      {drawing}
      <figcaption>
        <Legend ring={ring} members={members} />
        {captions.numbered.length > 0 && (
          <ol class="member-names">
            {members.map((member, i) => (
              <li key={memberKey(member)} class={markOf(member).tone}>
                <Name text={captions.numbered[i] ?? ''} />
              </li>
            ))}
          </ol>
        )}
        {pointed && (
          <p class="pointed">
            <Who {...pointed} />
            {[pointed.zone, pointed.state, labelWords(pointed.labelState)].filter(Boolean).join(', ')}.{' '}
            {pointed.evidence}
          </p>
        )}
      </figcaption>
    </figure>
  );
}

/**
 * Sorts the alive members by properties that rarely change, so that dots stay in place: the local member on top, zones
 * together, and foreign members last.
 */
function inSeatOrder(rows: readonly MemberRow[]): MemberRow[] {
  const sideOf = ({ belongs, doubtful, local }: MemberRow) =>
    belongs === 'foreign' ? 3 : doubtful ? 2 : local ? 0 : 1;
  return rows
    .filter(({ state }) => state === 'alive' || state === 'suspect')
    .map((member) => ({ member, place: `${sideOf(member)} ${member.cluster} ${member.zone} ${memberKey(member)}` }))
    .sort((a, b) => NATURAL_ORDER.compare(a.place, b.place))
    .map(({ member }) => member);
}

function Legend({ ring, members }: { readonly ring: RingOverview; readonly members: readonly MemberRow[] }): VNode {
  const total = (fits: (member: MemberRow) => boolean) => members.filter(fits).length;
  const clusters = ring.outsideClusters.total;
  const entries = [
    ...Object.values(MARKS).map((mark) => ({
      ...mark,
      style: 'filled' as const,
      total: total((member) => markOf(member) === mark),
    })),
    { ...MARKS.own, style: 'thick' as const, meaning: 'fenced here', total: total(({ local }) => local) },
    { ...MARKS.unknown, meaning: 'suspect (hollow)', total: total(({ state }) => state === 'suspect') },
    {
      ...FOREIGN_TRAFFIC_ICONS.rejected,
      meaning:
        clusters > CORNERS ? `outside the ring, from ${some(clusters, 'cluster')}` : 'outside the ring (last hour)',
      total: ring.outsiders.total,
    },
    { ...FOREIGN_TRAFFIC_ICONS.none, meaning: 'more, not drawn', total: ring.living.total - members.length },
  ];
  return (
    <ul>
      {entries
        .filter((entry) => entry.total > 0)
        .map((entry) => (
          <li key={entry.meaning}>
            <Icon {...entry} />
            {figure(entry.total)} {entry.meaning}
          </li>
        ))}
    </ul>
  );
}
