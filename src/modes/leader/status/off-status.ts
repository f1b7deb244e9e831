/** The status of the GossipRings while Ringfence is off, or after its removal. No leader writes a status then. */
import type { Clock } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import type { WritableApi } from '../../../inputs/kubernetes/api.ts';
import { RING_KIND, type RingObject, ringsPath } from '../../../inputs/kubernetes/gossip-ring.ts';
import type { OffReason } from '../../../inputs/kubernetes/off-switch.ts';
import { unusedStatusOf } from './ring-status.ts';
import { type RingStatus, readStatus } from './status.ts';

const MESSAGES: Readonly<Record<OffReason, string>> = {
  Off: 'Ringfence is off, so nothing protects this ring. To turn it on, run: kubectl ringfence on',
  Uninstalled:
    'The gateways were deleted, so nothing protects this ring. If a gateway was down at that time, remove its nftables rules with: kubectl ringfence off',
};

const WRITE_CONCURRENCY = 4;
/** The other gateways write only what the Lease's holder has left, after this delay and up to as much jitter. */
const STAND_IN_DELAY_MS = 2_000;
const RETRY_MS = 10_000;

/**
 * Returns the new status, or undefined if the GossipRing needs none. The ring has run without fences, so it starts
 * again at `observe`. It keeps its settings and its target stage, to which it advances with the usual safety checks.
 */
export function offStatusOf(object: RingObject, reason: OffReason, wallMs: number): RingStatus | undefined {
  const before = readStatus(object.status);
  if (before === undefined || before.verdict === reason) return undefined;
  const context = { wallMs, installation: before.installation, generation: object.generation, before };
  const { ring, app, release, namings } = before;
  return {
    ...unusedStatusOf(context, reason, MESSAGES[reason], true),
    ring,
    app,
    release,
    namings,
    members: undefined,
    stages: ['observe'],
    rollback: undefined,
  };
}

/** Writes that status to each of `objects`. Resolves with one line for each write that failed. */
export async function markGossipRings(
  api: WritableApi,
  objects: readonly RingObject[],
  reason: OffReason,
  wallMs: number,
): Promise<readonly string[]> {
  const failures: string[] = [];
  await inLanes(objects, WRITE_CONCURRENCY, async (object) => {
    const status = offStatusOf(object, reason, wallMs);
    if (status === undefined) return;
    const { namespace, name, version: resourceVersion } = object;
    const body = { ...RING_KIND, metadata: { name, namespace, resourceVersion }, status };
    await api
      .send('PUT', `${ringsPath(namespace)}/${name}/status`, body)
      .catch(({ message }: Error) => failures.push(`${namespace}/${name}: ${message}`));
  });
  return failures;
}

interface OffStatusWriterOptions {
  readonly api: WritableApi;
  readonly clock: Clock;
  readonly log: Pick<Log, 'warn'>;
}

/** Marks the GossipRings for a gateway. Any gateway may do that, as an uninstall leaves no time for an election. */
export class OffStatusWriter {
  readonly #options: OffStatusWriterOptions;
  #reason: OffReason | undefined;
  #dueMs = 0;
  #hasWarned = false;

  constructor(options: OffStatusWriterOptions) {
    this.#options = options;
  }

  /** Call it periodically. `reason` is undefined while Ringfence is on. */
  update(reason: OffReason | undefined, holdsLease: boolean, objects: () => readonly RingObject[]): void {
    const { api, clock, log } = this.#options;
    if (reason !== this.#reason) {
      this.#reason = reason;
      this.#dueMs = clock.now() + (holdsLease ? 0 : STAND_IN_DELAY_MS * (1 + Math.random()));
      this.#hasWarned = false;
    }
    if (reason === undefined || clock.now() < this.#dueMs) return;
    this.#dueMs = clock.now() + RETRY_MS;
    void markGossipRings(api, objects(), reason, clock.wallNow()).then(([failure]) => {
      if (failure === undefined || this.#hasWarned) return;
      this.#hasWarned = true;
      log.warn({}, oneLine(`a GossipRing may keep an outdated status: ${failure}`));
    });
  }
}
