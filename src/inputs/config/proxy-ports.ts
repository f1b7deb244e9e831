/** Chooses the default of `transparent.proxyPort`, which depends on the other fences in the network namespace. */
import type { FenceFile } from './schema.ts';

/**
 * Assigns a proxy port to each transparent fence whose index is in `open`. The search for a free port starts at the
 * schema's default. It skips the ports that another fence uses, and the ports in the `others` argument.
 */
export function chooseProxyPorts(
  fences: readonly FenceFile[],
  open: ReadonlySet<number>,
  others: readonly number[] = [],
): FenceFile[] {
  const chosen = [...fences];
  const left = new Set(open);
  for (const [i, fence] of chosen.entries()) {
    if (fence.transparent === undefined || !left.has(i)) continue;
    const taken = chosen.flatMap(({ transparent }, k) => {
      if (transparent === undefined || k === i) return [];
      const { port, peerPorts, proxyPort } = transparent;
      return [port, ...peerPorts, ...(left.has(k) ? [] : [proxyPort])];
    });
    let { proxyPort } = fence.transparent;
    while (taken.includes(proxyPort) || others.includes(proxyPort)) proxyPort++;
    chosen[i] = { ...fence, transparent: { ...fence.transparent, proxyPort } };
    left.delete(i);
  }
  return chosen;
}
