/** Reloads the configuration file while the fences run, on SIGHUP and whenever its content changes. */

import type { Clock } from '../../base/process/clock.ts';
import { oneLine } from '../../base/process/exit.ts';
import type { Fence } from '../../control/fence/fence.ts';
import { reconfigureAll } from '../../control/fence/reconfigure.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { ConfigError, parseConfig, readConfigText } from '../../inputs/config/load.ts';
import { createReload, type Reload, type ReloadResult } from '../../inputs/config/reload.ts';
import type { Config } from '../../inputs/config/resolve.ts';
import { openWatchedFiles, type WatchedFiles } from '../../inputs/config/secrets/watched-files.ts';
import { withLabelOf } from './sidecar-labels.ts';

export interface ConfigWatch {
  last: Reload['last'];
  /** Starts handling SIGHUP and watching the file. */
  start(): void;
  stop(): void;
}

export interface ConfigWatchOptions {
  readonly file: string;
  /** The active configuration, and the text that it was parsed from. */
  readonly config: Config;
  readonly text: string;
  /** Applies a new configuration. Resolves with the reason if it cannot be applied yet. */
  apply(next: Config): Promise<string | undefined>;
  readonly log: Log;
  readonly clock: Clock;
}

/** Creates the watch. The file is not read until `start` is called. */
export async function watchConfig(options: ConfigWatchOptions): Promise<ConfigWatch> {
  const { file, log, clock } = options;
  const reload = createReload({
    clock,
    running: options.config,
    text: options.text,
    parse: (text) => parseConfig(text, file, process.env),
    async take(next, before) {
      const why = await options.apply(next);
      if (why !== undefined) return why;
      log.setLevel(next.log.level);
      const known = new Set(before.notes.map(({ text }) => text));
      for (const { level, text } of next.notes) if (!known.has(text)) log[level]({}, text);
      return undefined;
    },
    onResult: (result) => logResult(result, log),
  });
  const watched = await watchText(options, reload);
  const onSignal = () => {
    log.info({ signal: 'SIGHUP' }, 'SIGHUP: reloading the configuration');
    const text = readText(file);
    if (typeof text === 'string') reload.unreadable(text);
    else void reload.take(text.text);
  };
  return {
    last: reload.last,
    start() {
      process.on('SIGHUP', onSignal);
      watched.start(clock);
    },
    stop() {
      process.off('SIGHUP', onSignal);
      watched.stop();
      reload.stop();
    },
  };
}

interface Text {
  readonly text: string;
}

async function watchText({ file, text }: ConfigWatchOptions, reload: Reload): Promise<WatchedFiles<Text>> {
  // The first call of `load` returns the text of the active configuration instead of reading the file. Later reads are
  // compared with that text, so a change made between the process's startup and the start of this watch is not missed.
  let first: Text | undefined = { text };
  let last = text;
  return openWatchedFiles<Text>({
    setting: 'config',
    async load() {
      const found = first ?? readText(file);
      first = undefined;
      return found;
    },
    same: (a, b) => a.text === b.text,
    onChange(value) {
      last = value.text;
      if (!reload.has(last)) void reload.take(last);
    },
    fault: () => undefined,
    broken: (why) => why,
    onProblem(why) {
      if (why !== undefined) reload.unreadable(why);
      else if (!reload.has(last)) void reload.take(last);
    },
  });
}

/** Returns the file's text, or an error message. */
function readText(file: string): Text | string {
  try {
    return { text: readConfigText(file) };
  } catch (error) {
    if (error instanceof ConfigError) return oneLine(error.message);
    throw error;
  }
}

function logResult(result: ReloadResult, log: Log): void {
  switch (result.outcome) {
    case 'in_force':
      log.info({}, 'the configuration was reloaded and applied');
      break;
    case 'rejected':
      for (const why of result.why)
        log.error({}, `the new configuration was rejected, so the previous one stays in use: ${oneLine(why)}`);
      break;
    case 'waits':
      log.warn({}, `the new configuration is not applied yet, and will be retried: ${oneLine(result.why)}`);
  }
}

/** Applies `next` to all fences. Resolves with the reason if it cannot be applied yet. */
export function reconfigureFences(next: Config, fences: readonly Fence[]): Promise<string | undefined> {
  const pairs = fences.flatMap((fence) => {
    const to = next.fences.find(({ name }) => name === fence.config.name);
    return to === undefined ? [] : [{ fence, to: withLabelOf(to, fence.config) }];
  });
  return reconfigureAll(pairs);
}
