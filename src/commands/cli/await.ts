/**
 * `ringfence await`: ends once the fences forward. memberlist joins once, at its start, so its app must not start earlier. As a postStart hook, this
 * holds back the later containers of a pod.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import { parseDuration } from '../../inputs/config/units.ts';
import { probeAdmin } from './client/admin.ts';

const POLL_MS = 200;

export interface AwaitFlags {
  readonly admin: string;
  readonly timeout: string;
}

export async function awaitFences({ admin, timeout }: AwaitFlags): Promise<number> {
  const timeoutMs = parseDuration(timeout);
  if (timeoutMs === undefined) {
    throw new CliError(EXIT.usage, ['ringfence: --timeout must be a duration such as 30s or 2m']);
  }
  const endMs = performance.now() + timeoutMs;
  for (;;) {
    const why = await probeAdmin({ admin, path: '/startupz' });
    if (why === undefined) return EXIT.ok;
    if (performance.now() >= endMs) {
      throw new CliError(EXIT.failure, [oneLine(`ringfence: gave up on ${admin} after ${timeout}: ${why}`)]);
    }
    await sleep(POLL_MS);
  }
}
