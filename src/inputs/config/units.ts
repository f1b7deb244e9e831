/** Parses the configuration's short notations: durations, `address:port` and DNS names. */
import { isIPv4, isIPv6 } from 'node:net';
import { parseCidr } from '../../core/policy/admission.ts';
import type { Endpoint } from '../../proxy/contract.ts';

const UNIT_MS = { ns: 1e-6, us: 1e-3, µs: 1e-3, ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const;
const DURATION_PART = `(\\d{1,15}(?:\\.\\d{1,9})?|\\.\\d{1,9})(${Object.keys(UNIT_MS).join('|')})`;

export const DURATION_PATTERN = new RegExp(`^(?:${DURATION_PART}){1,7}$`);

/**
 * Parses a Go or Prometheus duration (`500ms`, `1m30s`, `1.5h`, `1d`) into whole milliseconds. Returns undefined if it
 * is invalid.
 */
export function parseDuration(text: string): number | undefined {
  if (!DURATION_PATTERN.test(text)) return undefined;
  const parts = [...text.matchAll(new RegExp(DURATION_PART, 'g'))];
  return Math.round(
    parts.reduce((ms, [, amount, unit]) => ms + Number(amount) * UNIT_MS[unit as keyof typeof UNIT_MS], 0),
  );
}

/** Formats a duration in the largest unit that needs no fraction. For example, 90000 becomes `90s`. */
export function formatDuration(ms: number): string {
  for (const unit of ['h', 'm', 's'] as const)
    if (ms > 0 && ms % UNIT_MS[unit] === 0) return `${ms / UNIT_MS[unit]}${unit}`;
  return `${ms}ms`;
}

/**
 * Parses `10.0.0.1:7946` or `[fd00::1]:7946`. Returns undefined if the address is not an IP literal or the port exceeds
 * 65535.
 */
export function parseEndpoint(text: string): Endpoint | undefined {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(text);
  const address = match?.[1] ?? match?.[2] ?? '';
  const port = Number(match?.[3] ?? -1);
  const fits = match?.[1] === undefined ? isIPv4(address) : isIPv6(address) && !address.includes('%');
  return fits && port >= 0 && port <= 65_535 ? { address, port } : undefined;
}

/** The prefixes with which dskit selects the type of DNS look-up in `memberlist.join_members`. */
const PREFIXES: readonly string[] = ['dns', 'dnssrv', 'dnssrvnoa'];
const LABEL = '[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?';
const EXAMPLE = 'gossip-ring.traces.svc.cluster.local';

/**
 * An `admit.dns` entry: a plain name, or dskit's notation with a prefix and a port. DNS labels may start with an
 * underscore, as in SRV names.
 */
export const DNS_NAME_PATTERN = new RegExp(`^((${PREFIXES.join('|')})\\+)?${LABEL}(\\.${LABEL})*\\.?(:\\d{1,5})?$`);

/**
 * Parses a valid `admit.dns` entry. `isService` means that the hosts come from SRV records. With the prefix
 * `dnssrvnoa+`, dskit does not resolve those hosts. A fence always resolves them, because it needs their addresses. Any
 * port in the entry is dropped, because a port does not identify a peer.
 */
export function parseDnsName(text: string): { readonly name: string; readonly isService: boolean } {
  const [, prefix, name = ''] = /^(?:(\w+)\+)?([^:]*)/.exec(text) ?? [];
  return { name, isService: prefix === undefined ? name.startsWith('_') : prefix !== 'dns' };
}

/** Returns what is wrong with an `admit.dns` entry, or undefined if it is valid. */
export function dnsNameFault(text: string): string | undefined {
  const [, prefix, rest = ''] = /^(?:(.*?)\+)?(.*)$/s.exec(text) ?? [];
  if (prefix !== undefined && !PREFIXES.includes(prefix)) {
    return `must be a DNS name, either without a prefix or with one of ${PREFIXES.join('+, ')}+, as in dns+${EXAMPLE}:7946`;
  }
  if ((parseCidr(rest) ?? parseEndpoint(rest)) !== undefined) return 'is an address: it belongs in admit.cidrs';
  const port = /:([^:]*)$/.exec(rest)?.[1];
  if (port !== undefined && !(/^\d{1,5}$/.test(port) && Number(port) <= 65_535)) {
    return `must have a port after its colon, as in ${EXAMPLE}:7946; if you need no port, remove the colon`;
  }
  return DNS_NAME_PATTERN.test(text) ? undefined : `is not a DNS name such as ${EXAMPLE}`;
}
