/**
 * Asks the kernel whether a process in a pod listens on a TCP port. The check sends nothing to the pod, so the app does
 * not log a failed connection.
 */
import { existsSync, readFileSync } from 'node:fs';
import { listenersOn } from '../../proxy/transparent/listeners.ts';
import { openPodNetwork, type PodNetwork } from '../../proxy/transparent/pod-network.ts';
import { listenersIn, TABLES } from '../../proxy/transparent/socket-tables.ts';
import { inNamespace, type Syscalls } from '../../proxy/transparent/syscalls.ts';

/**
 * `file` is the path of the pod's network namespace. Returns undefined if the namespace cannot be entered, for example
 * because the pod was just deleted.
 */
export function listensIn(calls: Syscalls, file: string, port: number): boolean | undefined {
  let network: PodNetwork | undefined;
  try {
    network = openPodNetwork(calls, file);
    const listeners = listenersOn(inNamespace(calls, network.namespace), port);
    if (listeners !== undefined) return listeners.length > 0;
    // Without the kernel module tcp_diag, fall back to the slower socket tables in /proc.
    const tables = network.inside(() => TABLES.filter(existsSync).map((table) => readFileSync(table, 'utf8')));
    return tables.length === 0 ? undefined : tables.some((table) => listenersIn(table, port).length > 0);
  } catch {
    return undefined;
  } finally {
    network?.close();
  }
}
