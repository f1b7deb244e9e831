/** The operations that a gateway performs in one pod's network namespace: opening sockets and changing kernel rules. */

import type { Network } from '../../../proxy/network.ts';
import {
  allowAll,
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

/** Detects whether another program, such as a service mesh, intercepts connections on the gossip ports. */
export type PortInterceptionWatch = Pick<PortWatch, 'isTaken' | 'close'>;

/** The methods that change nftables rules reject with a StartError if they fail. */
export interface PodKernel {
  readonly network: Network;
  watchPorts(ports: readonly number[]): PortInterceptionWatch;
  installRules(options: InterceptOptions): Promise<InterceptResult>;
  /** Replaces the pod's nftables rules with those that `watchPorts` needs, which do not redirect gossip. */
  installWatchRulesOnly(fences: readonly FencePorts[]): Promise<void>;
  removeRules(owner: Pick<FencePorts, 'fence'>, options?: { readonly needsTable: boolean }): Promise<InterceptResult>;
  /** Makes the rules pass all gossip while their fences are down. Resolves to false if the pod has no rules. */
  allowAll(owner: Pick<FencePorts, 'fence'>): Promise<boolean>;
  startAdmin(state: ProcessState, options: AdminOptions): Promise<AdminServer>;
  /** Releases the namespace. All sockets in it must already be closed. */
  close(): void;
}

/** `file` is a namespace file, such as those in /run/netns. Throws if it cannot be opened or entered. */
export function openPodKernel(calls: Syscalls, file: string): PodKernel {
  const network = openPodNetwork(calls, file);
  const { inside } = network;
  /** Runs `change` with a shell that has NET_ADMIN in the pod's namespace, and closes the shell afterwards. */
  const changeRules = async <T>(change: (place: RulesPlace) => Promise<T>): Promise<T> => {
    const { run, close } = inside(() => openToolShell(withCapability('net_admin')));
    return change({ inside, run }).finally(close);
  };
  return {
    network,
    watchPorts: (ports) => new PortWatch(inNamespace(calls, network.namespace), ports),
    installRules: (options) => changeRules((place) => installRules(options, place)),
    installWatchRulesOnly: (fences) => changeRules((place) => leaveOnlyWatch(fences, place)),
    removeRules: (owner, options) => changeRules((place) => removeRules([owner], place, options)),
    allowAll: (owner) => changeRules((place) => allowAll([owner], place)),
    startAdmin: async (state, options) =>
      startAdmin(state, { ...options, socket: network.bindStream(options.address.port, options.address.address) }),
    close: network.close,
  };
}
