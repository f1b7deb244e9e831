/** The root of the web UI. It renders the server's overview, and evaluates nothing itself. */

import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { Banner } from './banner.tsx';
import { ClusterSection } from './cluster.tsx';
import { DowntimeNotice } from './downtime.tsx';
import { Header } from './header.tsx';
import { useLive } from './live.ts';
import { Problems } from './parts/text.tsx';
import { ClockProvider } from './parts/time.tsx';
import { Pods } from './pods.tsx';
import { RingList } from './rings.tsx';
import { DemoStory } from './story.tsx';

export function WebUi(): VNode {
  const [isPaused, setPaused] = useState(false);
  const live = useLive(isPaused);
  const { overview, connection, skewMs } = live;
  const isLive = connection === 'live';
  // Memoised, so that the server's periodic `time` event does not redraw every member.
  const body = useMemo(
    () =>
      overview && (
        <div class={isLive ? undefined : 'stale'}>
          {overview.story && <DemoStory story={overview.story} />}
          {overview.away && <DowntimeNotice away={overview.away} />}
          {overview.gateway && <Problems problems={overview.gateway.problems} />}
          {overview.gateway?.cluster && (
            <ClusterSection
              cluster={overview.gateway.cluster}
              bannerText={isLive ? overview.verdict.text : ''}
              localRings={overview.rings.map(({ id }) => id)}
            />
          )}
          <RingList overview={overview} isLive={isLive} />
          {overview.gateway && <Pods gateway={overview.gateway} />}
        </div>
      ),
    [overview, isLive],
  );
  return (
    <ClockProvider skewMs={skewMs} isRunning={!isPaused}>
      <a class="skip" href="#main">
        Skip to main content
      </a>
      <Header live={live} isPaused={isPaused} onPause={setPaused} />
      <main id="main" tabIndex={-1}>
        <Banner live={live} />
        {body}
      </main>
      {overview && (
        <footer class="wrap">
          <span>Ringfence {overview.version}</span>
          <a href="api/v1/overview">This page as JSON</a>
          <a href="api/v1/status">Status</a>
          <a href="metrics">Metrics</a>
        </footer>
      )}
    </ClockProvider>
  );
}
