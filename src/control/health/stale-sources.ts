/** Finds the sources of the allowlist that keep failing. The allowlist may then lack new members. No I/O. */
import { observedMs, type Stall } from '../../core/gossip/history/peer-history.ts';
import type { Source } from '../../core/policy/source.ts';
import type { SourceStatus } from '../../inputs/discovery/resolver.ts';

/**
 * A restart of DNS or the API server causes a shorter failure than this. If packets to the API server are dropped, the
 * failure is noticed up to 36 s late, after TCP keep-alive and a new connection have timed out.
 */
export const STALE_AFTER_MS = 45_000;

interface StaleSource extends Source {
  readonly sinceMs: number;
}

/** A source that has never responded counts as failing since `startedMs`. */
export function staleSources(
  sources: readonly SourceStatus[],
  startedMs: number,
  nowMs: number,
  stall: Stall,
): StaleSource[] {
  return sources
    .filter(({ problem }) => problem !== undefined)
    .map(({ kind, name, lastSuccessMs }) => ({ kind, name, sinceMs: Math.max(lastSuccessMs, startedMs) }))
    .filter(({ sinceMs }) => observedMs(sinceMs, nowMs, stall) >= STALE_AFTER_MS);
}
