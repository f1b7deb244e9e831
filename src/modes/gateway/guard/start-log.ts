/**
 * Defers the log lines that a pod's fences write at startup. A gateway starts the fences before it installs the
 * nftables rules, and retries if the kernel rejects the rules. Without the deferral, every retry would log that the
 * fences have started.
 */

import type { FenceSink } from '../../../control/fence/parts.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';

export interface StartLog {
  readonly sink: FenceSink;
  readonly log: Pick<Log, 'info'>;
  /** Writes the deferred lines. Later lines are written at once. */
  flush(): void;
}

export function deferStartLog(sink: FenceSink, log: Pick<Log, 'info'>): StartLog {
  const deferred: (() => void)[] = [];
  let isFlushed = false;
  const write = (line: () => void): void => {
    if (isFlushed) line();
    else deferred.push(line);
  };
  return {
    sink: { ...sink, log: (...line) => write(() => sink.log(...line)) },
    log: { info: (...line) => write(() => log.info(...line)) },
    flush() {
      isFlushed = true;
      for (const line of deferred.splice(0)) line();
    },
  };
}
