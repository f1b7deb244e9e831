/** The four stages, the members that block the next one, and the command that enters it. */
import type { ComponentChildren, VNode } from 'preact';
import type { Ladder, NextStep } from '../../admin/overview/model.ts';
import { count } from '../format.ts';
import { Command } from '../parts/command.tsx';
import { ADVICE_ICONS, Icon } from '../parts/icon.tsx';
import { FirstRows, Section, Sentences, Who } from '../parts/text.tsx';
import { Ago } from '../parts/time.tsx';

const OBSTACLES_SHOWN = 4;

export function Stages({ ladder, children }: { readonly ladder: Ladder; readonly children: ComponentChildren }): VNode {
  const { advice, rungs, next, since } = ladder;
  return (
    <Section id="stages" icon={ADVICE_ICONS[advice.kind]} answer={advice}>
      <ol class="ladder">
        {rungs.map(({ stage, does, fences }) => (
          <li key={stage} aria-current={stage === ladder.stage ? 'step' : undefined}>
            <Icon shape="circle" line={stage} />
            <div>
              <b>{stage}</b>
              {stage === ladder.stage && (
                <>
                  , entered <Ago time={since} />
                </>
              )}
              {fences > 0 && `, ${count(fences, 'fence')}`}
              <p>{does}</p>
              {next?.to === stage && <Step next={next} />}
            </div>
          </li>
        ))}
      </ol>
      {children}
    </Section>
  );
}

function Step({ next: { against, notes, lead, command } }: { readonly next: NextStep }): VNode {
  return (
    <>
      <FirstRows list={against} max={OBSTACLES_SHOWN}>
        {(obstacle) => (
          <li key={`${obstacle.name} ${obstacle.address}`}>
            <Who {...obstacle} />
            {obstacle.cuts && <small class="foreign">would be cut off</small>}
            <p>{obstacle.text}</p>
          </li>
        )}
      </FirstRows>
      {notes.length > 0 && <Sentences sentences={notes} />}
      <p class="aside">{lead}</p>
      <Command text={command} />
    </>
  );
}
