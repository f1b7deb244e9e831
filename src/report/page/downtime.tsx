/** Reports that fences were down recently, and how the kernel's nftables rules handled gossip in the meantime. */
import type { VNode } from 'preact';
import type { DowntimeOverview } from '../admin/overview/model.ts';
import { Ago } from './parts/time.tsx';

export function DowntimeNotice({ away: { isLong, head, text, until } }: { readonly away: DowntimeOverview }): VNode {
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
