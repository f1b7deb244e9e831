/** Parses the configuration's short notations: durations, `address:port` and DNS names. */
import { isIPv4, isIPv6 } from 'node:net';
import { parseCidr } from '../../core/policy/admission.ts';
import type { Endpoint } from '../../proxy/contract.ts';

const UNIT_MS = { ns: 1e-6, us: 1e-3, µs: 1e-3, ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const;
const DURATION_PART = `(\\d{1,15}(?:\\.\\d{1,9})?|\\.\\d{1,9})(${Object.keys(UNIT_MS).join('|')})`;

export const DURATION_PATTERN = new RegExp(`^(?:${DURATION_PART}){1,7}$`);

/** Reads a duration of Go or Prometheus (`500ms`, `1m30s`, `1.5h`, `1d`) as whole milliseconds; undefined for anything else. */
export function parseDuration(text: string): number | undefined {
  if (!DURATION_PATTERN.test(text)) return undefined;
  const parts = [...text.matchAll(new RegExp(DURATION_PART, 'g'))];
  return Math.round(
    parts.reduce((ms, [, amount, unit]) => ms + Number(amount) * UNIT_MS[unit as keyof typeof UNIT_MS], 0),
  );
}

/** Writes a duration in the largest unit that needs no fraction: 90000 is `90s`. */
export function formatDuration(ms: number): string {
  for (const unit of ['h', 'm', 's'] as const)
    if (ms > 0 && ms % UNIT_MS[unit] === 0) return `${ms / UNIT_MS[unit]}${unit}`;
  return `${ms}ms`;
}

/** Reads `10.0.0.1:7946` or `[fd00::1]:7946`; undefined when the address is no IP literal or the port is over 65535. */
export function parseEndpoint(text: string): Endpoint | undefined {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(text);
  const address = match?.[1] ?? match?.[2] ?? '';
  const port = Number(match?.[3] ?? -1);
  const fits = match?.[1] === undefined ? isIPv4(address) : isIPv6(address) && !address.includes('%');
  return fits && port >= 0 && port <= 65_535 ? { address, port } : undefined;
}

/** What dskit puts before a name in `memberlist.join_members`, to say what is looked up. */
const PREFIXES: readonly string[] = ['dns', 'dnssrv', 'dnssrvnoa'];
const LABEL = '[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?';
const EXAMPLE = 'gossip-ring.traces.svc.cluster.local';

/** A name of `admit.dns`: plain, or copied from dskit with a prefix and a port. Labels of SRV names start with an underscore. */
export const DNS_NAME_PATTERN = new RegExp(`^((${PREFIXES.join('|')})\\+)?${LABEL}(\\.${LABEL})*\\.?(:\\d{1,5})?$`);

/**
 * Reads a name of `admit.dns` that has no fault. `isService`: SRV records name its hosts. dskit's dnssrvnoa does not look the hosts up; a fence
 * does, to know their addresses. A port says nothing of who a peer is, and is left out.
 */
export function parseDnsName(text: string): { readonly name: string; readonly isService: boolean } {
  const [, prefix, name = ''] = /^(?:(\w+)\+)?([^:]*)/.exec(text) ?? [];
  return { name, isService: prefix === undefined ? name.startsWith('_') : prefix !== 'dns' };
}

/** What is wrong with a name of `admit.dns`; undefined when nothing is. */
export function dnsNameFault(text: string): string | undefined {
  const [, prefix, rest = ''] = /^(?:(.*?)\+)?(.*)$/s.exec(text) ?? [];
  if (prefix !== undefined && !PREFIXES.includes(prefix)) {
    return `must start with the name, or with ${PREFIXES.join('+, ')}+ as in dns+${EXAMPLE}:7946`;
  }
  if ((parseCidr(rest) ?? parseEndpoint(rest)) !== undefined) return 'is an address: it belongs in admit.cidrs';
  const port = /:([^:]*)$/.exec(rest)?.[1];
  if (port !== undefined && !(/^\d{1,5}$/.test(port) && Number(port) <= 65_535)) {
    return `must have a port after its colon, as in ${EXAMPLE}:7946, or no colon`;
  }
  return DNS_NAME_PATTERN.test(text) ? undefined : `is not a DNS name such as ${EXAMPLE}`;
}
