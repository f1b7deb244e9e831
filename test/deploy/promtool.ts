/** Runs the real promtool on deploy/alerts.yaml. */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { Test } from 'tap';
import { FINDING_CODES, FINDINGS, type FindingCode } from '../../src/report/findings/table.ts';
import { parseMetrics } from '../lab/metrics.ts';
import { seriesName } from './scenes.ts';

export const RULE_FILE = resolve('deploy/alerts.yaml');

export function promtool(t: Test, ...args: readonly string[]): void {
  // With Go's default, a fifth of promtool's time goes into collecting garbage.
  const env = { ...process.env, GOGC: '400' };
  const { status, stdout, stderr } = spawnSync('promtool', args, { encoding: 'utf8', env });
  t.equal(status, 0, `promtool ${args[0]} rules`, { output: stdout + stderr });
}

export function testRules(t: Test, tests: readonly object[], ruleFile = RULE_FILE): void {
  const folder = t.testdir({ 'tests.json': JSON.stringify({ rule_files: [ruleFile], tests }) });
  promtool(t, 'test', 'rules', join(folder, 'tests.json'));
}

export interface TestGroup {
  readonly input_series: readonly object[];
  readonly promql_expr_test: readonly object[];
}

/** Joins groups whose series differ in the label `cluster`. For each group promtool opens a database and evaluates every rule anew. */
export function asOneGroup(groups: readonly TestGroup[]): object {
  return {
    interval: '1m',
    input_series: groups.flatMap((group) => group.input_series),
    promql_expr_test: groups.flatMap((group) => group.promql_expr_test),
  };
}

const READ_BY_RULES = new Set(readFileSync(RULE_FILE, 'utf8').match(/ringfence_\w+/g));
const alertsOf = (codes: readonly FindingCode[]) => [
  ...new Set(codes.flatMap((code) => FINDINGS[code].alert?.name ?? [])),
];

/** A test for `testRules`: once these metrics pages are scraped in the cluster `name`, the alerts of `codes` are pending, and no other finding's. */
export function alertingFor(name: string, pages: readonly string[], codes: readonly FindingCode[], ...more: object[]) {
  const alerts = {
    expr: `group by (alertname) (ALERTS{cluster="${name}", alertname=~"${alertsOf(FINDING_CODES).join('|')}"})`,
    exp_samples: alertsOf(codes).map((alertname) => ({ labels: seriesName('', { alertname }), value: 1 })),
  };
  return { name, interval: '1m', input_series: seriesOf(name, pages), promql_expr_test: [alerts, ...more] };
}

/** A test for `testRules`: once these metrics pages are scraped, the named alerts are pending, and no other alert at all. */
export function onlyAlerts(pages: readonly string[], alertnames: readonly string[] = []): object {
  const alerts = {
    expr: 'group by (alertname) (ALERTS)',
    exp_samples: alertnames.map((alertname) => ({ labels: seriesName('', { alertname }), value: 1 })),
  };
  return { interval: '1m', input_series: seriesOf('test', pages), promql_expr_test: [alerts] };
}

function seriesOf(cluster: string, pages: readonly string[]): object[] {
  return pages.flatMap((page, i) =>
    parseMetrics(page)
      .filter((sample) => READ_BY_RULES.has(sample.name))
      .map((one) => ({
        series: seriesName(one.name, { ...one.labels, cluster, instance: `${i}` }),
        values: `${one.value}`,
      })),
  );
}
