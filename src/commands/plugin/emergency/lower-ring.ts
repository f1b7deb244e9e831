/**
 * The emergency command, `stage observe --force`. One gateway passes it on to the others, which is fast at any scale.
 * The plugin runs it with `kubectl exec` in each gateway that does not confirm, because a NetworkPolicy or an outage
 * may have cut the gateways off from each other or from the API server.
 *
 * Fences that are two stages apart drop each other's gossip. So the plugin first finds out which gateways are cut off,
 * and then starts both routes together.
 */

import { SYSTEM_CLOCK, within } from '../../../base/process/clock.ts';
import { count } from '../../../base/terminal/text.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { Target } from '../../check/target.ts';
import { likelyNodes, onNodesFirst } from '../likely-nodes.ts';
import { note } from '../messages.ts';
import type { RingResult } from './result.ts';
import { type GatewayChange, lowerInGateway, runFleetCommand, SURVEY_SILENCE_MS, survey } from './scripts.ts';
import { SWEEP_LANES, sweep } from './sweep.ts';

/** How long the `--fleet` command gets before the plugin checks on the gateways that it should have reached. */
const CONFIRM_AFTER_MS = 1_500;

/** `gateways` are all those of the installation, and `first` is one that responds. Never rejects. */
export async function lowerRing(
  target: Target,
  ring: string,
  gateways: readonly Pod[],
  first: Pod,
): Promise<RingResult> {
  const running = gateways.filter((pod) => pod.running);
  const isLarge = running.length > SWEEP_LANES;
  const likely = isLarge ? within(SYSTEM_CLOCK, SURVEY_SILENCE_MS, likelyNodes(target, { ring })) : undefined;
  const reports = await survey(target, first, running);
  const changes = new Map<Pod, GatewayChange>();
  const errors = new Map(gateways.filter((pod) => !pod.running).map((pod) => [pod, 'it is not running']));
  const ringIn = (report?: Pick<GatewayChange, 'rings'>) => report?.rings.find(({ name }) => name === ring);
  const fleetIn = (pod?: Pod) => pod && runFleetCommand(target, pod, ring).catch((error: Error) => error);
  const lowerDirectly = async (pods: readonly Pod[]): Promise<void> => {
    if (pods.length > 0) note(`Running the command directly in ${count(pods.length, 'gateway')}`);
    const visit = (pod: Pod) =>
      lowerInGateway(target, pod, ring).then(
        (change) => changes.set(pod, change),
        ({ message }: Error) => errors.set(pod, message),
      );
    await sweep(onNodesFirst(pods, (await likely) ?? []), visit, SYSTEM_CLOCK);
  };

  const involved = running.filter((pod) => ringIn(reports.get(pod)));
  const firstAttempt = fleetIn(involved.includes(first) ? first : involved[0]);
  const confirm = async (): Promise<void> => {
    if (firstAttempt === undefined) return;
    await within(SYSTEM_CLOCK, CONFIRM_AFTER_MS, firstAttempt);
    const again = await survey(target, first, involved);
    await lowerDirectly(involved.filter((pod) => !ringIn(again.get(pod))?.isLowered));
  };
  await Promise.all([lowerDirectly(running.filter((pod) => !reports.has(pod))), confirm()]);

  // Only the `--fleet` command reaches members with sidecars. If it has not run, a contacted gateway runs it now.
  let fleet = await firstAttempt;
  if (fleet === undefined || fleet instanceof Error)
    fleet = (await fleetIn(running.find((pod) => ringIn(changes.get(pod))))) ?? fleet;
  return { ring, gateways, reports, changes, errors, fleet };
}
