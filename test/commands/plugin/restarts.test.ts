/** The last lines of `off`. test/long/nodes-off-unaware.test.ts has a pod that does need a restart. */
import t, { type Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import type { SwitchContext } from '../../../src/commands/plugin/off/context.ts';
import { printStuckPods } from '../../../src/commands/plugin/off/restarts.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { lacks, matches } from '../../matches.ts';

async function printedWith(t: Test, get: () => Promise<unknown>): Promise<string> {
  const lines: string[] = [];
  const log = (line: string) => lines.push(line);
  t.capture(process.stderr, 'write', log);
  const context = { api: { get }, clock: SYSTEM_CLOCK, cluster: {}, installation: { namespace: 'ringfence' }, log };
  await printStuckPods(context as unknown as SwitchContext, 0);
  return lines.join('\n');
}

t.test('off says that no pod needs a restart', async (t) => {
  const printed = await printedWith(t, async () => ({ items: [], metadata: { resourceVersion: '1' } }));
  matches(t, printed, /Found no pod that needs a restart/);
});

t.test('but not if it could not list the pods', async (t) => {
  const printed = await printedWith(t, () => Promise.reject(new ApiError('forbidden', { status: 403 })));
  matches(t, printed, /Could not look for pods that still wait for a gateway: forbidden/);
  lacks(t, printed, 'Found no pod');
});
