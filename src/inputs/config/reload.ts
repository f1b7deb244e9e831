/**
 * Reloads the configuration while the fences run. An invalid configuration changes nothing. A valid one may set a stage
 * that the fences cannot safely enter yet. Until they can, only the new allowlist applies.
 */

import { type Clock, wallTime } from '../../base/process/clock.ts';
import { isRecord } from '../../base/process/json.ts';
import { namesText } from '../../base/terminal/text.ts';
import type { Config } from './resolve.ts';
import type { FenceFile } from './schema.ts';

/** The interval between attempts to apply a configuration whose stage the fence cannot enter yet. */
export const TRY_AGAIN_MS = 5_000;

/**
 * The minimum interval between two `waits` results for the same content. Their reasons contain figures that change
 * constantly, so repeats cannot be detected by comparing the text.
 */
export const WAIT_SAID_MS = 60_000;

interface ReloadOptions {
  readonly clock: Clock;
  /** The configuration in effect. */
  readonly running: Config;
  /** The text that `running` came from. */
  readonly text: string;
  /** Throws an Error whose message has one line per problem. */
  parse(text: string): Config;
  /**
   * Replaces the configuration `before` with `next`. If that is not possible yet, resolves with a one-line reason.
   * Never rejects.
   */
  take(next: Config, before: Config): Promise<string | undefined>;
  /** Called when the outcome changes. */
  onResult(result: ReloadResult): void;
}

export type ReloadResult =
  | { readonly outcome: 'in_force' }
  /** The file is unreadable or invalid, or changes a setting that needs a restart. */
  | { readonly outcome: 'rejected'; readonly why: readonly string[]; readonly needsRestart?: true }
  /** The configured stage cannot be entered yet. */
  | { readonly outcome: 'waits'; readonly why: string };

export interface LastReload {
  /** Whether the file's latest content is in effect. */
  readonly successful: boolean;
  /** The wall-clock time at which a configuration was last applied. */
  readonly successMs: number;
  /** A one-line reason why the latest content is not in effect. */
  readonly problem: string | undefined;
  /** Set if the latest content is valid, but changes settings that need a restart. The text names those settings. */
  readonly restartReason?: string | undefined;
}

export interface Reload {
  /**
   * Applies the file's new content. Resolves once it is in effect, rejected or pending. Newer content supersedes any
   * that is still being applied.
   */
  take(text: string): Promise<void>;
  /** Whether `text` is the latest text passed to `take`, even if that text was rejected or is still pending. */
  has(text: string): boolean;
  unreadable(why: string): void;
  last(): LastReload;
  stop(): void;
}

export function createReload(options: ReloadOptions): Reload {
  const { clock } = options;
  let running = options.running;
  /** The file's latest content, or undefined while the file is unreadable. */
  let latest: string | undefined = options.text;
  let result: ReloadResult = { outcome: 'in_force' };
  let successMs = clock.now();
  let working: Promise<void> | undefined;
  /** Set when new content arrives while earlier content is being applied. */
  let again = false;
  let stopped = false;
  let cancel = () => {};
  /** Whether only the allowlist of a new configuration is in effect. */
  let partlyTaken = false;
  /** The file content and the time of the last `onResult` call. */
  let told: { readonly text: string | undefined; readonly atMs: number } | undefined;

  const settle = (found: ReloadResult) => {
    const nowMs = clock.now();
    if (found.outcome === 'in_force') successMs = nowMs;
    const same = JSON.stringify(found) === JSON.stringify(result);
    const stillWaits = found.outcome === 'waits' && result.outcome === 'waits' && told?.text === latest;
    result = found;
    if (same && found.outcome !== 'in_force') return;
    if (stillWaits && nowMs - (told?.atMs ?? 0) < WAIT_SAID_MS) return;
    told = { text: latest, atMs: nowMs };
    options.onResult(found);
  };
  const tryOne = async (text: string): Promise<ReloadResult> => {
    let next: Config;
    try {
      next = options.parse(text);
    } catch (error) {
      return { outcome: 'rejected', why: (error as Error).message.split('\n') };
    }
    const fixed = fixedChanges(running.file, next.file);
    if (fixed.length > 0) {
      return {
        outcome: 'rejected',
        why: [`changing ${namesText(fixed, { max: NAMED_MAX })} requires a restart`],
        needsRestart: true,
      };
    }
    const why = await options.take(next, running);
    partlyTaken = why !== undefined;
    if (why !== undefined) return { outcome: 'waits', why };
    running = next;
    return { outcome: 'in_force' };
  };
  const work = async () => {
    do {
      again = false;
      cancel();
      const found = latest === undefined ? undefined : await tryOne(latest);
      if (partlyTaken && found?.outcome !== 'waits') {
        partlyTaken = false;
        await options.take(running, running);
      }
      if (found !== undefined && latest !== undefined) settle(found);
    } while (again);
    if (result.outcome === 'waits' && latest !== undefined && !stopped)
      cancel = clock.after(TRY_AGAIN_MS, () => void begin());
  };
  const begin = (): Promise<void> => {
    again = true;
    working ??= work().finally(() => {
      working = undefined;
    });
    return working;
  };
  return {
    take(text) {
      latest = text;
      return stopped ? Promise.resolve() : begin();
    },
    has: (text) => text === latest,
    unreadable(why) {
      latest = undefined;
      cancel();
      settle({ outcome: 'rejected', why: [why] });
      if (partlyTaken && !stopped) void begin();
    },
    last: () => ({
      successful: result.outcome === 'in_force',
      successMs: wallTime(clock, successMs),
      problem: problemOf(result),
      restartReason: result.outcome === 'rejected' && result.needsRestart ? result.why.join('; ') : undefined,
    }),
    stop() {
      stopped = true;
      cancel();
    },
  };
}

