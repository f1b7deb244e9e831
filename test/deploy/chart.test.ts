/** The chart fits the program. What needs Helm is in test/kubernetes/rig. */
import { readFileSync, readlinkSync } from 'node:fs';
import t from 'tap';
import { parse, stringify } from 'yaml';
import { renderChartSchema, renderLiveSettings, renderMemberSelectors } from '../../scripts/chart-schema.ts';
import { monitoringFiles } from '../../scripts/monitoring/files.ts';
import { VERSION } from '../../src/base/process/version.ts';
import { parseConfig } from '../../src/inputs/config/load.ts';
import { REVISION_LABEL } from '../../src/modes/gateway/installation/other-gateways.ts';
import { TABLE_REVISION } from '../../src/modes/gateway/members/known-apps.ts';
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

t.test('the dashboard and the alerts are those of scripts/monitoring: npm run docs', async (t) => {
  for (const [path, text] of Object.entries(monitoringFiles())) t.equal(readFileSync(path, 'utf8'), text, path);
});

t.test('deploy/ links to them: node scripts/deploy-links.mjs --restore', async (t) => {
  for (const name of ['alerts.yaml', 'alerts-short.yaml', 'dashboard.json']) {
    t.equal(readlinkSync(`deploy/${name}`), `chart/files/${name}`);
  }
});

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

t.test('the schema agrees with the gateway about CIDRs and selectors', async (t) => {
  const { selector, admit } = JSON.parse(renderChartSchema()).properties.gateway.else.properties;
  const loads = (gateway: object): boolean => {
    try {
      parseConfig(stringify({ gateway }), 'values.yaml', { NETWORK: '10.0.0.0', APP: 'loki' });
      return true;
    } catch {
      return false;
    }
  };
  const cidrs = [
    ...['0.0.0.0', '255.249.199.99', '10.0.0.256', '10.0.0.01', '10.0.0', '::', 'FD00::1', '::ffff:10.0.0.1'].flatMap(
      (address) => ['', '/', '/0', '/008', '/32', '/33', '/99', '/119', '/128', '/129'].map((end) => address + end),
    ),
    ...['', 'loki.logs.svc', '10.0.0.1:7946', '10.0.0.1,10.0.0.2', 'fe80::1%eth0'],
    ...[' 10.0.0.0/8 ', '"10.0.0.0/8"', '\u201c10.0.0.0/8\u201d', '10.0.0.0/8\n', `\${NETWORK}/8`],
  ];
  for (const cidr of cidrs) {
    t.equal(RegExp(admit.properties.cidrs.items.pattern).test(cidr), loads({ admit: { cidrs: [cidr] } }), cidr);
  }
  const selectors = [
    ...['a', '!a', 'a=', 'a==b', 'a != b', 'example.com/a_b=C.d-e', ' a in (x, y) , b notin (z),!c ', "'a=b'"],
    ...[`app=\${APP}`, '', 'a: b', 'a=b,', 'a=b c=d', 'a in x', 'a in ()', '!a=b', 'a=b=c', '{a=b}', 'a=*'],
  ];
  for (const text of selectors) t.equal(RegExp(selector.pattern).test(text), loads({ selector: text }), text);
});
