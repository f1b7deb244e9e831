/**
 * Notices quickly that the app has started. Until the fence knows that, a peer's join must retransmit its SYN
 * (hold/closed-port.ts), which takes half of dskit's timeout.
 */
import { type Clock, every } from '../../base/process/clock.ts';

/** The number of polls is limited, because some apps never open their gossip port. */
export const START_POLL = { everyMs: 50, max: 300 } as const;

export interface StartWatch {
  /** Takes the result of each regular check. The polls begin when the port is first found closed, or closes again. */
  note(isPortClosed: boolean): void;
  stop(): void;
}

export function watchAppStart(clock: Clock, isClosedNow: () => boolean, onStart: () => void): StartWatch {
  let wasClosed = false;
  let stopPolling = () => {};
  const startPolling = () => {
    let polls = 0;
    stopPolling = every(clock, START_POLL.everyMs, () => {
      const isOpen = !isClosedNow();
      if (isOpen || ++polls === START_POLL.max) stopPolling();
      if (isOpen) onStart();
    });
  };
  return {
    note(isPortClosed) {
      if (!isPortClosed) stopPolling();
      else if (!wasClosed) startPolling();
      wasClosed = isPortClosed;
    },
    stop: () => stopPolling(),
  };
}
