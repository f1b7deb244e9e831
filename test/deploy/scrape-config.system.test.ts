/** The manual's scrape configuration for a Prometheus without the operator. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { parse, parseAllDocuments } from 'yaml';
import { requireTools } from '../lab/tools.ts';
import { including, matches } from '../matches.ts';
import { promtool } from './promtool.ts';

const skip = requireTools(['promtool']);
const [example = ''] = /^ +rule_files:[^`]+/m.exec(readFileSync('docs/oncall/alerts.md', 'utf8')) ?? [];

t.test('promtool accepts it', { skip }, async (t) => {
  const alerts = readFileSync('deploy/alerts-short.yaml', 'utf8');
  // Debian builds promtool without Kubernetes discovery.
  const config = example.replace(/^ +kubernetes_sd_configs:.*\n/m, '').trimEnd();
  const directory = t.testdir({ 'prometheus.yaml': config, 'alerts.yaml': alerts });
  promtool(t, 'check', 'config', join(directory, 'prometheus.yaml'));
});

t.test("it discovers the gateways' admin port", async (t) => {
  const objects = parseAllDocuments(readFileSync('deploy/kustomize/gateway.yaml', 'utf8')).map((one) => one.toJS());
  const { metadata, spec } = objects.find((one) => one?.kind === 'DaemonSet');
  const [job] = parse(example).scrape_configs;
  t.strictSame(job.kubernetes_sd_configs, [{ role: 'pod', namespaces: { names: [metadata.namespace] } }]);
  matches(t, spec.template.spec.containers[0].ports, including({ name: job.relabel_configs[0].regex }));
});
