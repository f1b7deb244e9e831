/** The second step of the uninstall hook. It retires the gateways, and waits until no node has nftables rules. */

import { setTimeout as sleep } from 'node:timers/promises';
import { readResponse } from '../../../control/api/read.ts';
import { retireSchema } from '../../../control/api/retire.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import { listRingObjects, RING_KIND, ringsPath } from '../../../inputs/kubernetes/gossip-ring.ts';
import { AdminRefusal, callAdmin } from '../client/admin.ts';
import {
  askEveryGateway,
  type ChartPod,
  HOOK_POLL_MS,
  type HookedInstallation,
  listChartPods,
  NOT_READY_MAX_MS,
  retryFor,
} from './installation.ts';

/** How long the gateways' retirement waits for the nodes that have no running gateway. */
const DOWN_NODES_MAX_MS = 30_000;
const RETIRE_MAX_MS = 10_000;
/** Prometheus must scrape a retired gateway, or RingfenceGatewaysGone fires. This covers its default interval. */
const LAST_SCRAPE_MS = 65_000;

/**
 * Resolves with the nodes that still have rules after `maxMs`. Rejects if a ready gateway does not retire, because it
 * would install its rules again.
 */
export async function removeAllRules(installation: HookedInstallation, maxMs: number): Promise<readonly string[]> {
  const { log } = installation;
  // While a gateway is down, its kernel fallback blocks members that have lost their rules. So its node goes first.
  await awaitRemovers(installation, ({ isReady }) => !isReady, Math.min(DOWN_NODES_MAX_MS, maxMs));
  const isScraped = await retireGateways(installation, Math.min(NOT_READY_MAX_MS, maxMs));
  const retiredMs = performance.now();
  const left = await awaitRemovers(installation, () => true, maxMs);
  if (left.length > 0) return left;
  log('The nftables rules were removed on every node.');
  await clearGossipRings(installation).catch(({ message }: Error) =>
    log(`Could not clear the GossipRings, so they keep their last status: ${message}`),
  );
  if (isScraped) await sleep(Math.max(0, retiredMs + LAST_SCRAPE_MS - performance.now()));
  return [];
}

/** Waits until the nodes of these gateways have no rules, or for `maxMs`. Returns the nodes that still have rules. */
async function awaitRemovers(
  installation: HookedInstallation,
  isAwaited: (gateway: ChartPod) => boolean,
  maxMs: number,
): Promise<readonly string[]> {
  const endMs = performance.now() + maxMs;
  for (;;) {
    const [removers, gateways] = await retryFor(maxMs, () =>
      Promise.all([listChartPods(installation, 'ringfence-remover'), listChartPods(installation, 'ringfence')]),
    );
    const done = new Set(removers.flatMap(({ node, isReady }) => (isReady ? node : [])));
    const left = new Set(
      gateways.flatMap((gateway) => (isAwaited(gateway) && !done.has(gateway.node) ? gateway.node : [])),
    );
    if (left.size === 0 || performance.now() > endMs) return [...left];
    await sleep(HOOK_POLL_MS);
  }
}

/** Makes all gateways remove their rules at once. Resolves with whether Prometheus scrapes any of them. */
async function retireGateways(installation: HookedInstallation, maxMs: number): Promise<boolean> {
  /** Whether each retired gateway is scraped, by the URL of its admin API. */
  const retired = new Map<string, boolean>();
  await retryFor(maxMs, () =>
    askEveryGateway(installation, async (admin) => {
      if (!retired.has(admin)) retired.set(admin, await retireGateway(admin, installation.token));
    }),
  );
  return [...retired.values()].includes(true);
}

async function retireGateway(admin: string, token: string): Promise<boolean> {
  const call = { admin, token, path: '/api/v1/retire', body: {}, timeoutMs: RETIRE_MAX_MS };
  const answer = await callAdmin(call).catch((error: unknown) => {
    // The gateway has retired, but could not remove some rules. The remover on its node tries again.
    if (error instanceof AdminRefusal && Array.isArray(fieldsOf(error.answer)['failed'])) return error.answer;
    throw error;
  });
  return readResponse(retireSchema, answer)?.isScraped === true;
}

/** Deletes the GossipRings, whose status would go stale. If a user has set a spec, only the status is cleared. */
async function clearGossipRings({ api, namespace, name }: HookedInstallation): Promise<void> {
  const lease = await api.get(`/apis/coordination.k8s.io/v1/namespaces/${namespace}/leases/${name}`, {}, () => {});
  const { uid } = fieldsOf(fieldsOf(lease)['metadata']);
  for (const object of await listRingObjects(api, [])) {
    if (object.status['installation'] !== uid) continue;
    const path = `${ringsPath(object.namespace)}/${object.name}`;
    const resourceVersion = object.version;
    if (Object.keys(object.spec).length === 0) await api.send('DELETE', path, { preconditions: { resourceVersion } });
    else await api.send('PUT', `${path}/status`, { ...RING_KIND, metadata: { name: object.name, resourceVersion } });
  }
}
