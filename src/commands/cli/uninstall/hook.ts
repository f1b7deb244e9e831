/** `ringfence uninstall-hook`. The chart's templates/remove.yaml runs each step as a Job, and sets the environment. */

import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { createApi, settingsInPod } from '../../../inputs/kubernetes/api.ts';
import { type HookedInstallation, POLICY_DELAY_MS, retryFor } from './installation.ts';
import { lowerRings } from './lower.ts';
import { removeAllRules } from './remove.ts';

export type HookStep = 'lower' | 'remove';

type Environment = Readonly<Record<string, string | undefined>>;

/** How long the second step waits for the nodes, unless the variable SECONDS is set. */
const TIMEOUT_S = 120;

/** Throws a CliError outside the chart's Jobs. */
export function uninstallHook(step: HookStep): Promise<number> {
  const { NAMESPACE: namespace, NAME: name, RINGFENCE_TOKEN: token = '' } = process.env;
  const settings = settingsInPod(process.env);
  if (settings === undefined || namespace === undefined || name === undefined) {
    throw new CliError(EXIT.usage, [
      'ringfence: only the Helm chart runs this command. To uninstall, use helm uninstall',
    ]);
  }
  const log = (line: string) => void process.stdout.write(`${line}\n`);
  return runHookStep(step, { api: createApi(settings, SYSTEM_CLOCK), namespace, name, token, log }, process.env);
}

/** Resolves with the exit code. Never rejects. */
export async function runHookStep(step: HookStep, installation: HookedInstallation, env: Environment): Promise<number> {
  try {
    return await (step === 'lower' ? lower(installation, env) : remove(installation, env));
  } catch (error) {
    installation.log(`Ringfence was not uninstalled, and filtering may be off. ${oneLine((error as Error).message)}`);
    return EXIT.failure;
  }
}

async function lower(installation: HookedInstallation, { GATE }: Environment): Promise<number> {
  await lowerRings(installation);
  if (GATE === undefined) return EXIT.ok;
  // Argo CD has already started the other hooks, which wait until this key is gone (templates/remove-gate.yaml).
  const path = `/api/v1/namespaces/${installation.namespace}/configmaps/${GATE}`;
  await retryFor(POLICY_DELAY_MS, () => installation.api.send('PATCH', path, { data: { closed: null } }));
  return EXIT.ok;
}

async function remove(installation: HookedInstallation, env: Environment): Promise<number> {
  const { namespace, log } = installation;
  const left = await removeAllRules(installation, Number(env['SECONDS'] ?? TIMEOUT_S) * 1_000);
  if (left.length === 0) return EXIT.ok;
  log(
    'These nodes still have nftables rules, which can block gossip. Run the command for each node that still exists:',
  );
  for (const node of left) {
    // The runtimes use /var/run/netns. On most nodes, /var/run is an absolute link to /run, which leads out of the
    // debug pod's /host. On k3d, it is a separate directory.
    const directory = env['NETNS_DIR'] ?? (node.startsWith('k3d-') ? '/var/run/netns' : '/run/netns');
    const debug = `kubectl debug node/${node} -n ${namespace} -it --profile=sysadmin --image=${env['IMAGE']}`;
    log(`${debug} -- ringfence gateway --remove --netns /host${directory}`);
  }
  log(`Then: helm uninstall ${env['RELEASE']} -n ${namespace} --no-hooks`);
  return EXIT.failure;
}
