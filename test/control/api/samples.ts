/** Valid parts of the admin API's responses, for tests that care about a few of their fields. */
import type { FenceResult } from '../../../src/control/api/stage-change.ts';
import type { ShownObjection } from '../../../src/control/api/steps.ts';

export function fenceResult(change: Partial<FenceResult> = {}): FenceResult {
  const obstacles = { cuts: [], unknown: [], againstTotal: 0 };
  return { fence: 'traces', cluster: 'blue', member: 'a', from: 'accept', stage: 'label', ...obstacles, ...change };
}

export function objection(change: Partial<ShownObjection> = {}): ShownObjection {
  return { code: 'window_short', cuts: false, name: null, address: null, port: null, text: 'must wait', ...change };
}
