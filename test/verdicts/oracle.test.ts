import t from 'tap';
import { isUnhealthyAt, readLogLine, type Symptom, wereHealthy } from './oracle.ts';

const at = (seconds: readonly number[], isMinor = false): Symptom[] =>
  seconds.map((second) => ({ atMs: second * 1_000, member: 'member-1', text: 'failed', isMinor }));

t.test('log lines', async (t) => {
  const isMinor = (line: string) => readLogLine(line, ['member-9'])?.isMinor;
  t.equal(isMinor('[ERR] memberlist: Push/Pull with member-3 failed: i/o timeout'), false);
  t.equal(isMinor('level=info msg="Suspect member-3 has failed, no acks received"'), false);
  t.equal(isMinor('[DEBUG] memberlist: Failed ping: member-3 (timeout reached)'), true);
  t.equal(isMinor('[DEBUG] memberlist: Initiating push/pull sync with: 10.77.0.13:7946'), undefined);
  t.equal(isMinor('[INFO] memberlist: Suspect member-9 has failed, no acks received'), undefined, 'it has departed');
});

t.test('the apps are unhealthy from 90 s into an episode until shortly after it', async (t) => {
  const symptoms = at([10, 70, 130]);
  const states = [99, 100, 145, 146].map((second) => isUnhealthyAt(symptoms, second * 1_000));
  t.strictSame(states, [false, true, true, false]);
  t.notOk(isUnhealthyAt(at([10, 80, 130]), 130_000), 'a long gap starts a new episode');
  t.notOk(isUnhealthyAt(at([10, 70, 130], true), 130_000), 'minor symptoms do not count');
});

t.test('only a harmless event may cause brief symptoms', async (t) => {
  t.ok(wereHealthy([], false));
  t.notOk(wereHealthy(at([5], true), false));
  t.ok(wereHealthy(at([5, 20]), true));
  t.notOk(wereHealthy(at([5, 20, 40]), true));
});
