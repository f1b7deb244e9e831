/**
 * The nftables sets of a pod's own addresses. The rules use these sets to decide whether a destination is local,
 * because many node images lack the kernel modules for nftables' `fib` lookup. The rules add missing addresses
 * themselves (pod-hooks.ts), and an address stays until the rules are replaced. `intercept --print` leaves the sets
 * empty.
 */
import { FAMILIES } from '../hold/rule-parts.ts';

export const OWN_ADDRESS_SETS = FAMILIES.map(({ v }) => `\n  set own${v} { type ipv${v}_addr; flags dynamic; }`).join(
  '',
);

/** A packet's destination is in the pod if one of these conditions holds. */
export const IS_FOR_POD = [
  'ip daddr 127.0.0.0/8',
  'ip6 daddr ::1',
  ...FAMILIES.map(({ ip, v }) => `${ip} daddr @own${v}`),
];

/**
 * Returns the lines of an nftables file that add the pod's addresses to the sets `own4` and `own6`. If an address is
 * missing from its set, the rules drop the first packet for that address.
 */
export function addOwnAddresses(table: string, addresses: readonly string[]): readonly string[] {
  return addresses.map((address) => `add element ${table} own${address.includes(':') ? 6 : 4} { ${address} }`);
}
