/**
 * `ringfence await`: exits once the fences are forwarding. memberlist joins only once, at startup, so the app must not
 * start before then. When run as a postStart hook, this command delays the pod's later containers.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { CliError, EXIT, oneLine } from '../../base/process/exit.ts';
import { parseDuration } from '../../inputs/config/units.ts';
import { probeAdmin } from './client/transport.ts';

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
      throw new CliError(EXIT.failure, [oneLine(`ringfence: timed out waiting for ${admin} after ${timeout}: ${why}`)]);
    }
    await sleep(POLL_MS);
  }
}
