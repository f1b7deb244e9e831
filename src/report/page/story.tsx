/** What the demo has done so far. */
import type { VNode } from 'preact';
import type { Story } from '../admin/overview/model.ts';
import { Command } from './parts/command.tsx';

export function DemoStory({ story }: { readonly story: Story }): VNode {
  // Only the last step has a command. It is shown below the steps, where it fits on one line.
  const command = story.steps.at(-1)?.command;
  return (
    <section class="story" aria-label="Demo progress">
      <details class="wrap" open>
        <summary>{story.title}</summary>
        <ol class="numbered" aria-live="polite">
          {story.steps.map(({ text }) => (
            <li key={text}>{text}</li>
          ))}
          {!story.ended && !command && <li class="pending" aria-hidden="true" />}
        </ol>
        {command && <Command text={command} />}
      </details>
    </section>
  );
}
