/** Shows a merge: how to fix it, and how the foreign members joined. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { Arrival, Merge } from '../../admin/overview/model.ts';
import { Command } from '../parts/command.tsx';
import { VERDICT_ICONS } from '../parts/icon.tsx';
import { FirstRows, Name, Section, Who } from '../parts/text.tsx';
import { Ago } from '../parts/time.tsx';
import { MARKS } from './marks.ts';

const ROWS_SHOWN = 4;

interface RemedyProps {
  readonly merge: Merge;
  /**
   * Whether fixing the merge is the next thing that the user should do. If not, no command is shown until the user
   * requests one.
   */
  readonly isNextAction: boolean;
}

/** Lists every step, but shows one command at a time. */
export function Remedy({ merge: { remedy }, isNextAction }: RemedyProps): VNode {
  const [chosenCode, setChosenCode] = useState<string>();
  const codes = remedy.steps.flatMap(({ code }) => code ?? []);
  const defaultCode = isNextAction ? codes[0] : undefined;
  const shownCode = codes.find((code) => code === chosenCode) ?? defaultCode;
  return (
    <Section id="remedy" icon={VERDICT_ICONS.own} answer={{ head: remedy.head }}>
      <ol class="steps">
        {remedy.steps.map(({ text, code }) => (
          <li key={text} aria-current={code === shownCode ? 'step' : undefined}>
            {text}{' '}
            {code !== null && (
              <button type="button" class="show" aria-expanded={code === shownCode} onClick={() => setChosenCode(code)}>
                Show how
              </button>
            )}
            {code === shownCode && <Command text={code} />}
          </li>
        ))}
      </ol>
      <p class="aside soft">{remedy.text}</p>
    </Section>
  );
}

interface ArrivalsProps {
  readonly merge: Merge;
  /** Whether the ring's overall status already reports the merge, including how many members came from which ring. */
  readonly isVerdict: boolean;
}

export function Arrivals({ merge, isVerdict }: ArrivalsProps): VNode {
  const mark = merge.certain ? MARKS.foreign : MARKS.doubtful;
  const head = isVerdict && merge.arrivals.total > 0 ? 'How the foreign members joined' : merge.head;
  return (
    <Section id="arrivals" icon={{ ...mark, style: 'filled' }} answer={{ head }}>
      <FirstRows list={merge.arrivals} max={ROWS_SHOWN}>
        {(arrival) => <ArrivalRow key={`${arrival.cluster} ${arrival.text}`} arrival={arrival} />}
      </FirstRows>
      <FirstRows list={merge.warnings} max={ROWS_SHOWN}>
        {(warning) => <li key={warning}>{warning}</li>}
      </FirstRows>
    </Section>
  );
}

function ArrivalRow({ arrival: { cluster, members, at, text } }: { readonly arrival: Arrival }): VNode {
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
      <p>
        From <Name text={cluster} />. {text}
      </p>
    </li>
  );
}
