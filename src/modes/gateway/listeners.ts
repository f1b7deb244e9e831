/** Asks the kernel whether a process listens on a TCP port in a pod. Nothing is sent to the pod, so its app logs no failed connection. */
import { existsSync, readFileSync } from 'node:fs';
import { listenersOn } from '../../proxy/transparent/listeners.ts';
import { openPodNetwork, type PodNetwork } from '../../proxy/transparent/pod-network.ts';
import { inNamespace, type Syscalls } from '../../proxy/transparent/syscalls.ts';
import { listenersIn, TABLES } from '../../proxy/transparent/transparent.ts';

/** `file` stands for the pod's network namespace. Undefined if that cannot be entered, as when the pod has just gone. */
export function listensIn(calls: Syscalls, file: string, port: number): boolean | undefined {
  let network: PodNetwork | undefined;
  try {
    network = openPodNetwork(calls, file);
    const listeners = listenersOn(inNamespace(calls, network.namespace), port);
    if (listeners !== undefined) return listeners.length > 0;
    // A kernel without the module tcp_diag has only the tables, which are slower.
    const tables = network.inside(() => TABLES.filter(existsSync).map((table) => readFileSync(table, 'utf8')));
    return tables.length === 0 ? undefined : tables.some((table) => listenersIn(table, port).length > 0);
  } catch {
    return undefined;
  } finally {
    network?.close();
  }
}
