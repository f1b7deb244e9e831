/** Asks the cluster's DNS whether a Service exists. This needs no credentials. */

import { Resolver } from 'node:dns/promises';
import { readFile } from 'node:fs/promises';

/** `unknown` means that no DNS server of the cluster has answered. */
export type ServicePresence = 'present' | 'absent' | 'unknown';

/** Every cluster has this Service. A DNS server that denies it is not the cluster's, or has not loaded the Services. */
const API_SERVICE = 'kubernetes.default.svc';
/** No namespace has this Service. A DNS server that resolves it has a wildcard record, so its answers prove nothing. */
const UNUSED_NAME = 'ringfence-wildcard-check';

const DEFAULT_DOMAIN = 'cluster.local';
const QUERY_TIMEOUT_MS = 2_000;

/** Whether `name` has the form NAME.NAMESPACE.svc. */
export function isServiceName(name: string): boolean {
  return /^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.){2}svc$/.test(name);
}

/**
 * Looks up a Service that has a ClusterIP. `name` has the form NAME.NAMESPACE.svc. Never rejects.
 *
 * It does not use getaddrinfo, which cannot be cancelled, and does not say which server or search domain answered.
 */
export async function lookUpService(name: string, signal: AbortSignal): Promise<ServicePresence> {
  const domains = clusterDomainsIn(await readFile('/etc/resolv.conf', 'utf8').catch(() => ''));
  return lookUpServiceAt(new Resolver().getServers(), domains, name, signal);
}

/** Returns the possible cluster domains. The kubelet adds `svc.DOMAIN` to a pod's search list. */
export function clusterDomainsIn(resolvConf: string): readonly string[] {
  const [, searchList = ''] = [...resolvConf.matchAll(/^search\s+(.*)$/gm)].at(-1) ?? [];
  const domains = searchList.split(/\s+/).flatMap((entry) => /^svc\.(.+?)\.?$/.exec(entry)?.[1] ?? []);
  return [...new Set([...domains, DEFAULT_DOMAIN])];
}

/** Asks each server by itself, because `dnsConfig` can add servers that do not know the cluster. */
export async function lookUpServiceAt(
  servers: readonly string[],
  domains: readonly string[],
  name: string,
  signal: AbortSignal,
): Promise<ServicePresence> {
  const unusedService = name.replace(/^[^.]+/, UNUSED_NAME);
  for (const server of servers) {
    for (const domain of domains) {
      const query = (service: string): Promise<ServicePresence> => queryAddress(server, `${service}.${domain}`, signal);
      const answer = await query(name);
      if (answer === 'present' && (await query(unusedService)) === 'absent') return 'present';
      if (answer === 'absent' && (await query(API_SERVICE)) === 'present') return 'absent';
    }
  }
  return 'unknown';
}

/** Some servers answer a missing name like a missing record type, so only an address shows that the name exists. */
async function queryAddress(server: string, name: string, signal: AbortSignal): Promise<ServicePresence> {
  const resolver = new Resolver({ timeout: QUERY_TIMEOUT_MS, tries: 1 });
  const cancel = (): void => resolver.cancel();
  signal.addEventListener('abort', cancel);
  try {
    resolver.setServers([server]);
    for (const type of ['A', 'AAAA'] as const) {
      signal.throwIfAborted();
      if (await resolver.resolve(name, type).then(() => true, falseIfNoRecord)) return 'present';
    }
    return 'absent';
  } catch {
    return 'unknown';
  } finally {
    signal.removeEventListener('abort', cancel);
  }
}

function falseIfNoRecord(error: NodeJS.ErrnoException): false {
  if (error.code === 'ENOTFOUND' || error.code === 'ENODATA') return false;
  throw error;
}
