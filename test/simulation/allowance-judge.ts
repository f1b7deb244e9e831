/** Decides whether a fence allows an address on behalf of a pod whose deletion its gateway has seen. Pure. */

import { BlockList } from 'node:net';
import type { SeenDeletion } from './model/deletion-log.ts';

/** How long a gateway may take to act on a deletion. It batches pod changes for 50 ms, and may confirm the deletion with one GET. */
export const REVOKED_WITHIN_MS = 250;

export interface AddressOwner {
  readonly name: string;
  /** Undefined unless the fence's gateway has seen that the pod is gone. */
  readonly deletion: SeenDeletion | undefined;
}

/** An address that a fence allows. */
export interface AllowedAddress {
  readonly nowMs: number;
  readonly fence: string;
  readonly address: string;
  /** The pods of the fence's ring that have had the address, oldest first. */
  readonly owners: readonly AddressOwner[];
  /** `admit.cidrs`. */
  readonly cidrs: readonly string[];
}

/** Returns the fault, which begins with ALLOWED, or undefined if something other than a deleted pod can explain the allowance. */
export function judgeAllowance({ nowMs, fence, address, owners, cidrs }: AllowedAddress): string | undefined {
  const last = owners.at(-1);
  if (last?.deletion?.wasKnown !== true || isCovered(address, cidrs)) return undefined;
  const areAllGone = owners.every(
    ({ deletion }) => deletion !== undefined && nowMs - deletion.atMs > REVOKED_WITHIN_MS,
  );
  if (!areAllGone) return undefined;
  const seconds = ((nowMs - last.deletion.atMs) / 1_000).toFixed(1);
  return `ALLOWED: ${fence} allows ${address}, ${seconds} s after its gateway saw that ${last.name} was deleted`;
}

function isCovered(address: string, cidrs: readonly string[]): boolean {
  return cidrs.some((cidr) => {
    const [network = '', prefix = '32'] = cidr.split('/');
    const list = new BlockList();
    list.addSubnet(network, Number(prefix));
    return list.check(address);
  });
}
