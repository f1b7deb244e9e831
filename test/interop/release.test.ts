/** `npm run release` in clones of this checkout, and what audits and scanners see of the packages that ship. npm needs its cache or its registry. */
import { execFileSync, type SpawnSyncReturns, spawnSync } from 'node:child_process';
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import t from 'tap';
import { requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { COMMITTED_AT, commitCopy, git } from './repository.ts';

interface Sbom {
  readonly metadata: object;
  readonly components: readonly { 'bom-ref': string; name: string; version: string; scope: string; purl: string }[];
  readonly dependencies: readonly { ref: string; dependsOn: readonly string[] }[];
}

const TIMEOUT_MS = 600_000;
const top = mkdtempSync(join(tmpdir(), 'ringfence-release-'));
t.teardown(() => rmSync(top, { recursive: true, force: true }));
const repository = join(top, 'repository');

const read = (...path: readonly string[]) => readFileSync(join(...path), 'utf8');
const run = (cwd: string, command: string, ...args: readonly string[]) =>
  execFileSync(command, args, { cwd, encoding: 'utf8', stdio: 'pipe', timeout: TIMEOUT_MS });
const { version } = JSON.parse(read('package.json')) as { version: string };

/** A clone that uses the development packages of this checkout. */
function clone(name: string, umask: string): string {
  run(top, 'sh', '-c', `umask ${umask} && git clone "$@"`, 'sh', repository, name);
  symlinkSync(resolve('node_modules'), join(top, name, 'node_modules'));
  mkdirSync(join(top, name, '.git/info'), { recursive: true });
  appendFileSync(join(top, name, '.git/info/exclude'), '/node_modules\n');
  return join(top, name);
}

/** It leaves out the script before `release`, which would install the development packages again. */
function release(cwd: string, umask = '022', more: NodeJS.ProcessEnv = {}): SpawnSyncReturns<string> {
  const env = { ...process.env, npm_config_prefer_offline: 'true', ...more };
  const script = `umask ${umask} && npm run --silent --ignore-scripts release`;
  return spawnSync('sh', ['-c', script], { cwd, env, encoding: 'utf8', timeout: TIMEOUT_MS });
}

t.test('a release', { skip: requireTools(['git']) }, async (t) => {
  const commit = commitCopy(repository);
  const first = clone('first', '022');
  matches(t, release(first), { status: 0, stderr: '' });
  const files = join(first, 'build/release');
  const [archive, chart] = [`ringfence-${version}.tgz`, `ringfence-chart-${version}.tgz`];
  const sbomFile = `ringfence-${version}.cdx.json`;
  for (const name of [archive, chart]) run(top, 'tar', '-xf', join(files, name));
  const dist = join(top, 'package/dist');

  t.test('has the same bytes in another folder, time zone and umask, and beside files that git ignores', async (t) => {
    const second = clone('my second é', '077');
    for (const folder of ['docs', 'deploy/chart']) writeFileSync(join(second, folder, 'stray.log'), 'stray');
    matches(t, release(second, '077', { TZ: 'Asia/Tokyo', NODE_ENV: 'production' }), { status: 0, stderr: '' });
    t.equal(read(second, 'build/release/SHA256SUMS'), read(files, 'SHA256SUMS'));
  });

  t.test('has a checksum of each file', async (t) => {
    t.strictSame(readdirSync(files).sort(), ['SHA256SUMS', sbomFile, archive, chart]);
    const checked = run(files, 'sha256sum', '--strict', '-c', 'SHA256SUMS');
    t.equal(checked, `${sbomFile}: OK\n${archive}: OK\n${chart}: OK\n`);
  });

  t.test('names its commit', async (t) => {
    t.strictSame(JSON.parse(run(top, join(dist, 'ringfence.js'), 'version', '--json')), { version, commit });
    t.equal(run(top, join(dist, 'kubectl-ringfence.js'), '--version').trim(), `kubectl-ringfence ${version}`);
    const [sha256] = run(files, 'sha256sum', archive).split(' ');
    const component = { version, hashes: [{ content: sha256 }], properties: [{ value: commit }] };
    matches(t, (JSON.parse(read(files, sbomFile)) as Sbom).metadata, { timestamp: COMMITTED_AT, component });
  });

  t.test('has the whole chart', async (t) => {
    const { stdout } = spawnSync('diff', ['-r', 'ringfence', 'first/deploy/chart'], { cwd: top, encoding: 'utf8' });
    t.equal(stdout, 'Only in ringfence: LICENSE\n');
  });

  t.test('has the alerts and the dashboard at their documented paths', async (t) => {
    for (const name of ['alerts.yaml', 'alerts-short.yaml', 'dashboard.json']) {
      t.equal(read(top, 'package/deploy', name), read('deploy/chart/files', name), name);
    }
  });

  t.test('shows the same packages to an audit, to a scanner and in its SBOM', async (t) => {
    const { components, dependencies } = JSON.parse(read(files, sbomFile)) as Sbom;
    const bundled = components.filter(({ scope }) => scope === 'required');
    const ids = bundled.map(({ name, version }) => `${name}@${version}`).sort();

    const manifests = run(dist, 'find', 'bundled', '-name', 'package.json').trim().split('\n');
    const scanned = manifests.map((path) => JSON.parse(read(dist, path)) as { name: string; version: string });
    t.strictSame(scanned.map(({ name, version }) => `${name}@${version}`).sort(), ids, 'the manifests for scanners');

    const listed = run('.', 'npm', 'ls', '--omit=dev', '--all', '--parseable', '--long').split('\n');
    const unseen = ids.filter((id) => !listed.some((line) => line.endsWith(`:${id}`)));
    t.strictSame(unseen, [], 'npm lists each without the development packages');

    const declared = Object.keys(JSON.parse(read('bundled/package.json')).dependencies);
    const direct = [...declared, 'koffi'].map((name) => `node_modules/${name}`).sort();
    t.strictSame(dependencies[0], { ref: `ringfence@${version}`, dependsOn: direct }, 'all that is declared ships');
    const reached = new Set(dependencies.flatMap(({ dependsOn }) => dependsOn));
    t.strictSame(
      [...reached].sort(),
      components.map((one) => one['bom-ref']),
      'the rest is needed by one of those',
    );
    t.ok(components.some(({ purl }) => purl.startsWith('pkg:npm/%40koromix/koffi-linux-arm64@')));
  });

  t.test('is refused', async (t) => {
    const isRefused = (stderr: RegExp) => {
      matches(t, release(first), { status: 1, stderr }, `${stderr}`);
      t.strictSame(readdirSync(join(first, 'build')), [], 'no files of a release are left');
    };
    const commitChange = (path: string, change: (text: string) => string) => {
      git(first, 'reset', '--hard', commit);
      writeFileSync(join(first, path), change(read(first, path)));
      git(first, 'commit', '-am', 'change');
    };
    writeFileSync(join(first, 'docs/new.md'), '');
    isRefused(/^ringfence: no release was made: the checkout differs from its commit\. .*\n\?\? docs\/new\.md\n$/);
    rmSync(join(first, 'docs/new.md'));
    commitChange('deploy/chart/Chart.yaml', (text) => text.replace(/^appVersion: .*/m, 'appVersion: 0.0.1'));
    isRefused(/Chart\.yaml the appVersion 0\.0\.1\n$/);
    commitChange('src/report/page/main.tsx', (text) => `import { Yallist } from 'yallist';\nnew Yallist();\n${text}`);
    isRefused(/yallist is in the bundle, and no dependency of bundled\/package\.json leads to it\n$/);
  });

  t.test('a build does not name a commit that it is not', async (t) => {
    const built = () => {
      run(first, process.execPath, 'scripts/build.mjs');
      return JSON.parse(run(first, 'dist/ringfence.js', 'version', '--json')).commit;
    };
    git(first, 'reset', '--hard', commit);
    appendFileSync(join(first, 'README.md'), '\n');
    t.equal(built(), `${commit}-dirty`);
    rmSync(join(first, '.git'), { recursive: true });
    t.equal(built(), 'unknown');
    matches(t, release(first), { status: 1, stderr: /not a git checkout/ });
    const env = { ...process.env, RINGFENCE_COMMIT: 'main' };
    const refused = spawnSync(process.execPath, ['scripts/build.mjs'], { cwd: first, env, encoding: 'utf8' });
    matches(t, refused, { status: 1, stderr: /RINGFENCE_COMMIT must be the hash of a commit, and is "main"/ });
    t.ok(existsSync(join(first, 'dist/ringfence.js')), 'the former build stays');
  });
});
