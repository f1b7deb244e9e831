/** The ports that DNS and the API server list for a ring's addresses. */

import { canonicalAddress } from '../../core/policy/admission.ts';

export interface ListedEndpoint {
  readonly address: string;
  readonly port: number;
}

export class PortListing {
  readonly #byAddress = new Map<string, number[]>();
  readonly #ports = new Set<number>();

  constructor(endpoints: readonly ListedEndpoint[]) {
    for (const endpoint of endpoints) {
      const address = canonicalAddress(endpoint.address);
      if (address === undefined || endpoint.port === 0) continue;
      this.#byAddress.getOrInsert(address, []).push(endpoint.port);
      this.#ports.add(endpoint.port);
    }
  }

  /**
   * Returns the gossip port at the address, or undefined if this source does not say. `knownPorts` are the ports that
   * the fence is configured with, its own port first. If the address has several ports, those take precedence.
   *
   * An SRV name on the allowlist may describe another service of the members, such as gRPC. So a source counts only if
   * it lists one of `knownPorts` somewhere.
   */
  gossipPortAt(address: string, knownPorts: readonly number[]): number | undefined {
    const ports = this.#byAddress.get(address);
    if (ports === undefined || !knownPorts.some((port) => this.#ports.has(port))) return undefined;
    return knownPorts.find((port) => ports.includes(port)) ?? ports.reduce((a, b) => Math.min(a, b));
  }
}
