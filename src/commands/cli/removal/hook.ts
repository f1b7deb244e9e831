/**
 * `ringfence uninstall-hook`, which the chart's templates/remove.yaml runs after Helm has deleted the gateways. It
 * cleans up after gateways that were not running, and clears the GossipRings.
 */

import { SYSTEM_CLOCK, sleep } from '../../../base/process/clock.ts';
import { EXIT, usageError } from '../../../base/process/exit.ts';
import { createApi, settingsInPod } from '../../../inputs/kubernetes/api.ts';
import { RING_KIND, ringsPath } from '../../../inputs/kubernetes/gossip-ring.ts';
import { switchPathOf } from '../../../inputs/kubernetes/off-switch.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import {
  ignoreStatus,
  listInstallations,
  listOwnGateways,
  listOwnRings,
  otherThan,
  type RemovalContext,
} from './installation.ts';
import { Removers } from './removers.ts';
import { removeInRounds, type StopOutcome } from './rounds.ts';

/** Longer than the termination grace period of a gateway's pod. */
const GATEWAYS_MAX_MS = 60_000;
/** How long the hook waits to see the gateways terminate. Its own RBAC permissions can take some seconds to apply. */
const DELETION_MAX_MS = 20_000;
const POLL_MS = 500;

/** Resolves with the exit code. Rejects with a CliError outside this release's Job. 0.4.0's chart passes `args`. */
export async function uninstallHook(args: readonly string[]): Promise<number> {
  const { NAMESPACE: namespace, NAME: release, IMAGE: image, NETNS_DIR: netnsDir, PULL_SECRETS = '' } = process.env;
  const settings = settingsInPod(process.env);
  if (settings === undefined || namespace === undefined || release === undefined || args.length > 0)
    throw usageError(
      'only the Helm chart of the same version runs this command. Run kubectl ringfence off, and then helm uninstall with --no-hooks',
    );
  const pullSecrets = PULL_SECRETS.split(' ').filter((name) => name !== '');
  const installation = { namespace, release, image, netnsDir, pullSecrets };
  const log = (line: string) => void process.stdout.write(`${line}\n`);
  // The clock's timers do not keep the process alive.
  const keepAlive = setInterval(() => {}, 60_000);
  const api = createApi(settings, SYSTEM_CLOCK);
  const code = await listInstallations(api)
    .then((all) => cleanUp({ api, clock: SYSTEM_CLOCK, installation, others: otherThan(installation, all), log }))
    .catch(({ message }: Error) => log(message));
  clearInterval(keepAlive);
  if (code === EXIT.ok) return code;
  log('The gateways are deleted, but some nftables rules may be left. To remove them, run:');
  log(`kubectl ringfence off -n ${namespace} --release ${release} --image ${image}`);
  return EXIT.failure;
}

async function cleanUp(context: RemovalContext): Promise<number> {
  const { api, installation, log } = context;
  const areDeleted = (gateways: readonly Pod[]) => gateways.length === 0 || gateways.some(({ leaving }) => leaving);
  if (!areDeleted(await pollGateways(context, DELETION_MAX_MS, areDeleted))) {
    log('The gateways keep running, as after --cascade=orphan, so no nftables rules were removed.');
    return EXIT.ok;
  }
  const unreached = await removeInRounds(context, new Removers(context), (gateways) => awaitExit(context, gateways));
  if (unreached > 0) return EXIT.failure;
  // A later installation must not start off.
  await api.send('DELETE', switchPathOf(installation), {}).catch(ignoreStatus(404));
  log('The nftables rules were removed on every node.');
  await clearGossipRings(context).catch(({ message }: Error) =>
    log(`Could not clear the GossipRings, so they keep their last status: ${message}`),
  );
  return EXIT.ok;
}

/** Every node needs a remover, because a gateway that had lost the API server exits without removing its rules. */
async function awaitExit(context: RemovalContext, gateways: readonly Pod[]): Promise<StopOutcome> {
  const running = new Set(gateways.filter((pod) => pod.running).map(({ uid }) => uid));
  const isLeft = ({ uid }: Pod) => running.has(uid);
  const last = await pollGateways(context, GATEWAYS_MAX_MS, (pods) => !pods.some(isLeft));
  return {
    cleaned: [],
    failures: new Map(last.filter(isLeft).map(({ node = '' }) => [node, 'its gateway still runs'])),
  };
}

/** Resolves with the first list that satisfies `isDone`, or with the list after `maxMs`. */
async function pollGateways(
  context: RemovalContext,
  maxMs: number,
  isDone: (gateways: readonly Pod[]) => boolean,
): Promise<readonly Pod[]> {
  const { clock } = context;
  for (const endMs = clock.now() + maxMs; clock.now() < endMs; await sleep(clock, POLL_MS)) {
    const gateways = await listOwnGateways(context).catch(() => undefined);
    if (gateways !== undefined && isDone(gateways)) return gateways;
  }
  return listOwnGateways(context);
}

/** Deletes the GossipRings, whose status would go stale. If a user has set a spec, only the status is cleared. */
async function clearGossipRings(context: RemovalContext): Promise<void> {
  const { api } = context;
  for (const { namespace, name, spec, version: resourceVersion } of await listOwnRings(context)) {
    const path = `${ringsPath(namespace)}/${name}`;
    if (Object.keys(spec).length === 0) await api.send('DELETE', path, { preconditions: { resourceVersion } });
    else await api.send('PUT', `${path}/status`, { ...RING_KIND, metadata: { name, resourceVersion } });
  }
}
