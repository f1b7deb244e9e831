/** The chart's archive of a release, as real Helm reads it. */
import { type SpawnSyncReturns, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { packChart } from '../../../scripts/release/chart.ts';
import { requireTools } from '../../lab/tools.ts';
import { containing, matches } from '../../matches.ts';
import { CHART, helm } from './tools.ts';

const run = (...args: readonly string[]): SpawnSyncReturns<string> => spawnSync(helm(), args, { encoding: 'utf8' });
const template = (chart: string, ...flags: readonly string[]) => run('template', 'ringfence', chart, ...flags);

t.test("the chart's archive", { skip: requireTools(['go']) }, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-chart-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const archive = join(folder, 'chart.tgz');
  packChart(CHART, archive, new Date());

  matches(t, run('lint', '--strict', archive), { status: 0 });
  matches(t, template(archive), { status: 0, stdout: template(CHART).stdout }, 'it has the objects of the folder');
  matches(t, run('show', 'readme', archive).stdout, containing(readFileSync(join(CHART, 'README.md'), 'utf8')));
  for (const version of ['v1.22.0', 'v1.22.0-eks-a737599', 'v1.30.4-gke.1348000', 'v1.31.1+k3s1']) {
    matches(t, template(archive, '--kube-version', version), { status: 0 }, version);
  }
  matches(t, template(archive, '--kube-version', 'v1.21.14'), { status: 1, stderr: /requires kubeVersion/ });
});
