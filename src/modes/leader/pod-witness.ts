/**
 * Queries the gateway on a pod's node for whether the pod has a given address. It works without a leader, because it is
 * needed after power cuts.
 */

import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import type { FenceEnv } from '../../control/fence/parts.ts';
import { shareAnswers } from '../../control/probe/shared-answers.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { listGatewaysOn } from '../gateway/other-gateways.ts';
import type { Installation } from './coordination.ts';
import type { FollowerOptions } from './follower.ts';

const LIST_WITHIN_MS = 3_000;

interface WitnessOptions extends Pick<FollowerOptions, 'node' | 'ask' | 'isPlacedHere'> {
  readonly api: KubernetesApi;
  readonly clock: Clock;
  /** Undefined if the chart did not install the gateway. Only pods on this node can then be confirmed. */
  readonly installation: Installation | undefined;
}

/** The returned function rejects with an ApiError if the gateways cannot be listed. */
export function createPodWitness({
  node: here,
  api,
  clock,
  installation,
  ask,
  isPlacedHere,
}: WitnessOptions): NonNullable<FenceEnv['podHasAddress']> {
  const [askOnce, listOnce] = [shareAnswers<boolean>(), shareAnswers<readonly Pod[]>()];
  return ({ namespace, name, node = here }, address) =>
    askOnce(`${namespace}/${name} ${address}`, async () => {
      const pod = { namespace, name, address };
      if (node === here || installation === undefined) return isPlacedHere(pod);
      const gateways = await listOnce(node, () =>
        listGatewaysOn(api, installation, node, timeoutSignal(clock, LIST_WITHIN_MS)),
      );
      const answers = await Promise.all(
        gateways.flatMap(({ addresses: [at] }) => (at === undefined ? [] : ask(at, [], pod))),
      );
      return answers.some((answer) => typeof answer !== 'string' && answer.hasPod === true);
    });
}
