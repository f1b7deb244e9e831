/** What a gateway does in the network namespace of one pod: it opens sockets and changes kernel rules there. */

import type { Network } from '../../../proxy/network.ts';
import {
  type InterceptResult,
  installRules,
  leaveOnlyWatch,
  type RulesPlace,
  removeRules,
} from '../../../proxy/transparent/kernel/intercept.ts';
import { PortWatch } from '../../../proxy/transparent/kernel/port-watch.ts';
import type { FencePorts, InterceptOptions } from '../../../proxy/transparent/kernel/rules.ts';
import { openPodNetwork } from '../../../proxy/transparent/pod-network.ts';
import { inNamespace, type Syscalls } from '../../../proxy/transparent/syscalls.ts';
import { type AdminOptions, type AdminServer, startAdmin } from '../../../report/admin/server.ts';
import type { ProcessState } from '../../../report/admin/state.ts';
import { withCapability } from './capabilities.ts';
import { openToolShell } from './tool-shell.ts';

/** Tells whether another program, such as a service mesh, takes the connections of the gossip ports. */
export type TakenPorts = Pick<PortWatch, 'isTaken' | 'close'>;

/** The methods that change rules reject with a StartError. */
export interface PodKernel {
  readonly network: Network;
  watchPorts(ports: readonly number[]): TakenPorts;
  installRules(options: InterceptOptions): Promise<InterceptResult>;
  /** Replaces the rules with those that `watchPorts` needs, which redirect no gossip. */
  leaveOnlyWatch(fences: readonly FencePorts[]): Promise<void>;
  removeRules(owner: Pick<FencePorts, 'fence'>, options?: { readonly needsTable: boolean }): Promise<InterceptResult>;
  /** Serves the admin API at the pod's addresses. */
  startAdmin(state: ProcessState, options: AdminOptions): Promise<AdminServer>;
  /** Releases the namespace. Its sockets must be closed already. */
  close(): void;
}

/** `file` is a namespace file, such as those in /run/netns. Throws if it cannot be opened or entered. */
export function openPodKernel(calls: Syscalls, file: string): PodKernel {
  const network = openPodNetwork(calls, file);
  const { inside } = network;
  /** Gives `change` a shell with NET_ADMIN in the pod's namespace, for as long as it takes. */
  const changeRules = async <T>(change: (place: RulesPlace) => Promise<T>): Promise<T> => {
    const { run, close } = inside(() => openToolShell(withCapability('net_admin')));
    return change({ inside, run }).finally(close);
  };
  return {
    network,
    watchPorts: (ports) => new PortWatch(inNamespace(calls, network.namespace), ports),
    installRules: (options) => changeRules((place) => installRules(options, place)),
    leaveOnlyWatch: (fences) => changeRules((place) => leaveOnlyWatch(fences, place)),
    removeRules: (owner, options) => changeRules((place) => removeRules([owner], place, options)),
    startAdmin: async (state, options) =>
      startAdmin(state, { ...options, socket: network.bindStream(options.address.port) }),
    close: network.close,
  };
}
