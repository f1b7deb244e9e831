import t from 'tap';
import type { ServicePresence } from '../../../src/inputs/discovery/service-name.ts';
import { InstallationEvidence } from '../../../src/modes/webhook/await-evidence.ts';

/** Plays one lookup a second. Returns the second in which the wait ends. */
function endOf(...periods: readonly (readonly [ServicePresence, seconds: number])[]): number | undefined {
  const evidence = new InstallationEvidence('a.b.svc', 0);
  const answers = periods.flatMap(([presence, seconds]) => Array<ServicePresence>(seconds).fill(presence));
  const end = answers.findIndex((presence, second) => evidence.record(presence, second * 1_000) !== undefined);
  return end < 0 ? undefined : end;
}

t.test('a pod waits for as long as the Service exists', async (t) => {
  t.equal(endOf(['present', 86_400]), undefined);
});

t.test('a cached denial does not end the wait', async (t) => {
  t.equal(endOf(['absent', 31], ['present', 5], ['absent', 31], ['present', 5]), undefined);
});

t.test('a lasting denial does, even if some answers are lost', async (t) => {
  t.equal(endOf(['present', 100], ['absent', 100]), 132);
  t.equal(endOf(['absent', 10], ['unknown', 10], ['absent', 100]), 32);
});

t.test('so do ten minutes without evidence', async (t) => {
  t.equal(endOf(['unknown', 1_000]), 600);
  t.equal(endOf(['unknown', 500], ['present', 1], ['unknown', 1_000]), 1_100);
  t.equal(endOf(['absent', 1], ['unknown', 1_000]), 600, 'one denial is not enough');
});

t.test('the off switch ends the wait once two lookups in a row have found it', async (t) => {
  const evidence = new InstallationEvidence('my-await-await.ops.svc', 0);
  t.equal(evidence.offService, 'my-await-off.ops.svc');
  for (const presence of ['absent', 'present', 'unknown', 'present', 'absent', 'present'] as const)
    t.equal(evidence.recordSwitch(presence), undefined);
  t.equal(evidence.recordSwitch('present'), 'Ringfence is off (the Service my-await-off.ops.svc exists)');
  t.equal(new InstallationEvidence('a.b.svc', 0).offService, undefined, "the Service is not the chart's");
});
