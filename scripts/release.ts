/**
 * `npm run release`: writes the package, the chart's archive, an SBOM and their checksums to build/release. One commit
 * always gives the same bytes.
 *
 * A GitHub workflow runs the command for each tag `vVERSION`, but has not been tested on GitHub.
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { version as esbuildVersion } from 'esbuild';
import { parse } from 'yaml';
import { packChart } from './release/chart.ts';
import { readLock, shippedPackages } from './release/packages.ts';
import { type Release, sbomOf } from './release/sbom.ts';

const ROOT = join(import.meta.dirname, '..');
const RELEASE = join(ROOT, 'build', 'release');
/** It is inside of the checkout, so that the build finds the checkout's esbuild. */
const WORK = join(ROOT, 'build', 'release-work');
const SOURCE = join(WORK, 'source');
const CHART = join(SOURCE, 'deploy', 'chart');
const OUTPUT = join(WORK, 'output');
/** npm may have to download packages. */
const COMMAND_TIMEOUT_MS = 600_000;

// Archives record the modes of their files.
process.umask(0o022);
try {
  release();
} catch (error) {
  console.error(`ringfence: no release was made: ${(error as Error).message}`);
  process.exitCode = 1;
} finally {
  rmSync(WORK, { recursive: true, force: true });
}

function release(): void {
  // The files of an earlier commit must not be taken for those of this one.
  for (const folder of [RELEASE, WORK]) rmSync(folder, { recursive: true, force: true });
  const commit = cleanCommit();
  const date = new Date(1_000 * Number(run(ROOT, 'git', ['log', '-1', '--no-show-signature', '--format=%ct'])));
  mkdirSync(OUTPUT, { recursive: true });
  // A copy leaves out what git ignores, and has the modes and line endings of the commit.
  run(ROOT, 'git', ['-c', 'core.autocrlf=false', 'checkout-index', '--all', `--prefix=${SOURCE}/`]);
  const lock = readLock(SOURCE);
  const { version, license } = JSON.parse(readFileSync(join(SOURCE, 'package.json'), 'utf8')) as Release;
  checkChartVersion(version);
  const lockedEsbuild = lock['node_modules/esbuild']?.version;
  if (esbuildVersion !== lockedEsbuild) {
    throw new Error(`esbuild ${esbuildVersion} is installed, and the lock file has ${lockedEsbuild}: run \`npm ci\``);
  }

  // A new installation checks each bundled package against its hash in the lock file.
  npm('ci', '--omit=dev', '--omit=optional', '--no-audit', '--no-fund');
  run(SOURCE, process.execPath, ['scripts/build.mjs'], { RINGFENCE_COMMIT: commit });
  const packages = shippedPackages(SOURCE);
  run(SOURCE, process.execPath, ['scripts/deploy-links.mjs']);
  // npm prints the name of the archive, and gives every file in it the same fixed time.
  const archive = npm('pack', `--pack-destination=${OUTPUT}`, '--json=false');
  copyFileSync(join(SOURCE, 'LICENSE'), join(CHART, 'LICENSE'));
  packChart(CHART, join(OUTPUT, `ringfence-chart-${version}.tgz`), date);
  const sbom = sbomOf({ version, license, commit, date, sha256: sha256Of(archive) }, packages);
  writeFileSync(join(OUTPUT, `ringfence-${version}.cdx.json`), `${JSON.stringify(sbom, null, 2)}\n`);

  const names = readdirSync(OUTPUT).sort();
  const sums = names.map((name) => `${sha256Of(name)}  ${name}\n`).join('');
  writeFileSync(join(OUTPUT, 'SHA256SUMS'), sums);
  renameSync(OUTPUT, RELEASE);
  process.stdout.write(`ringfence ${version} of commit ${commit} is in build/release:\n${sums}`);
}

function cleanCommit(): string {
  if (!existsSync(join(ROOT, '.git'))) throw new Error('this folder is not a git checkout, so its commit is not known');
  const changes = run(ROOT, 'git', ['status', '--porcelain', '--untracked-files=normal']);
  if (changes !== '') throw new Error(`the checkout differs from its commit. Commit or remove these:\n${changes}`);
  return run(ROOT, 'git', ['rev-parse', 'HEAD']);
}

/** The chart's appVersion is the tag of the image that it installs, so it must be the package's version. */
function checkChartVersion(version: string): void {
  const chart = parse(readFileSync(join(CHART, 'Chart.yaml'), 'utf8')) as Record<string, unknown>;
  for (const key of ['version', 'appVersion']) {
    if (chart[key] === version) continue;
    throw new Error(`package.json has the version ${version}, and deploy/chart/Chart.yaml the ${key} ${chart[key]}`);
  }
}

function npm(command: string, ...flags: readonly string[]): string {
  // The user's settings, and the flags of the npm that runs this script, are inherited.
  const fixed = ['--ignore-scripts', '--global=false', '--dry-run=false', '--umask=0o022', '--loglevel=error'];
  return run(SOURCE, 'npm', [command, ...flags, ...fixed, `--prefix=${SOURCE}`]);
}

function run(cwd: string, command: string, args: readonly string[], env: NodeJS.ProcessEnv = {}): string {
  const options = { cwd, env: { ...process.env, ...env }, encoding: 'utf8', timeout: COMMAND_TIMEOUT_MS } as const;
  const { status, error, stdout, stderr } = spawnSync(command, args, options);
  if (status !== 0) throw new Error(`\`${command} ${args.join(' ')}\` failed: ${error?.message ?? stderr.trim()}`);
  return stdout.trimEnd();
}

function sha256Of(name: string): string {
  return createHash('sha256')
    .update(readFileSync(join(OUTPUT, name)))
    .digest('hex');
}
