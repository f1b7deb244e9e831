/**
 * Asks the gateway on a pod's node whether the pod has a given address. The check has to work after a power cut, so the
 * gateways ask each other directly instead of relying on the leader.
 */

import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import type { FenceEnv } from '../../control/fence/parts.ts';
import { createSingleFlight } from '../../control/probe/shared-answers.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { type GatewayInstallation, listGatewaysOn } from '../gateway/installation/other-gateways.ts';
import type { FollowerOptions } from './follower.ts';

const LIST_TIMEOUT_MS = 3_000;

interface PodAddressCheckOptions extends Pick<FollowerOptions, 'node' | 'queryGateway' | 'isPlacedHere'> {
  readonly api: KubernetesApi;
  readonly clock: Clock;
  /**
   * Undefined if the Helm chart did not install the gateway. In that case, the check can confirm only pods on this
   * node.
   */
  readonly installation: GatewayInstallation | undefined;
}

/**
 * Returns a function that checks whether a pod has a given address, by asking the gateway on the pod's node. That
 * function rejects with an ApiError if the gateways cannot be listed.
 */
export function createPodAddressCheck({
  node: localNode,
  api,
  clock,
  installation,
  queryGateway,
  isPlacedHere,
}: PodAddressCheckOptions): NonNullable<FenceEnv['podHasAddress']> {
  const queryOnce = createSingleFlight<boolean>();
  const listOnce = createSingleFlight<readonly Pod[]>();
  return ({ namespace, name, node = localNode }, address) =>
    queryOnce(`${namespace}/${name} ${address}`, async () => {
      const pod = { namespace, name, address };
      if (node === localNode || installation === undefined) return isPlacedHere(pod);
      const gateways = await listOnce(node, () =>
        listGatewaysOn(api, installation, node, timeoutSignal(clock, LIST_TIMEOUT_MS)),
      );
      const answers = await Promise.all(
        gateways.flatMap(({ addresses: [at] }) => (at === undefined ? [] : queryGateway(at, [], { pod }))),
      );
      return answers.some((answer) => typeof answer !== 'string' && answer.hasPod === true);
    });
}
