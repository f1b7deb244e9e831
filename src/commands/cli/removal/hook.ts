/**
 * `ringfence uninstall-hook`, which the chart's templates/remove.yaml runs after Helm has deleted the gateways. It
 * cleans up after gateways that were not running, and clears the GossipRings.
 */

import { type Clock, SYSTEM_CLOCK, sleep } from '../../../base/process/clock.ts';
import { CliError, EXIT } from '../../../base/process/exit.ts';
import { createApi, settingsInPod } from '../../../inputs/kubernetes/api.ts';
import { RING_KIND, ringsPath } from '../../../inputs/kubernetes/gossip-ring.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import {
  type ClusterApi,
  type Installation,
  ignoreStatus,
  listOwnGateways,
  listOwnRings,
  switchPathOf,
} from './installation.ts';
import { Removers } from './removers.ts';
import { failureLines, type GatewayOutcome, removeInRounds } from './rounds.ts';

/** Longer than the termination grace period of a gateway's pod. */
const GATEWAYS_MAX_MS = 60_000;
/** How long the first request is retried. Policies and RBAC permissions can take some seconds to apply to a new pod. */
const FIRST_REQUEST_MAX_MS = 15_000;
const POLL_MS = 500;

export interface Hook {
  readonly api: ClusterApi;
  readonly clock: Clock;
  readonly installation: Installation;
  log(line: string): void;
}

/** Throws a CliError outside the chart's Job. Only the chart of 0.4.0 passes a `step`. */
export function uninstallHook(step: string | undefined): Promise<number> {
  const { NAMESPACE: namespace, NAME: release, IMAGE: image, NETNS_DIR, PULL_SECRETS, SERVICE_ACCOUNT } = process.env;
  const settings = settingsInPod(process.env);
  if (settings === undefined || namespace === undefined || release === undefined) {
    throw new CliError(EXIT.usage, [
      'ringfence: only the Helm chart runs this command. To uninstall, use helm uninstall',
    ]);
  }
  if (step !== undefined) {
    throw new CliError(EXIT.failure, [
      'ringfence: the chart is older than this image, so nothing was uninstalled. Run kubectl ringfence off, and then helm uninstall with --no-hooks',
    ]);
  }
  const pullSecrets = PULL_SECRETS?.split(' ').filter((name) => name !== '');
  const installation = { namespace, release, image, netnsDir: NETNS_DIR, pullSecrets, serviceAccount: SERVICE_ACCOUNT };
  const log = (line: string) => void process.stdout.write(`${line}\n`);
  // The clock's timers do not keep the process alive.
  const keepAlive = setInterval(() => {}, GATEWAYS_MAX_MS);
  const api = createApi(settings, SYSTEM_CLOCK);
  return runHook({ api, clock: SYSTEM_CLOCK, installation, log }).finally(() => clearInterval(keepAlive));
}

/** Resolves with the exit code. Never rejects. */
export async function runHook(hook: Hook): Promise<number> {
  const { api, clock, installation, log } = hook;
  const removers = new Removers(api, clock, installation);
  try {
    await awaitApiServer(hook);
    const result = await removeInRounds(api, installation, removers, {
      stopFiltering: (gateways) => awaitExit(hook, gateways),
      awaitRemoval: async () => {},
    }).finally(() => removers.cleanUp());
    // A later installation must not start off.
    await api.send('DELETE', switchPathOf(installation), {}).catch(ignoreStatus(404));
    for (const line of failureLines(result)) log(line);
    if (result.failures.size > 0) return EXIT.failure;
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

async function awaitApiServer({ api, clock, installation }: Hook): Promise<unknown> {
  const endMs = clock.now() + FIRST_REQUEST_MAX_MS;
  for (;;) {
    try {
      return await listOwnGateways(api, installation);
    } catch (error) {
      if (clock.now() > endMs) throw error;
    }
    await sleep(clock, POLL_MS);
  }
}

/** No gateway counts as confirmed, because one that had lost the API server exits without removing its rules. */
async function awaitExit({ api, clock, installation }: Hook, gateways: readonly Pod[]): Promise<GatewayOutcome> {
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
