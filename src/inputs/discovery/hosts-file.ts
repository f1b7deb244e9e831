/** Reads the hosts file as Go's resolver does. */
import { readFile, stat } from 'node:fs/promises';
import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';

export const HOSTS_FILE = '/etc/hosts';

/** The addresses of each name. The keys come from `hostsKeyOf`. */
export type HostsTable = ReadonlyMap<string, readonly string[]>;

/** Debian and Ubuntu list a host's own name at this address. No member uses it. */
const OWN_NAME_ADDRESS = '127.0.1.1';

/** As in Go, a final dot matters only in a name with one label: `alpha.` is a top-level domain, and not `alpha`. */
export function hostsKeyOf(name: string): string {
  return name.toLowerCase().replace(/(\..+)\.$/, '$1');
}

/** A name gets the addresses of all lines that list it. Invalid lines are ignored. */
export function parseHosts(text: string): HostsTable {
  const table = new Map<string, string[]>();
  for (const line of text.split('\n')) {
    const [address = '', ...names] = line.replace(/#.*/s, '').trim().split(/\s+/);
    if (isIP(address) === 0) continue;
    for (const name of names.map(hostsKeyOf)) table.getOrInsert(name, []).push(address);
  }
  return table;
}

/**
 * Returns a function that reads the file, and never rejects. The file can have megabytes, so it is parsed only when it
 * has changed. After a temporary error, the previous contents apply.
 */
export function createHostsReader(file = HOSTS_FILE): () => Promise<HostsTable> {
  let cached: { readonly version: string; readonly table: HostsTable } = { version: '', table: new Map() };
  return async () => {
    try {
      const { ino, size, ctimeMs } = await stat(file);
      const version = `${ino} ${size} ${ctimeMs}`;
      if (version !== cached.version) cached = { version, table: parseHosts(await readFile(file, 'latin1')) };
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if (code === 'ENOENT' || code === 'EACCES') cached = { version: '', table: new Map() };
    }
    return cached.table;
  };
}

/**
 * A name at a loopback address is this host, whose member the others know by one of its real addresses. Returns the
 * addresses that the entry stands for, and which of them are only candidates.
 */
export function expandOwnName(listed: readonly string[]): { addresses: string[]; optional: string[] } {
  const isLoopback = (address: string): boolean => address.startsWith('127.') || address === '::1';
  const real = listed.filter((address) => !isLoopback(address));
  if (real.length > 0) return { addresses: real, optional: [] };
  const own = Object.values(networkInterfaces())
    .flatMap((rows = []) => rows.filter(({ internal, scopeid }) => !internal && !scopeid))
    .map(({ address }) => address);
  return { addresses: [...listed.filter((address) => address !== OWN_NAME_ADDRESS), ...own], optional: own };
}
