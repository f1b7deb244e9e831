/**
 * Removes the previous gateway's rules from pods that are no longer selected. Left there, the rules would keep blocking
 * gossip.
 */

import { oneLine } from '../../../base/process/exit.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { qualifiedName } from '../members/survey.ts';
import type { NetworkNamespaces } from './network-namespaces.ts';

export interface PreviousPods {
  /** The pods on this node that the previous gateway cached on disk. */
  readonly pods: readonly Pod[];
  /** Removes a gateway's rules from the network namespace at the path `file`. Resolves with whether there were any. */
  removeRules(file: string): Promise<boolean>;
}

/**
 * Starts removing the leftover nftables rules in the background. It skips the network namespaces in `guarded`. Returns
 * the set of namespaces that are still pending, and keeps that set up to date. The caller must not install new rules in
 * a pending namespace.
 */
export function removeLeftovers(
  { pods, removeRules }: PreviousPods,
  guarded: readonly (string | undefined)[],
  {
    namespaces,
    log,
  }: { readonly namespaces: Pick<NetworkNamespaces, 'find'>; readonly log: Pick<Log, 'info' | 'warn'> },
): Pick<ReadonlySet<string>, 'has'> {
  const pending = new Map<string, string>();
  for (const pod of pods) {
    const file = pod.finished || pod.hostNetwork ? undefined : namespaces.find(pod.addresses);
    if (file !== undefined && !guarded.includes(file)) pending.set(file, qualifiedName(pod));
  }
  const removeEach = async () => {
    for (const [file, pod] of pending) {
      try {
        if (await removeRules(file)) log.info({ pod }, `removed the rules of ${pod}, which should no longer be fenced`);
      } catch (error) {
        log.warn({ pod }, `cannot remove the rules of ${pod}: ${oneLine((error as Error).message)}`);
      }
      pending.delete(file);
    }
  };
  void removeEach();
  return pending;
}
