/** The dashboard, the alerts and the page of findings as files. The chart has copies, because Helm reads no file outside of it. */

import { stringify } from 'yaml';
import { ruleGroups } from './alerts.ts';
import { DASHBOARD } from './dashboard.ts';
import { findingsPage } from './findings-page.ts';
import { shortRuleGroups } from './short-alerts.ts';

function ruleFile(rules: object, page: string): string {
  const header = `# Rules for Prometheus, explained in docs/oncall/${page}. \`npm run docs\` writes them from scripts/monitoring.\n`;
  return header + stringify(rules, { lineWidth: 0 });
}

/** Each text by its path in the repository. */
export function monitoringFiles(): Readonly<Record<string, string>> {
  const alerts = ruleFile(ruleGroups(), 'alerts.md');
  const shortAlerts = ruleFile(shortRuleGroups(), 'health.md');
  const dashboard = `${JSON.stringify(DASHBOARD, null, 2)}\n`;
  return {
    'docs/oncall/findings.md': findingsPage(),
    'deploy/alerts.yaml': alerts,
    'deploy/alerts-short.yaml': shortAlerts,
    'deploy/dashboard.json': dashboard,
    'deploy/chart/files/alerts.yaml': alerts,
    'deploy/chart/files/alerts-short.yaml': shortAlerts,
    'deploy/chart/files/dashboard.json': dashboard,
  };
}
