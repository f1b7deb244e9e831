/** Extracts the options for the kernel rules from a configuration. */

import type { Stage } from '../../core/policy/stage.ts';
import type { Config, FenceConfig, TransparentMode } from '../../inputs/config/resolve.ts';
import type { FencePorts, InterceptOptions } from '../../proxy/transparent/kernel/rules.ts';
import { uidOfUser } from '../../proxy/transparent/kernel/users.ts';

type TransparentFence = FenceConfig & { readonly mode: TransparentMode };

export function transparentFences({ fences }: Config): readonly TransparentFence[] {
  return fences.filter((fence): fence is TransparentFence => fence.mode.kind === 'transparent');
}

/**
 * Returns the options for installing the kernel rules. `stageOf` returns a fence's current stage, or its initial stage
 * if it has not started yet. On failure, rejects with a StartError.
 */
export async function interceptOptionsOf(
  config: Config,
  stageOf: (fence: FenceConfig) => Stage,
  failOpen = false,
): Promise<InterceptOptions> {
  const fences = transparentFences(config);
  const portsOf = async (fence: TransparentFence): Promise<FencePorts> => {
    const { port, peerPorts, proxyPort, host } = fence.mode;
    const appUid = host && (await uidOfUser(host.user));
    const whenDown = failOpen ? 'open' : fence.mode.whenDown;
    const isObserving = whenDown !== 'closed' && stageOf(fence) === 'observe';
    const { ringTag } = fence.streams;
    const onHost = host && { appUid, cidrs: fence.cidrs, isAdvanced: stageOf(fence) !== 'observe' };
    return { fence: fence.name, port, peerPorts, proxyPort, whenDown, isObserving, ringTag, ...onHost };
  };
  // All fences have the same uid (config/rules.ts).
  return { fences: await Promise.all(fences.map(portsOf)), uid: fences[0]?.mode.uid ?? 0 };
}
