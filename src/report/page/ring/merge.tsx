/** A merge: what to do about it, and who came in how. */
import type { VNode } from 'preact';
import type { Arrival, Merge } from '../../admin/overview/model.ts';
import { Command } from '../parts/command.tsx';
import { VERDICT_ICONS } from '../parts/icon.tsx';
import { FirstRows, Section, Who } from '../parts/text.tsx';
import { Ago } from '../parts/time.tsx';
import { MARKS } from './marks.ts';

const ROWS_SHOWN = 4;

export function Remedy({ merge: { remedy } }: { readonly merge: Merge }): VNode {
  return (
    <Section id="remedy" icon={VERDICT_ICONS.own} answer={remedy}>
      <ol class="numbered">
        {remedy.steps.map(({ text, code }) => (
          <li key={text}>
            {text}
            {code !== null && <Command text={code} />}
          </li>
        ))}
      </ol>
    </Section>
  );
}

export function Arrivals({ merge }: { readonly merge: Merge }): VNode {
  const mark = merge.certain ? MARKS.foreign : MARKS.doubtful;
  return (
    <Section id="arrivals" icon={{ ...mark, style: 'filled' }} answer={merge}>
      <FirstRows list={merge.arrivals} max={ROWS_SHOWN}>
        {(arrival) => <ArrivalRow key={`${arrival.cluster} ${arrival.text}`} arrival={arrival} />}
      </FirstRows>
      <FirstRows list={merge.warnings} max={ROWS_SHOWN}>
        {(warning) => <li key={warning}>{warning}</li>}
      </FirstRows>
    </Section>
  );
}

function ArrivalRow({ arrival: { members, at, text } }: { readonly arrival: Arrival }): VNode {
  return (
    <li>
      <FirstRows list={members} max={ROWS_SHOWN} class="names">
        {(member) => (
          <li key={`${member.name} ${member.address}`}>
            <Who {...member} />
          </li>
        )}
      </FirstRows>
      <Ago time={at} />
      <p>{text}</p>
    </li>
  );
}
