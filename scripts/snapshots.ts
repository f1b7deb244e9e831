/** `npm run snapshots`: rewrites test/snapshots by running the quick and system tests that import test/snapshot.ts. */
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { groupOf } from './tiers.ts';

process.chdir(join(import.meta.dirname, '..'));

const files = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts'))
  .map((name) => `test/${name}`)
  .filter((file) => /from '[./]+\/snapshot\.ts'/.test(readFileSync(file, 'utf8')));

for (const tier of ['quick', 'system']) {
  const selected = files.filter((file) => groupOf(file).tier === tier);
  // Without arguments, the runner would run the whole tier.
  if (selected.length === 0) continue;
  const { status } = spawnSync(process.execPath, [...process.execArgv, 'scripts/test.ts', tier, ...selected], {
    stdio: 'inherit',
    env: { ...process.env, UPDATE_SNAPSHOTS: '1' },
  });
  if (status !== 0) process.exitCode = 1;
}
