/** `npm run docs`: writes what docs/ and deploy/ take from the code. */

import { readFileSync, writeFileSync } from 'node:fs';
import { renderChartSchema, renderLiveSettings, renderMemberSelectors } from './chart-schema.ts';
import { renderCrd } from './crd.ts';
import { monitoringFiles } from './monitoring/files.ts';
import { withPlatforms } from './platforms-table.ts';
import { withSettings } from './settings-table.ts';

function updatePage(path: string, update: (page: string) => string): void {
  const page = new URL(`../docs/${path}`, import.meta.url);
  writeFileSync(page, update(readFileSync(page, 'utf8')));
}

updatePage('reference/settings.md', withSettings);
updatePage('install/platforms.md', withPlatforms);
writeFileSync(new URL('../deploy/chart/values.schema.json', import.meta.url), renderChartSchema());
writeFileSync(new URL('../deploy/chart/files/crd.yaml', import.meta.url), renderCrd());
writeFileSync(new URL('../deploy/chart/files/live-settings.yaml', import.meta.url), renderLiveSettings());
writeFileSync(new URL('../deploy/chart/files/member-selectors.yaml', import.meta.url), renderMemberSelectors());
for (const [path, text] of Object.entries(monitoringFiles())) {
  writeFileSync(new URL(`../${path}`, import.meta.url), text);
}
