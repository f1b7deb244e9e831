/** The interface between a gateway and the node that it runs on. */

import type { FenceEnv } from '../../control/fence/parts.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { WritableApi } from '../../inputs/kubernetes/api.ts';
import type { InspectionScheduler } from '../../proxy/inspection/scheduler.ts';
import type { AdminOptions, AdminServer } from '../../report/admin/server.ts';
import type { ProcessState } from '../../report/admin/state.ts';
import type { NetnsListener, NetworkNamespaces } from '../gateway/node/network-namespaces.ts';
import type { PodKernel } from '../gateway/node/pod-kernel.ts';
import type { PodSockets } from '../gateway/ports/moved-port.ts';
import type { ConfigWatch } from '../run/reload.ts';

/** Every `file` parameter is the path of a pod's network namespace, as returned by `NetworkNamespaces.find`. */
export interface GatewayNode {
  readonly environment: NodeJS.ProcessEnv;
  /** Why the process runs without its seccomp filter. Undefined if it has the filter. */
  readonly whyUnconfined?: string | undefined;
  readonly api: WritableApi;
  /** Creates each fence's engine, which is the part of the fence that forwards gossip. */
  readonly engines: FenceEnv['engines'];
  readonly scheduler: InspectionScheduler;
  /** Creates a watch of the configuration file. Once started, it calls `onChange` with each new valid configuration. */
  watchSettings(onChange: (settings: GatewayFile) => void): Promise<ConfigWatch>;
  watchNamespaces(listener: NetnsListener): NetworkNamespaces;
  /**
   * The gateway watches a directory of network namespaces. Returns whether the gateway's own network namespace is in
   * that directory. If not, the container runtime keeps network namespaces in another directory.
   */
  hasOwnNamespace(): boolean;
  /** Reads the addresses that the CNI plugin assigned to each pod, in the format of libcni's cache. */
  readCniResults(): Promise<string>;
  /** Whether a process in the pod listens on the TCP port. Undefined if that is unknown. */
  listens(file: string, port: number): boolean | undefined;
  /** Returns the pod's sockets. Undefined if they cannot be read. */
  readSockets(file: string): PodSockets | undefined;
  /** Opens the pod's network namespace. Throws if the namespace cannot be entered. */
  openPod(file: string): PodKernel;
  /** Serves the admin API at the gateway's own address. Rejects with an AdminStartError. */
  startAdmin(state: ProcessState, options: AdminOptions): Promise<AdminServer>;
}
