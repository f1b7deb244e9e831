/** `ringfence uninstall-hook`. The chart's templates/remove.yaml runs it as a Job, and sets the environment. */

import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { CliError, EXIT } from '../../../base/process/exit.ts';
import { createApi, settingsInPod } from '../../../inputs/kubernetes/api.ts';
import { runHook } from './hook.ts';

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
  const keepAlive = setInterval(() => {}, 60_000);
  const api = createApi(settings, SYSTEM_CLOCK);
  return runHook({ api, clock: SYSTEM_CLOCK, installation, log }).finally(() => clearInterval(keepAlive));
}
