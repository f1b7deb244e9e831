/**
 * Defers what a pod's fences log while they start. A gateway starts the fences before it installs their rules, so on a
 * kernel that refuses the rules, every retry would log that they have started.
 */

import type { FenceSink } from '../../control/fence/parts.ts';
import type { Log } from '../../control/telemetry/log/log.ts';

export interface StartLog {
  readonly sink: FenceSink;
  readonly log: Pick<Log, 'info'>;
  /** Writes the deferred lines. Later lines are written at once. */
  release(): void;
}

export function deferStartLog(sink: FenceSink, log: Pick<Log, 'info'>): StartLog {
  const deferred: (() => void)[] = [];
  let isReleased = false;
  const write = (line: () => void): void => {
    if (isReleased) line();
    else deferred.push(line);
  };
  return {
    sink: { ...sink, say: (...line) => write(() => sink.say(...line)) },
    log: { info: (...line) => write(() => log.info(...line)) },
    release() {
      isReleased = true;
      for (const line of deferred.splice(0)) line();
    },
  };
}
