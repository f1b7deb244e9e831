/** Confirms that the running gateways have seen the switch, and takes those that have not through the same steps. */

import { sleep } from '../../../base/process/clock.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { OFF_WITHIN_MS } from '../../../modes/gateway/wind-down.ts';
import { listOwnGateways } from '../../cli/removal/installation.ts';
import type { StopOutcome } from '../../cli/removal/rounds.ts';
import { refusalIn } from '../emergency/result.ts';
import { lowerInGateway, survey } from '../emergency/scripts.ts';
import { sweep } from '../emergency/sweep.ts';
import { execArgs } from '../exec.ts';
import { queryKubectl } from '../kubectl.ts';
import type { SwitchContext } from './context.ts';
import { printRestarts } from './restarts.ts';

/** How long a gateway takes to remove its rules once it has begun. */
const REMOVAL_MS = 2_000;

export async function stopGateways(context: SwitchContext, gateways: readonly Pod[]): Promise<StopOutcome> {
  const { clock, cluster } = context;
  const running = gateways.filter((pod) => pod.running);
  const first = running.find(({ ready }) => ready);
  const errors = new Map<string, string | undefined>(running.map(({ uid }) => [uid, undefined]));
  const inEach = (pods: readonly Pod[], act: (pod: Pod) => Promise<unknown>) =>
    sweep(pods, (pod) => act(pod).catch(({ message }: Error) => errors.set(pod.uid, message)), clock);

  const reports = first && (await survey(cluster, first, running));
  const unconfirmed = running.filter((pod) => !reports?.get(pod)?.isOff);
  const unaware: Pod[] = [];
  await inEach(unconfirmed, async (pod) => {
    const { isOff, fences } = await lowerInGateway(cluster, pod);
    if (!isOff) unaware.push(pod);
    errors.set(pod.uid, refusalIn(fences));
  });
  if ([...errors.values()].includes(undefined)) await sleep(clock, OFF_WITHIN_MS + REMOVAL_MS);
  await inEach(unaware, (pod) => queryKubectl(cluster, execArgs(pod, [], ['ringfence', 'gateway', '--remove'])));
  const heading = 'These gateways did not see the switch, and fence nothing until they restart. After `on`, run:';
  printRestarts(context, heading, unaware);

  // A gateway may have crashed in the meantime. One that crashes repeatedly is ready for moments.
  const outcome: StopOutcome = new Map();
  for (const { uid, node = '', ready, leaving } of await listOwnGateways(context)) {
    if (!ready || leaving || !errors.has(uid)) continue;
    const error = errors.get(uid);
    outcome.set(node, outcome.get(node) ?? (error && `its gateway is ready, but did not confirm: ${error}`));
  }
  return outcome;
}
