/** The configuration of a fence, as a file says it. */
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';

/** A transparent fence, changed by `change`. */
export function configOf(change: object = {}): FenceConfig {
  const fence = { name: 'traces', cluster: 'blue', transparent: {}, ...change };
  const [only] = parseConfig(JSON.stringify({ fences: [fence] }), 'f.yaml', {}).fences;
  if (only === undefined) throw new Error('one fence was written');
  return only;
}
