import t from 'tap';
import { testDefaultValues } from '../kubernetes/rig/nodes/default-values.ts';
import { installAsInReadme } from '../kubernetes/rig/nodes/new-pods.ts';
import { requireNodes } from '../lab/tools.ts';

t.test('installed with Helm', { skip: requireNodes() }, (t) =>
  testDefaultValues(t, (cluster) => installAsInReadme(cluster, [])),
);
