/** Warns when the process may open fewer files than its fences can need: sockets would fail, and the admin API would go silent. */
import { readFileSync } from 'node:fs';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { CONNECTIONS_MAX } from '../../report/admin/server.ts';

/** One line for the operator; undefined when the limit is high enough, or not known. */
export function openFilesWarning(fences: readonly Pick<FenceConfig, 'mode' | 'streams'>[]): string | undefined {
  let limit: number | undefined;
  try {
    limit = openFilesLimit(readFileSync('/proc/self/limits', 'utf8'));
  } catch {
    // Not Linux.
  }
  const needed = openFilesNeeded(fences);
  if (limit === undefined || limit >= needed) return undefined;
  return `this process may open ${limit} files, and the limits of its fences add up to ${needed}: raise the limit (ulimit -n), or lower limits.streams and limits.sessions, or a flood silences the admin API`;
}

/** Enough for the runtime, the log and the listeners. */
const BASE_DESCRIPTORS = 64;

/** A stream is two sockets: the dialler's and the one to the other side. */
const PER_STREAM = 2;

/** The most files that the limits of `fences` allow at once; in listen mode every UDP session has a socket too. */
export function openFilesNeeded(fences: readonly Pick<FenceConfig, 'mode' | 'streams'>[]): number {
  return fences.reduce((sum, { mode, streams: { limits } }) => {
    // limits.streams holds for each direction, and a listen fence carries inbound streams only.
    if (mode.kind === 'listen') return sum + limits.streams * PER_STREAM + limits.sessions;
    return sum + 2 * limits.streams * PER_STREAM;
  }, BASE_DESCRIPTORS + CONNECTIONS_MAX);
}

/** The limit on open files in the text of /proc/self/limits; undefined when there is none (or it says unlimited). */
export function openFilesLimit(limits: string): number | undefined {
  const soft = /^Max open files\s+(\d+)\s/m.exec(limits)?.[1];
  return soft === undefined ? undefined : Number(soft);
}
