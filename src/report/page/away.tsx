/** Reports that fences were down recently, and what the kernel fallback did in the meantime. */
import type { VNode } from 'preact';
import type { AwayOverview } from '../admin/overview/model.ts';
import { Ago } from './parts/time.tsx';

export function WasAway({ away: { isLong, head, text, until } }: { readonly away: AwayOverview }): VNode {
  return (
    <section class="wrap" id="away" aria-labelledby="away-head">
      <div class={isLong ? 'problems' : 'problems brief'}>
        <h2 id="away-head">{head}</h2>
        <p>
          This ended <Ago time={until} />. {text}
        </p>
      </div>
    </section>
  );
}
