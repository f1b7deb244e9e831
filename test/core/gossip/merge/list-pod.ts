import type { DirectoryPod, PodDirectory } from '../../../../src/core/gossip/merge/pod-directory.ts';

type Change = Partial<DirectoryPod> & { readonly sinceMs?: number; readonly isPrevious?: boolean };

/** Lists a pod at the address, by default for the ring `blue`. */
export function listPod(directory: PodDirectory, name: string, address: string, change: Change = {}): void {
  const { sinceMs = 0, isPrevious = false, ...rest } = change;
  const pod: DirectoryPod = {
    namespace: 'prod',
    name,
    rings: ['blue'],
    isSelected: true,
    services: [],
    listing: 'placed',
    addresses: [{ address, isPrevious, sinceMs }],
    ...rest,
  };
  directory.apply({ changed: [pod], forgotten: [] });
}
