/** The status of the GossipRings while Ringfence is off, or after its removal. No leader writes a status then. */
import { inLanes } from '../../base/process/lanes.ts';
import type { WritableApi } from '../../inputs/kubernetes/api.ts';
import { RING_KIND, type RingObject, ringsPath } from '../../inputs/kubernetes/gossip-ring.ts';
import { unusedStatusOf } from './ring-status.ts';
import { type RingStatus, readStatus } from './status.ts';

export type OffReason = 'Off' | 'Uninstalled';

const MESSAGES: Readonly<Record<OffReason, string>> = {
  Off: 'Ringfence is off, so nothing protects this ring. To turn it on, run: kubectl ringfence on',
  Uninstalled:
    'The gateways were deleted, so nothing protects this ring. If a gateway was down at that time, remove its nftables rules with: kubectl ringfence off',
};

const WRITE_CONCURRENCY = 4;

/**
 * Returns the new status, or undefined if the GossipRing needs none. The ring has run without fences, so it starts again
 * at `observe`. It keeps its settings and its target stage, and advances to that stage with the usual safety checks.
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
