/**
 * Asks the kernel which ports a pod uses. The checks send nothing to the pod, so the app does not log a failed
 * connection.
 */
import { existsSync, readFileSync } from 'node:fs';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import { isLoopback } from '../../../proxy/addresses.ts';
import { listenersOn } from '../../../proxy/transparent/listeners.ts';
import { openPodNetwork, type PodNetwork } from '../../../proxy/transparent/pod-network.ts';
import { listenersIn, SOCKET_STATE, socketsIn, TABLES, UDP_TABLES } from '../../../proxy/transparent/socket-tables.ts';
import { inNamespace, type Syscalls } from '../../../proxy/transparent/syscalls.ts';
import type { PodSockets } from './moved-port.ts';

/**
 * `file` is the path of the pod's network namespace. Returns undefined if the namespace cannot be entered, for example
 * because the pod was just deleted.
 */
export function listensIn(calls: Syscalls, file: string, port: number): boolean | undefined {
  return inPod(calls, file, (network) => {
    const listeners = listenersOn(inNamespace(calls, network.namespace), port);
    if (listeners !== undefined) return listeners.length > 0;
    // Without the kernel module tcp_diag, fall back to the slower socket tables in /proc.
    const tables = readTables(network, TABLES);
    return tables.length === 0 ? undefined : tables.some((table) => listenersIn(table, port).length > 0);
  });
}

/** Like `listensIn`, but for all of the pod's sockets. It takes a few milliseconds. */
export function readSocketsIn(calls: Syscalls, file: string): PodSockets | undefined {
  return inPod(calls, file, (network) => {
    const tcp = readTables(network, TABLES).join('\n');
    const udp = readTables(network, UDP_TABLES).join('\n');
    // Fences listen in the pod too, with the gateway's uid, for both TCP and UDP.
    const ownUid = process.getuid?.();
    const exposed = (table: string, state: string) =>
      socketsIn(table, state).filter(({ local, uid }) => uid !== ownUid && !isLoopback(local.address));
    return {
      tcpListeners: exposed(tcp, SOCKET_STATE.listen).map(({ local }) => local.port),
      udpPorts: exposed(udp, SOCKET_STATE.unconnected).map(({ local }) => local.port),
      closed: exposed(tcp, SOCKET_STATE.timeWait).map(({ local, remote }) => ({
        id: `${local.port} ${formatEndpoint(remote)}`,
        remotePort: remote.port,
      })),
    };
  });
}

function readTables(network: PodNetwork, tables: readonly string[]): string[] {
  return network.inside(() => tables.filter(existsSync).map((table) => readFileSync(table, 'utf8')));
}

function inPod<Result>(calls: Syscalls, file: string, read: (network: PodNetwork) => Result): Result | undefined {
  let network: PodNetwork | undefined;
  try {
    network = openPodNetwork(calls, file);
    return read(network);
  } catch {
    return undefined;
  } finally {
    network?.close();
  }
}
