/**
 * The uninstall hook, which runs after Helm has deleted the gateways. It cleans up after gateways that were not
 * running, and clears the GossipRings.
 */

import { type Clock, sleep } from '../../../base/process/clock.ts';
import { EXIT } from '../../../base/process/exit.ts';
import { RING_KIND, ringsPath } from '../../../inputs/kubernetes/gossip-ring.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import {
  type ClusterApi,
  ignoreStatus,
  listOwnGateways,
  listOwnRings,
  type RemovalTarget,
  switchPathOf,
} from './installation.ts';
import { Removers } from './removers.ts';
import { failureLines, removeInRounds, type StopOutcome } from './rounds.ts';

/** Longer than the termination grace period of a gateway's pod. */
const GATEWAYS_MAX_MS = 60_000;
/** How long the hook waits to see the gateways terminate. Its own RBAC permissions can take some seconds to apply. */
const DELETION_MAX_MS = 20_000;
const POLL_MS = 500;

export interface Hook {
  readonly api: ClusterApi;
  readonly clock: Clock;
  readonly installation: RemovalTarget;
  log(line: string): void;
}

/** Resolves with the exit code. Never rejects. */
export async function runHook(hook: Hook): Promise<number> {
  const { api, clock, installation, log } = hook;
  const removers = new Removers(api, clock, installation);
  try {
    if (await areGatewaysOrphaned(hook)) {
      log('The gateways keep running, as after --cascade=orphan, so no nftables rules were removed.');
      return EXIT.ok;
    }
    const result = await removeInRounds(api, installation, removers, {
      stopFiltering: (gateways) => awaitExit(hook, gateways),
      awaitRemoval: async () => {},
    }).finally(() => removers.cleanUp());
    for (const line of failureLines(result)) log(line);
    if (result.failures.size > 0) return EXIT.failure;
    // A later installation must not start off.
    await api.send('DELETE', switchPathOf(installation), {}).catch(ignoreStatus(404));
    log('The nftables rules were removed on every node.');
  } catch (error) {
    log((error as Error).message);
    return EXIT.failure;
  }
  await clearGossipRings(hook).catch(({ message }: Error) =>
    log(`Could not clear the GossipRings, so they keep their last status: ${message}`),
  );
  return EXIT.ok;
}

async function areGatewaysOrphaned({ api, clock, installation }: Hook): Promise<boolean> {
  const endMs = clock.now() + DELETION_MAX_MS;
  for (;;) {
    const isLast = clock.now() > endMs;
    try {
      const gateways = await listOwnGateways(api, installation);
      if (gateways.length === 0 || gateways.some(({ leaving }) => leaving)) return false;
      if (isLast) return true;
    } catch (error) {
      if (isLast) throw error;
    }
    await sleep(clock, POLL_MS);
  }
}

/** No gateway counts as confirmed, because one that had lost the API server exits without removing its rules. */
async function awaitExit({ api, clock, installation }: Hook, gateways: readonly Pod[]): Promise<StopOutcome> {
  const endMs = clock.now() + GATEWAYS_MAX_MS;
  let left = gateways.filter(({ running }) => running);
  while (left.length > 0 && clock.now() < endMs) {
    await sleep(clock, POLL_MS);
    const listed = new Set((await listOwnGateways(api, installation).catch(() => left)).map(({ uid }) => uid));
    left = left.filter(({ uid }) => listed.has(uid));
  }
  return {
    confirmed: new Set(),
    failures: new Map(left.map(({ node = '' }) => [node, 'its gateway is still running'])),
  };
}

/** Deletes the GossipRings, whose status would go stale. If a user has set a spec, only the status is cleared. */
async function clearGossipRings({ api, installation }: Hook): Promise<void> {
  for (const { namespace, name, spec, version: resourceVersion } of await listOwnRings(api, installation)) {
    const path = `${ringsPath(namespace)}/${name}`;
    if (Object.keys(spec).length === 0) await api.send('DELETE', path, { preconditions: { resourceVersion } });
    else await api.send('PUT', `${path}/status`, { ...RING_KIND, metadata: { name, resourceVersion } });
  }
}
