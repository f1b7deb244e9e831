/** Sends signals to containers on real nodes. */
import type { Cluster, NodeNumber, Pod } from './cluster.ts';

export type Signal = 'KILL' | 'STOP' | 'CONT';

/** A process may exit between the listing and the signal. */
const SIGNAL_ALL = `
  table=$(ctr -n k8s.io tasks ps "$0")
  for pid in $(echo "$table" | grep -o '^[0-9]*'); do
    kill -s "$1" "$pid" || test ! -e "/proc/$pid"
  done`;

/** Signals every process of the container. `ctr tasks kill` would reach only PID 1, which is not the gateway. */
export async function signalContainer(cluster: Cluster, node: NodeNumber, id: string, signal: Signal): Promise<void> {
  await cluster.onNode(node, 'sh', '-ec', SIGNAL_ALL, id, signal);
}

/** Returns a function that signals the container that currently runs in this gateway pod. */
export async function gatewaySignaller(cluster: Cluster, pod: Pod): Promise<(signal: Signal) => Promise<void>> {
  const field = '-o=jsonpath={.status.containerStatuses[0].containerID}';
  const id = await cluster.run('kubectl', 'get', 'pod', '-n', 'ringfence', pod.name, field);
  return (signal) => signalContainer(cluster, pod.node, id.replace('containerd://', ''), signal);
}
