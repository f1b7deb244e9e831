/** The dashboard, the alerts and the page of findings as files. The chart has copies, because Helm reads no file outside of it. */
import { stringify } from 'yaml';
import { ruleGroups } from './alerts.ts';
import { DASHBOARD } from './dashboard.ts';
import { findingsPage } from './findings-page.ts';

const HEADER =
  '# Rules for Prometheus, explained in docs/oncall/alerts.md. `npm run docs` writes them from scripts/monitoring.\n';

/** Each text by its path in the repository. */
export function monitoringFiles(): Readonly<Record<string, string>> {
  const alerts = HEADER + stringify(ruleGroups(), { lineWidth: 0 });
  const dashboard = `${JSON.stringify(DASHBOARD, null, 2)}\n`;
  return {
    'docs/oncall/findings.md': findingsPage(),
    'deploy/alerts.yaml': alerts,
    'deploy/dashboard.json': dashboard,
    'deploy/chart/files/alerts.yaml': alerts,
    'deploy/chart/files/dashboard.json': dashboard,
  };
}
