/** The chart fits the program. What needs Helm is in test/kubernetes/rig. */
import { readFileSync } from 'node:fs';
import t from 'tap';
import { parse } from 'yaml';
import { renderChartSchema, renderLiveSettings, renderMemberSelectors } from '../../scripts/chart-schema.ts';
import { monitoringFiles } from '../../scripts/monitoring/files.ts';
import { VERSION } from '../../src/base/process/version.ts';
import { parseConfig } from '../../src/inputs/config/load.ts';
import { TABLE_REVISION } from '../../src/modes/gateway/known-apps.ts';
import { REVISION_LABEL } from '../../src/modes/gateway/other-gateways.ts';
import { containing, matches } from '../matches.ts';

const read = (name: string) => readFileSync(`deploy/chart/${name}`, 'utf8');

t.test('the schema of its values has the settings of the program: npm run docs', async (t) => {
  t.equal(read('values.schema.json'), renderChartSchema());
  t.equal(read('files/live-settings.yaml'), renderLiveSettings());
  t.equal(read('files/member-selectors.yaml'), renderMemberSelectors());
  t.ok(
    read('templates/daemonset.yaml').includes(`${REVISION_LABEL}: "${TABLE_REVISION}"`),
    'the revision of the known apps',
  );
});

t.test(
  'the dashboard and the alerts, in it and beside it, are those of scripts/monitoring: npm run docs',
  async (t) => {
    for (const [path, text] of Object.entries(monitoringFiles())) t.equal(readFileSync(path, 'utf8'), text, path);
  },
);

t.test('it installs the version that it lies beside', async (t) => {
  const { version, appVersion } = parse(read('Chart.yaml'));
  t.strictSame([version, appVersion], [VERSION, VERSION]);
});

t.test('the example in its values loads', async (t) => {
  const lines = read('values.yaml').match(/^# {3}.*$/gm) ?? [];
  const example = lines.map((line) => line.slice(4)).join('\n');
  matches(t, example, /^gateway:\n {2}stage: /);
  t.doesNotThrow(() => parseConfig(example, 'values.yaml', {}));
});

t.test('the documents have every value', async (t) => {
  const table = readFileSync('docs/reference/chart.md', 'utf8')
    .match(/^\| `.*$/gm)
    ?.join('\n');
  for (const name of Object.keys(JSON.parse(renderChartSchema()).properties).filter((one) => one !== 'global'))
    matches(t, table, containing(`\`${name}\``), name);
});
