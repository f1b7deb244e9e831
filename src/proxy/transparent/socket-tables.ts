/** Finds the listeners on a TCP port, even if the kernel lacks the module tcp_diag, which listeners.ts needs. */
import { closeSync, openSync, readFile } from 'node:fs';
import { promisify } from 'node:util';
import type { Network } from '../network.ts';
import { ANY_PORT, addressOf, type Listener, listenersOn } from './listeners.ts';
import { inNamespace, loadSyscalls } from './syscalls.ts';

export const TABLES = ['/proc/thread-self/net/tcp', '/proc/thread-self/net/tcp6'] as const;
const LISTEN = '0A';
const ENDPOINT = /^([0-9A-F]{8}|[0-9A-F]{32}):([0-9A-F]{4})$/;

export type ListeningSocket = Omit<Listener, 'isFull'>;

/**
 * Returns the sockets that listen on `port` in the app's network namespace. It queries the kernel over netlink, so the
 * app never sees a probe. If that fails, it reads the socket tables in /proc, and treats an unreadable table as empty.
 */
export async function findListeners(network: Network, port: number): Promise<readonly ListeningSocket[]> {
  const own = await loadSyscalls();
  const listeners = listenersOn(inNamespace(own, network.namespace), port);
  if (listeners !== undefined) return listeners;
  const tables = await Promise.all(TABLES.map((file) => readThere(network, file).catch(() => '')));
  return tables.flatMap((table) => listenersIn(table, port));
}

/**
 * Reads a file in the app's namespace. It opens the file synchronously, because the threads of the Node.js pool stay in
 * the process's own namespace.
 */
async function readThere(network: Network, file: string): Promise<string> {
  const fd = network.inside(() => openSync(file, 'r'));
  try {
    return await promisify(readFile)(fd, 'utf8');
  } finally {
    closeSync(fd);
  }
}

/** Returns the listeners on `port` in the text of one socket table. */
export function listenersIn(table: string, port: number): ListeningSocket[] {
  return table.split('\n').flatMap((line) => {
    // sl local_address rem_address st tx:rx tr:when retrnsmt uid …
    const [, local = '', , state, , , , uid] = line.trim().split(/\s+/);
    const [, addressHex, portHex] = ENDPOINT.exec(local) ?? [];
    if (state !== LISTEN || addressHex === undefined || portHex === undefined) return [];
    // The kernel prints an address as 32-bit words in the CPU's byte order, and all supported CPUs are little-endian.
    const address = addressOf(Buffer.from(addressHex, 'hex').swap32());
    const socket = { address, port: Number.parseInt(portHex, 16), uid: Number(uid) };
    return port === ANY_PORT || socket.port === port ? [socket] : [];
  });
}
