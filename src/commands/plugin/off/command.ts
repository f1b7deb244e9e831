/** `kubectl ringfence off` and `kubectl ringfence on`. Both resolve with the exit code. */

import { spawnSync } from 'node:child_process';
import { EXIT } from '../../../base/process/exit.ts';
import { count } from '../../../base/terminal/text.ts';
import { isBelow } from '../../../core/policy/stage.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import type { RingObject } from '../../../inputs/kubernetes/gossip-ring.ts';
import { offServiceOf, servicesPathOf, switchPathOf } from '../../../inputs/kubernetes/off-switch.ts';
import { markGossipRings } from '../../../modes/leader/status/off-status.ts';
import { readStatus } from '../../../modes/leader/status/status.ts';
import { kubectlFlags } from '../../check/target.ts';
import { getObject, ignoreStatus, listOwnGateways, listOwnRings } from '../../cli/removal/installation.ts';
import { Removers } from '../../cli/removal/removers.ts';
import { removeInRounds } from '../../cli/removal/rounds.ts';
import { lowerRing } from '../emergency/lower-ring.ts';
import { printResult } from '../emergency/result.ts';
import { note, pluginError } from '../messages.ts';
import { PROBE_MAX_MS } from '../search.ts';
import { type OffFlags, type SwitchContext, withContext } from './context.ts';
import { printStuckPods, WAIT_ENDS_WITHIN_MS } from './restarts.ts';
import { stopGateways } from './running-gateways.ts';

const SIDECAR_ADVICE = 'To lower sidecars and hosts, run this in one of them: ringfence stage observe --fleet --force';

export const off = (flags: OffFlags): Promise<number> => withContext(flags, turnOff);
export const on = (flags: OffFlags): Promise<number> => withContext(flags, turnOn);

async function turnOff(context: SwitchContext): Promise<number> {
  const { api, clock, cluster, installation, hasGateways, plugin, log } = context;
  if (installation.image === undefined && !hasGateways) {
    throw pluginError(
      'found no such installation. If it was deleted, pass its image with --image to remove its leftover nftables rules. Otherwise, check --context, -n and --release',
    );
  }
  const rings = await listOwnRings(context).catch(({ message }: Error) => log(`${message}. ${SIDECAR_ADVICE}`));
  const unlowered = rings === undefined ? ['sidecars or hosts'] : await lowerOtherFences(context, rings);
  const nextStep = await createSwitch(context);
  const waitEndsMs = clock.now() + WAIT_ENDS_WITHIN_MS;
  log('Turning off filtering on all nodes. This takes up to a minute.');
  const removers = new Removers(context);
  // Ctrl-C has stopped kubectl's proxy too, and an exit handler cannot wait for a request.
  const interrupt = () => {
    note(`kubectl ringfence: interrupted. Some nodes may still filter gossip. To finish, run: ${plugin} off`);
    const remove = ['delete', 'pods', '--all-namespaces', `--selector=${removers.selector}`, '--wait=false'];
    spawnSync('kubectl', [...kubectlFlags(cluster), ...remove], { timeout: PROBE_MAX_MS });
  };
  process.once('exit', interrupt);
  const rounds = removeInRounds(context, removers, (pods, allowOn) => stopGateways(context, pods, allowOn));
  const unreached = await rounds.finally(() => process.off('exit', interrupt));
  // A leader that ignores the switch has recorded the lowering as a manual change, which would outlast `on`.
  const withEarlierStatus = (ring: RingObject): RingObject =>
    ring.status['verdict'] === 'Off'
      ? ring
      : { ...ring, status: (rings?.find(({ uid }) => uid === ring.uid) ?? ring).status };
  const [unmarked] = await listOwnRings(context)
    .then((current) => markGossipRings(api, current.map(withEarlierStatus), 'Off', clock.wallNow()))
    .catch(({ message }: Error) => [message]);
  if (unmarked !== undefined) log(`Could not mark every GossipRing as Off: ${unmarked}`);
  const filtering = unreached === 0 ? unlowered : [count(unreached, 'node'), ...unlowered];
  if (filtering.length === 0) log(`Ringfence is off, and no node filters gossip. ${nextStep}`);
  else log(`Ringfence is off, but ${filtering.join(' and ')} may still filter gossip.`);
  if (unreached > 0) log(`To try those nodes again, run: ${plugin} off`);
  await printStuckPods(context, waitEndsMs);
  return filtering.length === 0 ? EXIT.ok : EXIT.failure;
}

async function turnOn(context: SwitchContext): Promise<number> {
  const { api, installation, hasGateways, kubectl, plugin, log } = context;
  const wasOff = (await api.send('DELETE', switchPathOf(installation), {}).catch(ignoreStatus(404))) !== undefined;
  const follow = `To follow that, run: ${kubectl} get gossiprings -A --watch`;
  if (!hasGateways)
    log(`Namespace ${installation.namespace} has no gateways, and is not off. For another one, pass -n.`);
  else if (!wasOff) log('Ringfence is already on.');
  else log(`Ringfence is on. Each ring advances from observe to its earlier stage, once each step is safe. ${follow}`);
  if ((await listOwnGateways(context)).some(({ ready }) => !ready))
    log(`WARNING: Not every gateway is ready, so new members may wait again. Fix the gateways, or run: ${plugin} off`);
  return EXIT.ok;
}

/** Sidecars and hosts ignore the switch, and reject members without fences. Resolves with those that still may. */
async function lowerOtherFences(context: SwitchContext, rings: readonly RingObject[]): Promise<readonly string[]> {
  const { cluster, gatewaysAtStart: gateways, plugin, log } = context;
  if (gateways.some(({ labels }) => labels['app.kubernetes.io/version']?.startsWith('0.4.')))
    log(`WARNING: Gateways of 0.4.0 filter again if they restart, and report no sidecars or hosts. ${SIDECAR_ADVICE}`);
  const first = gateways.find(({ ready }) => ready);
  const unlowered: string[] = [];
  for (const { ring, otherStage } of rings.flatMap(({ status }) => readStatus(status) ?? [])) {
    if (ring === undefined || otherStage === undefined || !isBelow('accept', otherStage)) continue;
    const resume = `${plugin} stage accept --ring ${shellWord(ring)}`;
    log(`Lowering the sidecars or hosts of ${ring}. After \`on\`, run: ${resume}`);
    if (!first || printResult(await lowerRing(cluster, ring, gateways, first)) !== EXIT.ok)
      unlowered.push(`the sidecars or hosts of ${ring}`);
  }
  if (unlowered.length > 0) log(SIDECAR_ADVICE);
  return unlowered;
}

/** Resolves with a sentence about what the user can do once Ringfence is off. */
async function createSwitch({ api, installation, hasGateways, plugin }: SwitchContext): Promise<string> {
  const namespace = await getObject(api, `/api/v1/namespaces/${installation.namespace}`);
  if (fieldsOf(fieldsOf(namespace)['status'])['phase'] !== 'Active')
    return 'Its namespace was deleted, so a new installation starts on.';
  await api.send('POST', servicesPathOf(installation), offServiceOf(installation)).catch(ignoreStatus(409));
  if (hasGateways) return `To undo that, run: ${plugin} on`;
  return `The gateways are deleted, and a new installation would start off. To finish the removal, run: ${plugin} on`;
}
