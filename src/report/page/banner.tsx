/**
 * Shows the verdict in a banner and in the browser tab's title, and announces it to screen readers. If the connection
 * to the server is lost, shows that instead of the verdict.
 */
import type { VNode } from 'preact';
import { useEffect } from 'preact/hooks';
import type { Verdict } from '../admin/overview/model.ts';
import { utcTimeOfDay } from './format.ts';
import type { Live } from './live.ts';
import { faviconOf, Icon, VERDICT_ICONS } from './parts/icon.tsx';

export function Banner({ live }: { readonly live: Live }): VNode {
  const { kind, head, text } = headlineOf(live);
  // A background tab gets no updates, so its title must not keep saying that all is well.
  const isCurrent = live.connection !== 'connecting';
  const title = `${isCurrent ? head : (live.overview?.title ?? head)} · Ringfence`;
  const favicon = faviconOf(isCurrent ? VERDICT_ICONS[kind] : { shape: 'circle' });
  useEffect(() => {
    document.title = title;
    document.querySelector('link[rel=icon]')?.setAttribute('href', favicon);
  }, [title, favicon]);
  return (
    <div class="banner" data-kind={kind}>
      <div class="wrap">
        <Icon {...VERDICT_ICONS[kind]} />
        {/* Screen readers announce only the heading, because the text has counts that change all the time. */}
        <h1 aria-live="polite">{head}</h1>
        <p>{text}</p>
      </div>
    </div>
  );
}

function headlineOf({ connection, overview, heardMs, skewMs }: Live): Omit<Verdict, 'short'> {
  if (connection === 'live' || connection === 'connecting') {
    return overview?.verdict ?? { kind: 'unsure', head: 'Connecting to the fence', text: '' };
  }
  const sentences = [
    connection === 'refused' && 'Too many browser tabs are connected, or a proxy cannot reach the fence.',
    overview && `The data below is from ${utcTimeOfDay(heardMs + skewMs)} UTC, and may be stale.`,
    'Reconnecting automatically.',
  ];
  return { kind: 'unsure', head: 'The fence is not responding', text: sentences.filter(Boolean).join(' ') };
}
