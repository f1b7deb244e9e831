import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { NO_RING, openStateFile } from '../../../src/control/adoption/state-file.ts';
import { stateFor } from '../../../src/modes/gateway/stored-stages.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { configOf } from '../../control/fence/config-kit.ts';

const FENCES = [
  configOf({ name: 'first', cluster: 'metrics' }),
  configOf({ name: 'extra', cluster: 'port-9094.metrics', transparent: { port: 9094 } }),
];
const RESTART = { podUid: 'uid-1', wasGuarded: false, foundRunning: true, needsTrial: false, wasNotAdvanced: false };

/** The stages at which the two fences start, after the last gateway had both at enforce. */
async function stagesAfter(t: Test, change: Partial<typeof RESTART>, rewrite = (text: string) => text) {
  const file = join(t.testdir({}), 'state.json');
  const open = () => openStateFile({ file, clock: createFakeClock(), onProblem() {} });
  const last = await open();
  for (const { name, label } of FENCES) {
    await last.save(name, label, 'enforce');
    await last.remember(name, label, { ...NO_RING, podUid: RESTART.podUid });
  }
  writeFileSync(file, rewrite(readFileSync(file, 'utf8')));
  const state = stateFor({ ...RESTART, ...change }, FENCES, await open());
  return FENCES.map(({ name, label }) => state?.stageOf(name, label));
}

t.test('after a restart of the gateway, both rings of a pod resume at their stages', async (t) => {
  t.strictSame(await stagesAfter(t, {}), ['enforce', 'enforce']);
});

t.test('after a rollback, the extra ring does not', async (t) => {
  const withoutUid = (text: string) => text.replaceAll('"podUid":"uid-1",', '');
  t.strictSame(await stagesAfter(t, {}, withoutUid), ['enforce', undefined]);
  t.strictSame(await stagesAfter(t, { wasGuarded: true }), ['enforce', undefined], 'one that was called off');
});

t.test('a new pod resumes at neither', async (t) => {
  t.strictSame(await stagesAfter(t, { foundRunning: false }), [undefined, undefined]);
});
