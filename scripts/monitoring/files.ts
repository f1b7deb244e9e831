/** The dashboard, the alerts and the page of findings as files. Those in deploy/ are links into the chart. */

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
  return {
    'docs/oncall/findings.md': findingsPage(),
    'deploy/chart/files/alerts.yaml': ruleFile(ruleGroups(), 'alerts.md'),
    'deploy/chart/files/alerts-short.yaml': ruleFile(shortRuleGroups(), 'health.md'),
    'deploy/chart/files/dashboard.json': `${JSON.stringify(DASHBOARD, null, 2)}\n`,
  };
}
