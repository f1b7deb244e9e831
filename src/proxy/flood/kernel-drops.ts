/**
 * Counts the datagrams that the kernel dropped because a UDP socket's receive buffer was full, which means that the
 * fence was flooded or too busy. The counts come from /proc, so nothing is counted on systems other than Linux.
 */

import { readFile } from 'node:fs/promises';
import { readOrEmpty } from '../../base/process/files.ts';
import type { Counters } from '../../core/policy/counters.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import type { Endpoint } from '../contract.ts';

const INTERVAL_MS = 5_000;
const TABLES = { 4: '/proc/net/udp', 6: '/proc/net/udp6' } as const;

interface TableKey {
  readonly family: 4 | 6;
  readonly key: string;
}

/** Formats an address and port as in /proc/net/udp: 32-bit words in host order (little-endian), in upper-case hex. */
export function tableKey({ address, port }: Endpoint): TableKey | undefined {
  const bytes = parseAddress(address);
  if (bytes === undefined) return undefined;
  // An IPv6 socket that is bound to an IPv4 address (::ffff:10.0.0.1) is in the table for IPv6.
  const family = address.includes(':') ? 6 : 4;
  const words = Buffer.from(family === 4 ? bytes.subarray(12) : bytes);
  const hex = words.swap32().toString('hex').toUpperCase();
  return { family, key: `${hex}:${port.toString(16).toUpperCase().padStart(4, '0')}` };
}

/** Returns the drops of the sockets with local address `key` in `table` (the text of /proc/net/udp or udp6). */
export function dropsOf(table: string, key: string): number {
  let sum = 0;
  // A line of the table has the form `sl local_address rem_address st … drops`. The table is long, because every
  // session of every fence has a line. So split only the lines that contain the key.
  for (let at = table.indexOf(` ${key} `); at >= 0; at = table.indexOf(` ${key} `, at + key.length)) {
    const end = table.indexOf('\n', at);
    const fields = table
      .slice(at, end < 0 ? undefined : end)
      .trim()
      .split(/\s+/);
    if (fields[0] === key && fields[1]?.endsWith(':0000')) sum += Number(fields.at(-1)) || 0;
  }
  return sum;
}

interface Watched extends TableKey {
  readonly counters: Pick<Counters, 'dropped'>;
  counted: number;
}

/** The watched sockets of all fences. One table in /proc lists them all, so it is read once for all fences. */
const watches = new Set<Watched>();
let timer: NodeJS.Timeout | undefined;
let reading = false;

/**
 * Counts the drops of the unconnected socket that is bound to `at`, every few seconds. Returns a function that stops
 * the counting. The socket must be new, without any drops yet.
 */
export function watchKernelDrops(at: Endpoint, counters: Pick<Counters, 'dropped'>): () => void {
  const key = tableKey(at);
  if (key === undefined) return () => undefined;
  const watched: Watched = { ...key, counters, counted: 0 };
  watches.add(watched);
  timer ??= setInterval(() => void readTables(), INTERVAL_MS).unref();
  return () => {
    watches.delete(watched);
    if (watches.size > 0) return;
    clearInterval(timer);
    timer = undefined;
  };
}

async function readTables(): Promise<void> {
  if (reading || process.platform !== 'linux') return;
  reading = true;
  // Copy the set of watched sockets before reading /proc. A socket that is added during the read may be missing from
  // the tables, so it waits for the next round.
  const asked = [...watches];
  const families = new Set(asked.map(({ family }) => family));
  const tables = new Map<4 | 6, string>();
  for (const family of families) tables.set(family, await readFile(TABLES[family], 'utf8').catch(() => ''));
  for (const watched of asked) {
    if (!watches.has(watched)) continue;
    const drops = dropsOf(tables.get(watched.family) ?? '', watched.key);
    if (drops > watched.counted) {
      watched.counters.dropped('socket_overflow', drops - watched.counted);
      watched.counted = drops;
    }
  }
  reading = false;
}

/**
 * Returns how many datagrams this network namespace has lost to full receive buffers (RcvbufErrors in /proc/net/snmp
 * and snmp6). Undefined if the kernel does not report that number. A socket's own drop count mixes buffer overflows
 * with the drops of its filter. The namespace's number lets the caller separate the two, as long as no other socket
 * overflows. Tests can replace `read`.
 */
export function udpOverflows(read: (file: string) => string = readOrEmpty): number | undefined {
  const v4 = overflowsOf(read('/proc/net/snmp'));
  if (v4 === undefined) return undefined;
  const v6 = /^Udp6RcvbufErrors\s+(\d+)/m.exec(read('/proc/net/snmp6'))?.[1];
  return v4 + Number(v6 ?? 0);
}

/** Returns RcvbufErrors from /proc/net/snmp, which has one `Udp:` line with names and one with values. */
function overflowsOf(table: string): number | undefined {
  const [names = [], values = []] = table
    .split('\n')
    .filter((line) => line.startsWith('Udp: '))
    .map((line) => line.split(' '));
  const value = Number(values[names.indexOf('RcvbufErrors')]);
  return Number.isFinite(value) ? value : undefined;
}
