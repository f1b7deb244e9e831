/** The full view of one ring. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { RingOverview } from '../../admin/overview/model.ts';
import { nextActionOf } from '../next-action.ts';
import { FOREIGN_TRAFFIC_ICONS, Icon, VERDICT_ICONS } from '../parts/icon.tsx';
import { Problems, Sentences } from '../parts/text.tsx';
import { Ago } from '../parts/time.tsx';
import { textBesideSignals } from '../signal-text.ts';
import { Advance } from './advance.tsx';
import { Figure } from './figure.tsx';
import { ForeignTrafficSection } from './foreign-traffic.tsx';
import { Stages, stageHeadingOf } from './ladder.tsx';
import { MergeArrivals, Remedy } from './merge.tsx';
import { SignalList } from './signals.tsx';
import { RingTables } from './tables.tsx';

interface RingProps {
  readonly ring: RingOverview;
  readonly takesToken: boolean;
  readonly isLive: boolean;
  readonly isTrafficInBanner: boolean;
  /** The command that the demo is asking the user to run. While it is set, the web UI offers no other command. */
  readonly demoCommand: string | undefined;
}

export function RingSection({ ring, takesToken, isLive, isTrafficInBanner, demoCommand }: RingProps): VNode {
  const { merge, ladder } = ring;
  const remedy = merge?.remedy ?? ladder.repair;
  const competesWithDemo = demoCommand !== undefined && !remedy?.steps.some(({ code }) => code === demoCommand);
  const offered = competesWithDemo ? undefined : nextActionOf(ring).kind;
  const [query, setQuery] = useState('');
  const find = (name: string) => {
    setQuery(name);
    document.getElementById('members')?.scrollIntoView();
  };
  return (
    <>
      {ring.signals && <SignalList signals={ring.signals} shown={textBesideSignals(ring)} />}
      <Shortcuts ring={ring} />
      <Problems problems={ring.problems} />
      <div class="ring wrap">
        <div class="beside">
          <Figure ring={ring} onPick={find} />
          {merge && <MergeArrivals merge={merge} />}
          {ring.notes.length > 0 && <Notes ring={ring} />}
        </div>
        <div>
          {remedy && <Remedy remedy={remedy} isNextAction={offered === 'merge'} />}
          <div class="answers">
            <ForeignTrafficSection ring={ring} showsSummary={!isTrafficInBanner} />
            <Stages ring={ring}>
              <Advance ring={ring} isNextAction={offered === 'advance'} takesToken={takesToken} isLive={isLive} />
            </Stages>
          </div>
        </div>
      </div>
      <div class="wrap">
        <RingTables ring={ring} search={[query, setQuery]} />
        <Facts ring={ring} />
      </div>
    </>
  );
}

/** Lets the user of a phone see the headlines of all sections without scrolling. */
function Shortcuts({ ring }: { readonly ring: RingOverview }): VNode {
  const { merge, ladder, knocks } = ring;
  const remedy = merge?.remedy ?? ladder.repair;
  const links = [
    ...(remedy === undefined ? [] : [{ to: '#remedy', icon: VERDICT_ICONS.own, head: remedy.head }]),
    { to: '#knocks', icon: FOREIGN_TRAFFIC_ICONS[knocks.kind], head: knocks.head },
    { to: '#stages', ...stageHeadingOf(ring) },
  ];
  return (
    <nav class="shortcuts wrap" aria-label="Summary">
      {links.map(({ to, icon, head }) => (
        <a key={to} href={to}>
          <Icon {...icon} />
          {head}
          <Icon shape="chevron" tone="soft" />
        </a>
      ))}
    </nav>
  );
}

function Facts({ ring: { facts, since } }: { readonly ring: RingOverview }): VNode {
  return (
    <section class="facts" aria-label="Fence details">
      <h2>Fence details</h2>
      <dl>
        {[...facts, { name: 'Counters started', value: <Ago time={since} /> }].map(({ name, value }) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
    </section>
  );
}

function Notes({ ring: { findings = [] } }: { readonly ring: RingOverview }): VNode {
  const [warnings = [], standing = []] = ['warning', 'note'].map((wanted) =>
    findings.flatMap(({ level, isListed, text }) => (isListed && level === wanted ? text : [])),
  );
  return (
    <section class="notes">
      <h2>Notes</h2>
      {warnings.length > 0 && <Sentences sentences={warnings} />}
      {standing.length > 0 && (
        <details>
          <summary class="soft">Notes that need no action</summary>
          <Sentences sentences={standing} />
        </details>
      )}
    </section>
  );
}
