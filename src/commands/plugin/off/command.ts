/** `kubectl ringfence off` and `kubectl ringfence on`. */

import { spawnSync } from 'node:child_process';
import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import { connect, PROXY_URL } from '../../check/connection.ts';
import { kubectlForwarder } from '../../check/port-forward.ts';
import { commandFor, kubectlFlags, type Target } from '../../check/target.ts';
import { defaultSettings } from '../../cli/check.ts';
import { RUN_LABEL } from '../../cli/removal/remover-pod.ts';
import { Removers } from '../../cli/removal/removers.ts';
import { type Cluster, describeCluster, resolveCluster } from '../context.ts';
import { GatewayScripts } from '../emergency/scripts.ts';
import type { GatewayFilter } from '../installation.ts';
import { note, pluginCommand, pluginError } from '../messages.ts';
import { PROBE_MAX_MS } from '../search.ts';
import { findRemains } from './find.ts';
import { deleteCommands, findCutOffPods, findStillWaiting, type NamedPod, WAIT_ENDS_WITHIN_MS } from './restarts.ts';
import { type SwitchContext, turnOff, turnOn } from './switch.ts';

export type OffFlags = Target & GatewayFilter & { readonly image?: string | undefined };

interface Context extends SwitchContext {
  readonly cluster: Cluster;
}

export function off(flags: OffFlags): Promise<number> {
  return withInstallation(flags, async (context) => {
    const { api, clock, cluster, installation } = context;
    const image = flags.image ?? installation.image;
    if (image === undefined && !installation.hasTraces) {
      throw pluginError(
        'found no such installation. If it was deleted, pass its image with --image to remove its leftover nftables rules. Otherwise, check --context, -n and --release',
      );
    }
    const waitEndsMs = clock.now() + WAIT_ENDS_WITHIN_MS;
    const removers = new Removers(api, clock, { ...installation, image });
    const interrupt = () => cleanUpAtExit(context, removers);
    process.once('exit', interrupt);
    const code = await turnOff(context, removers, new GatewayScripts(cluster)).finally(() =>
      process.off('exit', interrupt),
    );
    await printRestarts(context, waitEndsMs);
    return code;
  });
}

export function on(flags: OffFlags): Promise<number> {
  return withInstallation(flags, turnOn);
}

async function withInstallation(flags: OffFlags, act: (context: Context) => Promise<number>): Promise<number> {
  const cluster = await resolveCluster(flags);
  const { api } = await connect(cluster, process.platform, { isWritable: true });
  try {
    const installation = await findRemains(api, flags);
    note(`Using ${describeCluster(cluster)}, installation ${installation.namespace}/${installation.release}`);
    const log = (line: string) => void process.stdout.write(`${withoutProxy(line)}\n`);
    const kubectl = commandFor('kubectl', flags);
    return await act({ api, clock: SYSTEM_CLOCK, cluster, installation, kubectl, plugin: pluginCommand(flags), log });
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const [, verb, resource] = /cannot (\w+) resource "([^"]+)"/.exec(error.message) ?? [];
    if (verb === undefined) throw pluginError(withoutProxy(error.message));
    throw pluginError(
      `you lack the RBAC permission ${verb} on ${resource}. Ask for the permissions in docs/reference/kubectl-plugin.md`,
    );
  }
}

function withoutProxy(text: string): string {
  return text.replace(new RegExp(PROXY_URL, 'g'), '');
}

/** Ctrl-C has stopped kubectl's proxy too, and an exit handler cannot wait for a request. */
function cleanUpAtExit({ cluster, installation, plugin }: Context, { run, scratchNamespace }: Removers): void {
  note(`kubectl ringfence: interrupted. Some nodes may still filter gossip. To finish, run: ${plugin} off`);
  const remove = (...args: string[]) =>
    spawnSync('kubectl', [...kubectlFlags(cluster), 'delete', '--wait=false', ...args], { timeout: PROBE_MAX_MS });
  remove('pods', `--namespace=${installation.namespace}`, `--selector=${RUN_LABEL}=${run}`);
  if (scratchNamespace !== undefined) remove('namespace', scratchNamespace);
}

async function printRestarts(context: Context, waitEndsMs: number): Promise<void> {
  const { api, clock, cluster, installation, kubectl, log } = context;
  note('Looking for pods that need a restart');
  /** Resolves with whether there is no such pod. */
  const print = async (what: string, finding: Promise<readonly NamedPod[]>): Promise<boolean> => {
    const pods = await finding.catch(({ message }: Error) => log(`Could not look for pods that ${what}: ${message}`));
    if (pods === undefined || pods.length === 0) return pods !== undefined;
    log(`These pods ${what}, and need a restart:`);
    for (const command of deleteCommands(kubectl, pods)) log(command);
    return false;
  };
  const waiting = findStillWaiting(api, clock, installation.namespace, waitEndsMs);
  const isNoneWaiting = await print('still wait for a gateway', waiting);
  const forwarder = kubectlForwarder(cluster, clock);
  const options = { api, forwarder, clock, gateway: defaultSettings(), target: cluster, chart: '', onProgress() {} };
  const isNoneCutOff = await print('are still cut off from their ring', findCutOffPods(options));
  if (isNoneWaiting && isNoneCutOff) note('Found none.');
}
