/**
 * Warns if the limit on open files is lower than what the fences may need. At the limit, new sockets fail and the admin
 * API stops responding.
 */
import { readOrEmpty } from '../../base/process/files.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { ADMIN_CONNECTIONS_MAX } from '../../report/admin/server.ts';

/** Returns a one-line warning. Undefined if the limit is high enough or unknown. */
export function openFilesWarning(fences: readonly Pick<FenceConfig, 'mode' | 'streams'>[]): string | undefined {
  // The file exists only on Linux.
  const limit = openFilesLimit(readOrEmpty('/proc/self/limits'));
  const needed = openFilesNeeded(fences);
  if (limit === undefined || limit >= needed) return undefined;
  return `the open file limit is ${limit}, but the fences may need ${needed}, so a flood could make the admin API unreachable: raise the limit (ulimit -n), or lower limits.streams and limits.sessions`;
}

/** The file descriptors reserved for the runtime, the log and the listeners. */
const BASE_DESCRIPTORS = 64;

/** A stream needs two sockets: one to the client and one to the server. */
const PER_STREAM = 2;

/** The fences need this many files at their configured limits. In listen mode, each UDP session needs a socket. */
export function openFilesNeeded(fences: readonly Pick<FenceConfig, 'mode' | 'streams'>[]): number {
  return fences.reduce((sum, { mode, streams: { limits } }) => {
    // limits.streams applies to each direction separately, and a fence in listen mode has only inbound streams.
    if (mode.kind === 'listen') return sum + limits.streams * PER_STREAM + limits.sessions;
    return sum + 2 * limits.streams * PER_STREAM;
  }, BASE_DESCRIPTORS + ADMIN_CONNECTIONS_MAX);
}

/** Parses the limit on open files from the contents of /proc/self/limits. Undefined if it is missing or unlimited. */
export function openFilesLimit(limits: string): number | undefined {
  const soft = /^Max open files\s+(\d+)\s/m.exec(limits)?.[1];
  return soft === undefined ? undefined : Number(soft);
}
