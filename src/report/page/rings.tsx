/** A row for each ring where there are several, and one ring in full. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { Overview, RingOverview } from '../admin/overview/model.ts';
import { Icon, VERDICT_ICONS } from './parts/icon.tsx';
import { Ring } from './ring/ring.tsx';

export function Rings({ overview, isLive }: { readonly overview: Overview; readonly isLive: boolean }): VNode | null {
  const { rings, worst, takesToken } = overview;
  const [chosen, setChosen] = useState(() => new URLSearchParams(location.search).get('ring'));
  const shown = rings.find(({ id }) => id === chosen) ?? rings.find(({ id }) => id === worst);
  if (shown === undefined) return null;
  const choose = (ring: string) => {
    setChosen(ring);
    history.replaceState(null, '', `?${new URLSearchParams({ ring })}`);
    document.getElementById('ring')?.scrollIntoView({ block: 'nearest' });
  };
  // The page follows the worst ring until the user clicks or types in one.
  const keep = () => setChosen(shown.id);
  const isInBanner = isLive && overview.verdict.head === shown.verdict.head;
  return (
    <>
      {rings.length > 1 && (
        <>
          <nav class="rings wrap" aria-label="Rings">
            {rings.map((ring) => (
              <RingRow key={ring.id} ring={ring} isShown={ring === shown} onChoose={choose} />
            ))}
          </nav>
          <div class="ring-head wrap" id="ring">
            <h2>{isInBanner ? shown.cluster : shown.verdict.head}</h2>
            {!isInBanner && <p class="soft">{shown.verdict.text}</p>}
          </div>
        </>
      )}
      <div onFocusIn={keep} onPointerDown={keep}>
        <Ring key={shown.id} ring={shown} takesToken={takesToken} isLive={isLive} />
      </div>
    </>
  );
}

interface RingRowProps {
  readonly ring: RingOverview;
  readonly isShown: boolean;
  onChoose(id: string): void;
}

function RingRow({ ring, isShown, onChoose }: RingRowProps): VNode {
  const { id, cluster, verdict, knocks, ladder, merge, problems } = ring;
  return (
    <button type="button" aria-current={isShown} onClick={() => onChoose(id)}>
      <Icon {...VERDICT_ICONS[verdict.kind]} />
      <b>
        {cluster} {problems.length > 0 && <small class="foreign">needs attention</small>}
      </b>
      <span class={['cut_off', 'merged', 'split'].includes(verdict.kind) ? 'foreign' : undefined}>{verdict.short}</span>
      <span class={knocks.kind === 'none' ? 'answer quiet' : 'answer foreign'}>{knocks.short}</span>
      <span class={merge === null && ladder.advice.kind === 'top' ? 'answer quiet' : 'answer'}>
        {merge === null ? ladder.advice.short : merge.remedy.head}
      </span>
    </button>
  );
}
