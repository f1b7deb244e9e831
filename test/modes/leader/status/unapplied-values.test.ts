import t from 'tap';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import { createReload } from '../../../../src/inputs/config/reload.ts';
import { unappliedValues } from '../../../../src/modes/leader/status/unapplied-values.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';

const RUNNING = 'gateway: { namespaces: [traces] }';

async function findingsAfter(text: string) {
  const parse = (content: string) => parseConfig(content, 'values.yaml', {});
  const reload = createReload({
    clock: createFakeClock(),
    running: parse(RUNNING),
    text: RUNNING,
    parse,
    take: async () => undefined,
    onResult() {},
  });
  await reload.take(text);
  return unappliedValues(reload.last());
}

t.test('a live setting is applied without a finding', async (t) => {
  t.strictSame(await findingsAfter('gateway: { namespaces: [traces], stage: accept }'), []);
});

t.test('a setting that needs a restart is reported as normal during a rollout', async (t) => {
  const findings = await findingsAfter('gateway: { namespaces: [traces, logs] }');
  matches(t, findings, [{ code: 'values_refused', text: /gateway\.namespaces requires a restart.* normal/ }]);
  t.notOk(findings[0]?.text.includes('rejected'));
});

t.test('an invalid setting is reported as rejected', async (t) => {
  const findings = await findingsAfter('gateway: { namespaces: [traces], stage: on }');
  matches(t, findings, [{ code: 'values_refused', text: /rejected.*gateway\.stage/ }]);
  t.notOk(findings[0]?.text.includes('normal'));
});
