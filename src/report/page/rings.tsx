/** Shows one ring in full, below a table of all rings if there are several. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { Overview } from '../admin/overview/model.ts';
import { RingSection } from './ring/ring.tsx';
import { RingTable } from './ring-table.tsx';

export function RingList({
  overview,
  isLive,
}: {
  readonly overview: Overview;
  readonly isLive: boolean;
}): VNode | null {
  const { rings, worst, takesToken, story } = overview;
  const [chosen, setChosen] = useState(() => new URLSearchParams(location.search).get('ring'));
  const shown = rings.find(({ id }) => id === chosen) ?? rings.find(({ id }) => id === worst);
  if (shown === undefined) return null;
  const choose = (ring: string) => {
    setChosen(ring);
    history.replaceState(null, '', `?${new URLSearchParams({ ring })}`);
    document.getElementById('ring')?.scrollIntoView({ block: 'nearest' });
  };
  // By default, the page shows the least healthy ring. Once the user clicks or types in that ring's section, the page
  // stays on that ring.
  const keep = () => setChosen(shown.id);
  const isOverallVerdict = overview.verdict.head === shown.verdict.head;
  const isInBanner = isLive && isOverallVerdict;
  // The text that describes a ring's status (`verdict.text`) includes the summary of foreign traffic. Show that summary
  // only once. If the banner does not show it, it gets its own section.
  const trafficSummary = shown.knocks.text;
  const demoCommand = story?.ended === false ? story.steps.at(-1)?.command : undefined;
  const hasDemoCommand = demoCommand !== undefined;
  return (
    <>
      {rings.length > 1 && <RingTable rings={rings} shown={shown} hasDemoCommand={hasDemoCommand} onChoose={choose} />}
      {(rings.length > 1 || !isOverallVerdict) && (
        <div class="ring-head wrap" id="ring">
          <h2>{isInBanner ? shown.cluster : shown.verdict.head}</h2>
          {!isInBanner && <p class="soft">{shown.verdict.text.replace(trafficSummary, '')}</p>}
        </div>
      )}
      <div onFocusIn={keep} onPointerDown={keep}>
        <RingSection
          key={shown.id}
          ring={shown}
          takesToken={takesToken}
          isLive={isLive}
          isTrafficInBanner={isLive && overview.verdict.text.includes(trafficSummary)}
          demoCommand={demoCommand}
        />
      </div>
    </>
  );
}
