// The alerts and the dashboard in deploy/ are symbolic links into the chart, and npm leaves links out of a package.
// So this replaces them with copies before npm packs a checkout. With --restore it makes them links again.
import { copyFileSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';

const deploy = join(import.meta.dirname, '..', 'deploy');
// On Windows, only privileged users can create links.
const shouldLink = process.argv.includes('--restore') && process.platform !== 'win32';

for (const name of ['alerts.yaml', 'alerts-short.yaml', 'dashboard.json']) {
  const path = join(deploy, name);
  const target = `chart/files/${name}`;
  rmSync(path, { force: true });
  if (shouldLink) symlinkSync(target, path);
  else copyFileSync(join(deploy, target), path);
}
