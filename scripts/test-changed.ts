/**
 * `npm run test:changed -- [COMMIT] [--list]`: runs the tests of CI's tiers that can be affected by the changes since
 * COMMIT, which defaults to HEAD. Changes that are not committed count too.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { affectedTests } from './affected-tests.ts';
import { groupOf, type TierName } from './tiers.ts';

const CI_TIERS: readonly TierName[] = ['quick', 'simulation', 'system', 'kubernetes'];

process.chdir(join(import.meta.dirname, '..'));

const { values, positionals } = parseArgs({ options: { list: { type: 'boolean' } }, allowPositionals: true });
const [commit = 'HEAD'] = positionals;
const changed = [
  ...gitPaths('diff', '-z', '--name-only', '--no-renames', '--end-of-options', commit),
  ...gitPaths('ls-files', '-z', '--others', '--exclude-standard'),
];
const tests = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts'))
  .map((name) => `test/${name}`)
  .sort();
const affected = affectedTests(tests, changed, (file) => (existsSync(file) ? readFileSync(file, 'utf8') : undefined));

console.log(`Changed files since ${commit}: ${changed.length}`);
for (const tier of CI_TIERS) {
  const files = affected.filter((file) => groupOf(file).tier === tier);
  console.log(`Affected files in the ${tier} tier: ${files.length}`);
  if (values.list) for (const file of files) console.log(`  ${file}`);
  else if (files.length > 0) runTier(tier, files);
}

function gitPaths(...args: readonly string[]): readonly string[] {
  try {
    return execFileSync('git', args, { encoding: 'utf8' }).split('\0').filter(Boolean);
  } catch {
    // Git has printed the cause.
    return process.exit(64);
  }
}

/** Exits if a test fails, because the later tiers take much longer. */
function runTier(tier: TierName, files: readonly string[]): void {
  const args = [...process.execArgv, 'scripts/test.ts', tier, ...files];
  const { status } = spawnSync(process.execPath, args, { stdio: 'inherit' });
  if (status !== 0) process.exit(status ?? 1);
}
