/** Turns an installation off and on, and reports the outcome line by line. */

import type { Clock } from '../../../base/process/clock.ts';
import { EXIT } from '../../../base/process/exit.ts';
import { count } from '../../../base/terminal/text.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import { offServiceOf, servicesPathOf } from '../../../inputs/kubernetes/off-switch.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { markGossipRings } from '../../../modes/leader/off-status.ts';
import { someOf } from '../../check/some-of.ts';
import {
  type ClusterApi,
  getObject,
  ignoreStatus,
  listOwnGateways,
  listOwnRings,
  switchPathOf,
} from '../../cli/removal/installation.ts';
import { createNamespace, type Removers } from '../../cli/removal/removers.ts';
import { failureLines, removeInRounds } from '../../cli/removal/rounds.ts';
import type { FoundInstallation } from './find.ts';
import { deleteCommands } from './restarts.ts';
import { type OffScripts, SwitchedGateways } from './running-gateways.ts';

export interface SwitchContext {
  readonly api: ClusterApi;
  readonly clock: Clock;
  readonly installation: FoundInstallation;
  /** The start of printed kubectl commands, and of printed plugin commands. */
  readonly kubectl: string;
  readonly plugin: string;
  log(line: string): void;
}

/** Resolves with the exit code. Rejects with an ApiError. */
export async function turnOff(context: SwitchContext, removers: Removers, scripts: OffScripts): Promise<number> {
  const { api, clock, installation, kubectl, plugin, log } = context;
  const nextStep = await createSwitch(context);
  log('Turning off filtering on all nodes. This takes up to a minute.');
  const gateways = new SwitchedGateways(api, scripts, clock);
  const result = await removeInRounds(api, installation, removers, gateways).finally(() =>
    removers.cleanUp().catch(({ message }: Error) => log(`Could not delete the one-off pods: ${message}`)),
  );
  const unmarked = await listOwnRings(api, installation)
    .then((rings) => markGossipRings(api, rings, 'Off', clock.wallNow()))
    .catch(({ message }: Error) => [message]);
  if (unmarked.length > 0) log(`Could not mark every GossipRing as Off: ${unmarked[0]}`);
  if (gateways.retired.length > 0) {
    log(
      `Retired ${count(gateways.retired.length, 'gateway')} that did not see the switch, as with 0.4.0 or without the API server. They fence nothing until they restart. After \`on\`, run:`,
    );
    for (const command of deleteCommands(kubectl, gateways.retired)) log(command);
  }
  if ((await listOwnGateways(api, installation)).some(ignoresSwitch))
    log('WARNING: Gateways of 0.4.0 ignore the switch, and filter again if they restart. Upgrade or uninstall them.');
  if (result.failures.size === 0) {
    log(`Ringfence is off, and no node filters gossip. ${nextStep}`);
    return EXIT.ok;
  }
  for (const line of failureLines(result)) log(line);
  log(
    `Ringfence is off, but ${count(result.failures.size, 'node')} may still filter gossip. To try again, run: ${plugin} off`,
  );
  return EXIT.failure;
}

/** Resolves with a sentence about what the user can do once Ringfence is off. */
async function createSwitch({ api, installation, kubectl, plugin }: SwitchContext): Promise<string> {
  const { namespace, hasGateways } = installation;
  const existing = await getObject(api, `/api/v1/namespaces/${namespace}`);
  if (fieldsOf(fieldsOf(existing)['status'])['phase'] === 'Terminating') return 'Its namespace is being deleted.';
  if (existing === undefined) await createNamespace(api, namespace).catch(ignoreStatus(409));
  await api.send('POST', servicesPathOf(installation), offServiceOf(installation)).catch(ignoreStatus(409));
  if (hasGateways) return `To undo that, run: ${plugin} on`;
  const finish = existing === undefined ? `${kubectl} delete namespace ${namespace}` : `${plugin} on`;
  return `The gateways are deleted, and a new installation would start off. To finish the removal, run: ${finish}`;
}

/** Resolves with the exit code. Rejects with an ApiError. */
export async function turnOn({ api, installation, kubectl, plugin, log }: SwitchContext): Promise<number> {
  const wasOff = (await api.send('DELETE', switchPathOf(installation), {}).catch(ignoreStatus(404))) !== undefined;
  if (!installation.hasGateways) {
    log(
      `Ringfence is ${wasOff ? 'no longer' : 'not'} off, but it has no gateways. Nothing protects the rings until you install it.`,
    );
    return EXIT.ok;
  }
  log(
    wasOff
      ? `Ringfence is on. Each ring starts at observe, and advances to its earlier stage once each step is safe. To follow that, run: ${kubectl} get gossiprings -A --watch`
      : 'Ringfence is already on.',
  );
  const gateways = await listOwnGateways(api, installation);
  const served = new Set(gateways.filter(({ ready }) => ready).map(nodeOf));
  const unserved = [...new Set(gateways.map(nodeOf))].filter((node) => !served.has(node));
  if (served.size === 0 || unserved.length > 0) {
    const where = served.size === 0 ? '' : ` on ${someOf(unserved)}`;
    log(
      `WARNING: No gateway is ready${where}, so new members wait for their fences again. Fix the gateways, or run: ${plugin} off`,
    );
  }
  return EXIT.ok;
}

function ignoresSwitch({ labels }: Pod): boolean {
  return /^0\.[0-4]\./.test(labels['app.kubernetes.io/version'] ?? '');
}

function nodeOf({ node, unschedulable, name }: Pod): string {
  return node ?? unschedulable?.node ?? name;
}
