/** Confirms that the running gateways have seen the switch, and takes those that have not through the same steps. */

import { sleep } from '../../../base/process/clock.ts';
import { nodeNameOf, type Pod } from '../../../inputs/kubernetes/pod.ts';
import { OFF_WITHIN_MS } from '../../../modes/gateway/installation/wind-down.ts';
import { listOwnGateways } from '../../cli/removal/installation.ts';
import type { AllowOn, StopOutcome } from '../../cli/removal/rounds.ts';
import { lowerInGateway, retireGateway, survey } from '../emergency/scripts.ts';
import { sweep } from '../emergency/sweep.ts';
import type { SwitchContext } from './context.ts';
import { printRestarts } from './restarts.ts';

/** How long a gateway takes to remove its rules once it has begun. */
const REMOVAL_MS = 2_000;

export async function stopGateways(
  context: SwitchContext,
  pods: readonly Pod[],
  allowOn: AllowOn,
): Promise<StopOutcome> {
  const { clock, cluster } = context;
  const running = pods.filter((pod) => pod.running);
  const errors = new Map<Pod, string>();
  const inEach = (some: readonly Pod[], act: (pod: Pod) => Promise<unknown>) =>
    sweep(some, (pod) => act(pod).catch(({ message }: Error) => errors.set(pod, message)), clock);

  const first = running.find(({ ready }) => ready);
  const reports = first && (await survey(cluster, first, running));
  const unconfirmed = running.filter((pod) => !reports?.get(pod)?.isOff);
  const unaware: Pod[] = [];
  await inEach(unconfirmed, (pod) => lowerInGateway(cluster, pod).then(({ isOff }) => isOff || unaware.push(pod)));
  const pauseMs = errors.size < running.length ? OFF_WITHIN_MS + REMOVAL_MS : 0;
  const retiring = sleep(clock, pauseMs).then(() => inEach(unaware, (pod) => retireGateway(cluster, pod)));
  await Promise.all([allowOn([...errors.keys()].map(nodeNameOf)), retiring]);
  const heading = 'These gateways did not see the switch, and fence nothing until they restart. After `on`, run:';
  printRestarts(context, heading, unaware);

  // A gateway may have crashed in the meantime. One that crashes repeatedly is ready for moments.
  const current = await listOwnGateways(context);
  const readyUids = new Set(current.filter(({ ready, leaving }) => ready && !leaving).map(({ uid }) => uid));
  const stillReady = running.filter(({ uid }) => readyUids.has(uid));
  const failed = stillReady.filter((pod) => errors.has(pod));
  return {
    cleaned: stillReady.filter((pod) => !errors.has(pod)).map(nodeNameOf),
    failures: new Map(failed.map((pod) => [nodeNameOf(pod), `its gateway did not confirm: ${errors.get(pod)}`])),
  };
}