/** The maximum number of settings that a rejection lists. The rest are only counted. */
const NAMED_MAX = 10;

/** Settings that may change while a fence runs; `*` stands for the name of a fence. */
export const RELOADABLE: readonly string[] = [
  'fences.*.stage',
  'fences.*.wire',
  'fences.*.app.sends',
  'fences.*.app.takes',
  'fences.*.admit',
  'fences.*.shield',
  'fences.*.limits.pushPullNodes',
  'fences.*.limits.userStateBytes',
  'fences.*.limits.decompressedBytes',
  'fences.*.quarantine',
  'fences.*.tls.unterminated',
  'log.level',
];

/** Returns the settings that differ between two files and need a restart. Fences are matched by name. */
export function fixedChanges(before: Config['file'], after: Config['file']): readonly string[] {
  const found: string[] = [];
  compare(fixedPartOf(before), fixedPartOf(after), [], found);
  return found;
}

/** Serialises the fence settings that need a restart, for comparison. */
export function fixedSettingsOf(fence: FenceFile): string {
  return JSON.stringify(withoutLive(fence, 'fences.*'));
}

/** Omits the settings in RELOADABLE, and any group that is empty as a result. */
function withoutLive(settings: object, path: string): Record<string, unknown> {
  const entries = Object.entries(settings).flatMap(([key, value]) => {
    const here = path === '' ? key : `${path}.${key}`;
    if (value === undefined || RELOADABLE.includes(here)) return [];
    const kept = isRecord(value) ? withoutLive(value, here) : value;
    return isRecord(kept) && Object.keys(kept).length === 0 ? [] : [[key, kept]];
  });
  return Object.fromEntries(entries);
}

/**
 * Returns the settings that need a restart. A gateway setting can be reloaded if the corresponding fence setting can.
 * The Helm chart uses the same rule when it computes the checksum of the configuration file.
 */
function fixedPartOf({ fences, gateway, ...rest }: Config['file']): unknown {
  const ofFence = (settings: object) => withoutLive(settings, 'fences.*');
  const hasSettings = (entry: object) => Object.keys(entry).some((key) => key !== 'ring');
  return {
    ...withoutLive(rest, ''),
    fences: Object.fromEntries(fences.map((fence) => [fence.name, ofFence(fence)])),
    gateway: gateway && { ...ofFence(gateway), rings: gateway.rings.map(ofFence).filter(hasSettings) },
  };
}

function compare(a: unknown, b: unknown, path: readonly string[], found: string[]): void {
  if (isRecord(a) && isRecord(b)) {
    for (const key of new Set([...Object.keys(a), ...Object.keys(b)])) compare(a[key], b[key], [...path, key], found);
    return;
  }
  if (JSON.stringify(a) !== JSON.stringify(b)) found.push(path.join('.'));
}

function problemOf(result: ReloadResult): string | undefined {
  switch (result.outcome) {
    case 'in_force':
      return undefined;
    case 'waits':
      return `the new configuration is pending: ${result.why}`;
    case 'rejected':
      return `the new configuration was rejected: ${result.why.join('; ')}`;
  }
}
