import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { Rings } from '../../../src/control/ring/rings.ts';

/** The rings of a process that runs `fences`. */
export function ringsOf<Fence extends FenceState>(fences: readonly Fence[]): Rings<Fence> {
  const rings = new Rings<Fence>({ clock: SYSTEM_CLOCK });
  for (const fence of fences) rings.add(fence);
  return rings;
}
