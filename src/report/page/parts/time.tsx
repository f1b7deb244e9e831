/** Provides the server's time. Only the components that show a time are rendered again each second. */
import { type ComponentChildren, createContext, type VNode } from 'preact';
import { useContext, useEffect, useState } from 'preact/hooks';
import type { Time } from '../../admin/overview/model.ts';
import { duration } from '../format.ts';

const TICK_MS = 1_000;
const JUST_NOW_MS = 2_000;
const Now = createContext(0);

interface ClockProps {
  readonly skewMs: number;
  readonly isRunning: boolean;
  readonly children: ComponentChildren;
}

export function ClockProvider({ skewMs, isRunning, children }: ClockProps): VNode {
  const [nowMs, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = isRunning ? setInterval(() => setNow(Date.now()), TICK_MS) : undefined;
    return () => clearInterval(timer);
  }, [isRunning]);
  return <Now.Provider value={nowMs + skewMs}>{children}</Now.Provider>;
}

export function useNow(): number {
  return useContext(Now);
}

export function Ago({ time }: { readonly time: Time }): VNode {
  const ms = useNow() - Date.parse(time);
  return (
    <time dateTime={time} title={time}>
      {ms < JUST_NOW_MS ? 'just now' : `${duration(ms)} ago`}
    </time>
  );
}
