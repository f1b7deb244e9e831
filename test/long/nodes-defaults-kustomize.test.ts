import { writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import t from 'tap';
import { testDefaultValues } from '../kubernetes/rig/nodes/default-values.ts';
import { untilGatewaysReady } from '../kubernetes/rig/nodes/late-gateways.ts';
import { README_IMAGE, untilEnforced } from '../kubernetes/rig/nodes/new-pods.ts';
import { requireNodes } from '../lab/tools.ts';

t.test('installed with kustomize', { skip: requireNodes() }, async (t) => {
  const directory = t.testdir();
  const kustomization = {
    resources: [relative(directory, 'deploy/kustomize')],
    images: [{ name: 'ringfence', newName: README_IMAGE.split(':')[0] }],
  };
  writeFileSync(join(directory, 'kustomization.yaml'), JSON.stringify(kustomization));
  await testDefaultValues(t, async (cluster) => {
    await cluster.run('kubectl', 'apply', '-k', directory);
    await untilGatewaysReady(cluster);
    await untilEnforced(cluster);
  });
});
