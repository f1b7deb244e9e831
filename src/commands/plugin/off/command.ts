/** `kubectl ringfence off` and `kubectl ringfence on`. Both resolve with the exit code. */

import { spawnSync } from 'node:child_process';
import { EXIT } from '../../../base/process/exit.ts';
import { count } from '../../../base/terminal/text.ts';
import { isBelow } from '../../../core/policy/stage.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import { offServiceOf, servicesPathOf, switchPathOf } from '../../../inputs/kubernetes/off-switch.ts';
import { markGossipRings } from '../../../modes/leader/off-status.ts';
import { readStatus } from '../../../modes/leader/status.ts';
import { kubectlFlags } from '../../check/target.ts';
import { getObject, ignoreStatus, listOwnGateways, listOwnRings } from '../../cli/removal/installation.ts';
import { Removers } from '../../cli/removal/removers.ts';
import { removeInRounds } from '../../cli/removal/rounds.ts';
import { lowerRing } from '../emergency/lower-ring.ts';
import { describeMissedMembers } from '../emergency/result.ts';
import { note, pluginError } from '../messages.ts';
import { PROBE_MAX_MS } from '../search.ts';
import { type OffFlags, type SwitchContext, withContext } from './context.ts';
import { printStuckPods, WAIT_ENDS_WITHIN_MS } from './restarts.ts';
import { stopGateways } from './running-gateways.ts';

export const off = (flags: OffFlags): Promise<number> => withContext(flags, turnOff);
export const on = (flags: OffFlags): Promise<number> => withContext(flags, turnOn);

async function turnOff(context: SwitchContext): Promise<number> {
  const { api, clock, cluster, installation, hasGateways, plugin, log } = context;
  if (installation.image === undefined && !hasGateways) {
    throw pluginError(
      'found no such installation. If it was deleted, pass its image with --image to remove its leftover nftables rules. Otherwise, check --context, -n and --release',
    );
  }
  const areOtherFencesLowered = await lowerOtherFences(context);
  const nextStep = await createSwitch(context);
  const waitEndsMs = clock.now() + WAIT_ENDS_WITHIN_MS;
  log('Turning off filtering on all nodes. This takes up to a minute.');
  const removers = new Removers(context);
  // Ctrl-C has stopped kubectl's proxy too, and an exit handler cannot wait for a request.
  const interrupt = () => {
    note(`kubectl ringfence: interrupted. Some nodes may still filter gossip. To finish, run: ${plugin} off`);
    const remove = ['delete', 'pods,namespaces', '--all-namespaces', `--selector=${removers.selector}`, '--wait=false'];
    spawnSync('kubectl', [...kubectlFlags(cluster), ...remove], { timeout: PROBE_MAX_MS });
  };
  process.once('exit', interrupt);
  const rounds = removeInRounds(context, removers, (gateways) => stopGateways(context, gateways));
  const unreached = await rounds.finally(() => process.off('exit', interrupt));
  const [unmarked] = await listOwnRings(context)
    .then((rings) => markGossipRings(api, rings, 'Off', clock.wallNow()))
    .catch(({ message }: Error) => [message]);
  if (unmarked !== undefined) log(`Could not mark every GossipRing as Off: ${unmarked}`);
  if (unreached === 0) log(`Ringfence is off, and no node filters gossip. ${nextStep}`);
  else log(`Ringfence is off, but ${count(unreached, 'node')} may still filter gossip. To retry, run: ${plugin} off`);
  await printStuckPods(context, waitEndsMs);
  return unreached === 0 && areOtherFencesLowered ? EXIT.ok : EXIT.failure;
}

async function turnOn(context: SwitchContext): Promise<number> {
  const { api, installation, hasGateways, kubectl, plugin, log } = context;
  const wasOff = (await api.send('DELETE', switchPathOf(installation), {}).catch(ignoreStatus(404))) !== undefined;
  const follow = `To follow that, run: ${kubectl} get gossiprings -A --watch`;
  if (!hasGateways)
    log('Ringfence is not off, but it has no gateways. Nothing protects the rings until you install it.');
  else if (!wasOff) log('Ringfence is already on.');
  else log(`Ringfence is on. Each ring advances from observe to its earlier stage, once each step is safe. ${follow}`);
  if ((await listOwnGateways(context)).some(({ ready }) => !ready))
    log(`WARNING: Not every gateway is ready, so new members may wait again. Fix the gateways, or run: ${plugin} off`);
  return EXIT.ok;
}

/** Sidecars and hosts ignore the switch, and would reject the members that lose their fences. */
async function lowerOtherFences(context: SwitchContext): Promise<boolean> {
  const { cluster, plugin, log } = context;
  const rings = await listOwnRings(context).catch(() => []);
  const statuses = rings.flatMap(({ status }) => readStatus(status) ?? []);
  const mixed = statuses.filter(({ otherStage = 'observe' }) => isBelow('accept', otherStage));
  const gateways = await listOwnGateways(context);
  const first = gateways.find(({ ready }) => ready);
  const lower = async (ring: string): Promise<boolean> => {
    const missed = first
      ? describeMissedMembers(await lowerRing(cluster, ring, gateways, first))
      : ['no gateway is ready'];
    for (const text of missed) log(`FAILED  ring ${ring}: ${text}`);
    const resume = `${plugin} stage accept --ring ${shellWord(ring)}`;
    if (missed.length === 0) log(`Lowered the sidecars and hosts of ring ${ring}. After \`on\`, run: ${resume}`);
    else log('Its sidecars or hosts may reject members. In one of them, run: ringfence stage observe --fleet --force');
    return missed.length === 0;
  };
  return (await Promise.all(mixed.map(({ ring = '' }) => lower(ring)))).every(Boolean);
}

/** Resolves with a sentence about what the user can do once Ringfence is off. */
async function createSwitch({ api, installation, hasGateways, plugin }: SwitchContext): Promise<string> {
  const namespace = await getObject(api, `/api/v1/namespaces/${installation.namespace}`);
  if (fieldsOf(fieldsOf(namespace)['status'])['phase'] !== 'Active') return 'Its namespace was deleted.';
  await api.send('POST', servicesPathOf(installation), offServiceOf(installation)).catch(ignoreStatus(409));
  if (hasGateways) return `To undo that, run: ${plugin} on`;
  return `The gateways are deleted, and a new installation would start off. To finish the removal, run: ${plugin} on`;
}
