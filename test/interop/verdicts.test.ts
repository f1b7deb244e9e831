/** Three fixed cases of the verdict test (test/verdicts). They mostly wait, so they run side by side. */
import t from 'tap';
import { requireApps, runBatch } from '../verdicts/batch.ts';
import { readCases } from '../verdicts/draw.ts';

const CASES = readCases(
  [
    'dskit gateway pods enforce network drop tcp both all-peers over-400',
    'serf sidecar cidr enforce no-fence',
    'alertmanager host dns enforce rollout',
  ].join(';'),
);

t.test('verdicts agree with the apps', { skip: requireApps(CASES) }, (t) => runBatch(t, CASES, { jobs: CASES.length }));
