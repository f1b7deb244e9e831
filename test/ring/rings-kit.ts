import type { FenceState } from '../../src/fence/state.ts';
import { Rings } from '../../src/ring/rings.ts';

/** The rings of a process that runs `fences`. */
export function ringsOf<Fence extends FenceState>(fences: readonly Fence[]): Rings<Fence> {
  const rings = new Rings<Fence>();
  for (const fence of fences) rings.add(fence);
  return rings;
}
