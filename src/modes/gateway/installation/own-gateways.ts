/**
 * Recognises this installation's gateways by their addresses. A gateway of 0.4.0 does not sign its reads, and neither
 * do the commands in its pod. An upgrade, a rollback and the emergency command depend on those reads.
 */

import { type Clock, timeoutSignal } from '../../../base/process/clock.ts';
import { createSingleFlight } from '../../../control/probe/shared-answers.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import { type GatewayInstallation, listGatewaysAt } from './other-gateways.ts';
import { findGatewaysOnNode, type PredecessorOptions } from './predecessors.ts';

/** A new gateway waits 2.5 s for its predecessor's response, and the fallback needs some of that time. */
export const GATEWAY_LOOKUP_TIMEOUT_MS = 1_000;
/** Any pod can cause a lookup, so each address causes at most one in this time. */
export const GATEWAY_LOOKUP_LIFE_MS = 2_000;

export interface OwnGatewaysOptions extends Pick<PredecessorOptions, 'addresses' | 'namespaces'> {
  readonly api: KubernetesApi;
  readonly clock: Clock;
  readonly installation: GatewayInstallation;
  /** The gateways that share a ring with this one, according to the leader's last request. */
  reported(): readonly { readonly address: string }[];
}

/**
 * Returns a function that never rejects. It asks the API server on demand, because with a watch, every gateway would
 * receive every change of every other gateway.
 */
export function createOwnGatewayCheck(options: OwnGatewaysOptions): (address: string) => Promise<boolean> {
  const { api, clock, installation, reported } = options;
  const lookups = new Map<string, Promise<boolean>>();
  const findOnce = createSingleFlight<Awaited<ReturnType<typeof findGatewaysOnNode>>>();

  const lookUp = async (address: string): Promise<boolean> => {
    try {
      const pods = await listGatewaysAt(api, installation, address, timeoutSignal(clock, GATEWAY_LOOKUP_TIMEOUT_MS));
      // A finished pod still lists its address, which another pod may have by now.
      return pods.some(({ finished }) => !finished);
    } catch {
      if (reported().some((gateway) => gateway.address === address)) return true;
      const local = await findOnce('', () => findGatewaysOnNode(installation, options)).catch(() => []);
      return local.some(({ addresses }) => addresses.includes(address));
    }
  };

  return (address) =>
    lookups.getOrInsertComputed(address, () =>
      lookUp(address).finally(() => clock.after(GATEWAY_LOOKUP_LIFE_MS, () => lookups.delete(address))),
    );
}
