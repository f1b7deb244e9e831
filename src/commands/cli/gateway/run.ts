/** `ringfence gateway`: fences the memberlist pods on this node, until a signal stops it. */

import { networkInterfaces } from 'node:os';
import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { EXIT, usageError } from '../../../base/process/exit.ts';
import { limitHeapGrowth } from '../../../base/process/heap.ts';
import { takeSignals } from '../../../base/process/signals.ts';
import { VERSION } from '../../../base/process/version.ts';
import { createEngines } from '../../../control/fence/engines.ts';
import { canonicalAddress } from '../../../core/policy/admission.ts';
import { GatewayAssembly } from '../../../modes/assembly/gateway.ts';
import type { GatewayNode } from '../../../modes/assembly/gateway-node.ts';
import { confineProcess } from '../../../modes/gateway/node/confinement.ts';
import { hasOwnNamespace, watchNetworkNamespaces } from '../../../modes/gateway/node/network-namespaces.ts';
import { readCniResults } from '../../../modes/gateway/node/node-addresses.ts';
import { openPodKernel } from '../../../modes/gateway/node/pod-kernel.ts';
import { listensIn, readSocketsIn } from '../../../modes/gateway/ports/listeners.ts';
import { watchConfig } from '../../../modes/run/reload.ts';
import { InspectionScheduler } from '../../../proxy/inspection/scheduler.ts';
import { CAP_NET_RAW } from '../../../proxy/transparent/kernel/host-checks.ts';
import { openPodNetwork } from '../../../proxy/transparent/pod-network.ts';
import { loadSyscalls, type Syscalls } from '../../../proxy/transparent/syscalls.ts';
import { startAdmin } from '../../../report/admin/server.ts';
import { expectGateway, readConfigWithText } from '../config.ts';
import { cannotStart, watchCrashes } from '../run.ts';
import { openApi } from './dry-run.ts';

export interface GatewayFlags {
  /** The name of this node. Defaults to the environment variable NODE_NAME. */
  readonly node?: string;
  /** Where the container runtime keeps the network namespaces of pods. */
  readonly netns: string;
  /** The directory of cached CNI results, which record each pod's addresses. */
  readonly cniResults: string;
}

const CAP_SYS_ADMIN = 21;

/** Resolves with the exit code. Rejects with a CliError if startup fails. */
export async function runGateway(file: string, flags: GatewayFlags): Promise<number> {
  const { config, text } = readConfigWithText(file);
  const settings = expectGateway(file, config);
  const api = openApi(file, settings);
  const nodeName = flags.node ?? process.env['NODE_NAME'] ?? '';
  if (nodeName === '') throw usageError('the node name is missing: pass --node NAME, or set NODE_NAME');
  const calls = await loadCalls();
  const whyUnconfined = confineProcess(calls);
  const clock = SYSTEM_CLOCK;
  const assembly = new GatewayAssembly({ config, settings, nodeName, clock });
  const { log } = assembly;
  process.once('exit', () => log.close());
  const crashed = watchCrashes(log);
  const signals = takeSignals();
  try {
    log.info(
      { version: VERSION, node: process.versions.node, pid: process.pid },
      `ringfence gateway started on node ${nodeName}`,
    );
    for (const { level, text } of config.notes) log[level]({}, text);
    const node: GatewayNode = {
      environment: process.env,
      whyUnconfined,
      api,
      engines: createEngines(),
      scheduler: new InspectionScheduler(),
      watchSettings: (onChange) =>
        watchConfig({
          file,
          config,
          text,
          log,
          clock,
          async apply(next) {
            onChange(expectGateway(file, next));
            return undefined;
          },
        }),
      watchNamespaces: (listener) =>
        watchNetworkNamespaces({
          ...listener,
          directory: flags.netns,
          clock,
          addressesIn: (path) => addressesIn(calls, path),
        }),
      hasOwnNamespace: () => hasOwnNamespace(flags.netns),
      readCniResults: () => readCniResults(flags.cniResults),
      listens: (path, port) => listensIn(calls, path, port),
      readSockets: (path) => readSocketsIn(calls, path),
      openPod: (path) => openPodKernel(calls, path),
      startAdmin: (state, admin) => startAdmin(state, admin).catch(cannotStart),
    };
    const gateway = await assembly.start(node);
    limitHeapGrowth();
    const code = await Promise.race([signals.next(), crashed]);
    await gateway.stop();
    return typeof code === 'number' ? code : EXIT.ok;
  } finally {
    log.close();
  }
}

/**
 * Loads the system calls. Also raises the Linux capabilities needed to enter network namespaces and to mark sockets, if
 * the process is permitted to have them.
 */
export async function loadCalls(): Promise<Syscalls> {
  try {
    const calls = await loadSyscalls();
    // With file capabilities, these two capabilities may be in the permitted set but not in the effective set. Raise
    // them now, so that threads started later inherit them.
    for (const capability of [CAP_SYS_ADMIN, CAP_NET_RAW]) calls.raiseCapability(capability);
    return calls;
  } catch (error) {
    return cannotStart(error);
  }
}

/** The addresses of the interfaces in a namespace. */
function addressesIn(calls: Syscalls, path: string): readonly string[] {
  const network = openPodNetwork(calls, path);
  try {
    const interfaces = network.inside(networkInterfaces);
    return Object.values(interfaces).flatMap((rows = []) =>
      rows.flatMap(({ address, internal }) => (internal ? [] : (canonicalAddress(address) ?? []))),
    );
  } finally {
    network.close();
  }
}
