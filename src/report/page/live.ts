/** Subscribes to the server's event stream while the browser tab is visible. */
import { useEffect, useState } from 'preact/hooks';
import type { ErrorResponse, Overview, ServerTime } from '../admin/overview/model.ts';
import { httpErrorText } from './format.ts';

/**
 * The stream counts as lost after this long without an event, because a tunnel can hang without closing. The server
 * sends its time far more often.
 */
const SILENCE_MAX_MS = 15_000;
const RETRY_MS = 2_000;
const EVENTS_PATH = 'api/v1/events';

/** `refused` means that the fence, or a proxy in front of it, responded with an HTTP error. */
export type FeedState = 'connecting' | 'live' | 'lost' | 'refused';

export interface Live {
  readonly connection: FeedState;
  readonly refusal?: string;
  readonly overview?: Overview;
  /** How far the server's clock is ahead of the browser's. */
  readonly skewMs: number;
  /** When the last event arrived, on the browser's clock. */
  readonly heardMs: number;
}

export function useLive(isPaused: boolean): Live {
  const [live, setLive] = useState<Live>({ connection: 'connecting', skewMs: 0, heardMs: 0 });
  const isWanted = useVisible() && !isPaused;
  useEffect(() => {
    const change = (update: Partial<Live>) => setLive((before) => ({ ...before, ...update }));
    if (isWanted) return follow(change);
    setLive((before) => (before.connection === 'live' ? { ...before, connection: 'connecting' } : before));
    return undefined;
  }, [isWanted]);
  return live;
}

/**
 * Keeps the event stream open until the returned function is called. An EventSource stops retrying after an HTTP error,
 * so this function reconnects by itself.
 */
function follow(change: (update: Partial<Live>) => void): () => void {
  let source: EventSource;
  let timer: number;
  let isStopped = false;
  const close = () => {
    source.close();
    clearTimeout(timer);
  };
  const fail = async () => {
    const wasRefused = source.readyState === EventSource.CLOSED;
    close();
    const refusal = wasRefused ? await fetchRefusal() : undefined;
    if (isStopped) return;
    change(refusal === undefined ? { connection: 'lost' } : { connection: 'refused', refusal });
    timer = setTimeout(open, RETRY_MS);
  };
  const hear = (update: Partial<Live>) => {
    clearTimeout(timer);
    timer = setTimeout(fail, SILENCE_MAX_MS);
    change({ ...update, heardMs: Date.now() });
  };
  const open = () => {
    source = new EventSource(EVENTS_PATH);
    timer = setTimeout(fail, SILENCE_MAX_MS);
    source.addEventListener('error', fail);
    source.addEventListener('overview', ({ data }) => hear({ connection: 'live', overview: JSON.parse(data) }));
    source.addEventListener('time', ({ data }) => {
      const { now }: ServerTime = JSON.parse(data);
      hear({ skewMs: Date.parse(now) - Date.now() });
    });
  };
  open();
  return () => {
    isStopped = true;
    close();
  };
}

/** An EventSource hides the response that refused it, so this repeats the request. */
async function fetchRefusal(): Promise<string | undefined> {
  const response = await fetch(EVENTS_PATH, { signal: AbortSignal.timeout(RETRY_MS) }).catch(() => undefined);
  if (response === undefined || response.ok) return undefined;
  const body: Partial<ErrorResponse> | null = await response.json().catch(() => null);
  return typeof body?.error === 'string' ? `HTTP ${response.status}: ${body.error}.` : httpErrorText(response.status);
}

function useVisible(): boolean {
  const [isVisible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const sync = () => setVisible(!document.hidden);
    sync();
    document.addEventListener('visibilitychange', sync);
    return () => document.removeEventListener('visibilitychange', sync);
  }, []);
  return isVisible;
}
