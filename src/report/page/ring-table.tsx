/** A row for each ring of this process. Choosing a row shows that ring in full. */
import type { VNode } from 'preact';
import type { RingOverview } from '../admin/overview/model.ts';
import { nextActionOf } from './next-action.ts';
import { Icon, VERDICT_ICONS } from './parts/icon.tsx';
import { briefText, needsAttention } from './signal-text.ts';

interface Column {
  readonly title: string;
  text(ring: RingOverview): string;
  /** `quiet` marks cells with nothing to report, which are hidden on a phone. */
  tone?(ring: RingOverview): 'foreign' | 'quiet' | undefined;
}

const COLUMNS: readonly Column[] = [
  {
    title: 'Status',
    text: ({ verdict }) => verdict.short,
    tone: ({ verdict }) => (verdict.health === 'unhealthy' || verdict.lastMerge !== undefined ? 'foreign' : undefined),
  },
  {
    title: 'Signals',
    text: ({ signals }) => briefText(signals),
    tone: ({ signals }) => (signals?.some(needsAttention) ? undefined : 'quiet'),
  },
  {
    title: 'Foreign traffic',
    text: ({ knocks }) => knocks.short,
    tone: ({ knocks }) => (knocks.kind === 'none' ? 'quiet' : 'foreign'),
  },
  { title: 'Stage', text: ({ ladder }) => ladder.stage },
];

const NEXT_ACTION: Column = {
  title: 'Next action',
  text: (ring) => nextActionOf(ring).text,
  tone: (ring) => (nextActionOf(ring).kind === 'none' ? 'quiet' : undefined),
};

interface RingTableProps {
  readonly rings: readonly RingOverview[];
  readonly shown: RingOverview | undefined;
  /** While the demo shows a command to run, the table suggests no next actions. */
  readonly hasDemoCommand: boolean;
  onChoose(id: string): void;
}

export function RingTable({ rings, shown, hasDemoCommand, onChoose }: RingTableProps): VNode {
  const columns = hasDemoCommand ? COLUMNS : [...COLUMNS, NEXT_ACTION];
  return (
    <nav class="rings table wrap" aria-label="Rings">
      <table>
        <thead>
          <tr>
            <th scope="col">Ring</th>
            {columns.map(({ title }) => (
              <th key={title} scope="col">
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rings.map((ring) => (
            // A click on the button, by mouse or keyboard, bubbles up to the row.
            <tr key={ring.id} onClick={() => onChoose(ring.id)}>
              <td>
                <button type="button" aria-current={ring === shown}>
                  <Icon {...VERDICT_ICONS[ring.verdict.kind]} />
                  <b>
                    {ring.cluster} {ring.problems.length > 0 && <small class="foreign">needs attention</small>}
                  </b>
                </button>
              </td>
              {columns.map(({ title, text, tone }) => (
                <td key={title} data-title={title} class={tone?.(ring)}>
                  {text(ring)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </nav>
  );
}
