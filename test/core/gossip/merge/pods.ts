/** Pods for the directory, as a fence of the ring "tempo" at accept sees them. */
import { otherPodsOf, type PodScope } from '../../../../src/core/gossip/merge/other-pods.ts';
import { type DirectoryPod, PodDirectory } from '../../../../src/core/gossip/merge/pod-directory.ts';

export const LISTED_MS = 1_000;
export const SCOPE: PodScope = { ring: 'tempo', isObserving: false, cidrs: [], dns: [] };

/** By default it is of the ring "loki". */
export const podAt = (name: string, addresses: readonly string[], more: Partial<DirectoryPod> = {}): DirectoryPod => ({
  ...{ namespace: 'a', name, rings: ['loki'], isSelected: true, services: [], listing: 'placed' },
  addresses: addresses.map((address) => ({ address, isPrevious: false, sinceMs: LISTED_MS })),
  ...more,
});

export function directoryOf(...changed: DirectoryPod[]): PodDirectory {
  const directory = new PodDirectory();
  directory.apply({ changed, forgotten: [] });
  return directory;
}

export const otherPods = (...pods: DirectoryPod[]) => otherPodsOf(directoryOf(...pods), SCOPE, () => 0);
