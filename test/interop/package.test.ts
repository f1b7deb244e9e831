/** The package as people get it: packed or from git, installed outside the checkout, under paths with a space. npm needs its cache or its registry. */
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { eventually, freePort, type Running, start } from '../commands/cli/fence-process.ts';
import { requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { commitCopy } from './repository.ts';

const NPM_TIMEOUT_MS = 600_000;
const top = mkdtempSync(join(tmpdir(), 'ringfence-package-'));
t.teardown(() => rmSync(top, { recursive: true, force: true }));

const env = { ...process.env, npm_config_prefer_offline: 'true', npm_config_audit: 'false' };
const optionsIn = (cwd: string) => ({ cwd, env, encoding: 'utf8', stdio: 'pipe', timeout: NPM_TIMEOUT_MS }) as const;
const run = (cwd: string, command: string, ...args: string[]) => execFileSync(command, args, optionsIn(cwd)).trim();
const attempt = (cwd: string, command: string, ...args: string[]) => spawnSync(command, args, optionsIn(cwd));

/** Installs into a new project, and gives its node_modules. */
function install(name: string, ...args: string[]): string {
  const project = join(top, name);
  mkdirSync(project);
  writeFileSync(join(project, 'package.json'), '{}');
  run(project, 'npm', 'install', ...args);
  return join(project, 'node_modules');
}

async function startUntil(t: Test, entry: string, args: readonly string[], line: RegExp): Promise<Running> {
  const running = start(args, { HOME: top }, entry);
  t.teardown(async () => {
    running.child.kill('SIGKILL');
    await running.finished;
  });
  await t.resolves(
    eventually(`${line}`, async () => line.test(running.output()), running.output),
    args.join(' '),
  );
  return running;
}

async function quickStart(t: Test, modules: string): Promise<void> {
  const entry = join(modules, '.bin/ringfence');
  await startUntil(t, entry, ['demo', '--port', '0', '--net', '127.2.71'], /was rejected: remote error/);
  const [gossip, app, admin] = [await freePort(), await freePort(), await freePort()];
  const example = readFileSync(join(modules, 'ringfence/config/quickstart.yaml'), 'utf8');
  const file = join(modules, '../ringfence.yaml');
  writeFileSync(
    file,
    example.replace(':7946"', `:${gossip}"`).replace(':7947"', `:${app}"`).replace(':9746"', `:${admin}"`),
  );
  await startUntil(t, entry, ['run', '-c', file], /admin API on/);
  matches(t, run(top, entry, 'status', '--admin', `http://127.0.0.1:${admin}`), /traces/);
}

t.test('the package', { skip: requireTools(['git']) }, async (t) => {
  const [repository, checkout] = [join(top, 'repository'), join(top, 'my checkout é')];
  const commit = commitCopy(repository);
  run(top, 'git', 'clone', repository, checkout);
  const tarball = join(checkout, run(checkout, 'npm', 'pack', '--silent'));
  const packed = install('from a tarball', '--omit=optional', tarball);
  const entry = join(packed, '.bin/ringfence');
  const packagesIn = (modules: string) => readdirSync(modules).filter((name) => /^\w/.test(name));

  t.test('packed in a fresh checkout, without optional packages', async (t) => {
    t.strictSame(packagesIn(packed), ['ringfence']);
    matches(t, readFileSync(join(packed, 'ringfence/dist/LICENSES.txt'), 'utf8'), /=== zod .*\n\nMIT License/);
    t.ok(readFileSync(join(packed, 'ringfence/dist/page/page.js.gz')).length > 0, 'with the page');
    matches(t, JSON.parse(run(top, entry, 'version', '--json')), { commit });
    const plugin = join(packed, '.bin/kubectl-ringfence');
    matches(t, run(top, plugin, '--help'), /^Usage: kubectl ringfence /, 'with the kubectl plugin');
    for (const name of ['alerts.yaml', 'alerts-short.yaml', 'dashboard.json']) {
      t.ok(existsSync(join(packed, 'ringfence/deploy', name)), name);
    }
    t.equal(run(checkout, 'git', 'status', '--porcelain', 'deploy'), '', 'the checkout has its links again');
    await quickStart(t, packed);
  });

  t.test('the build installs no test tools, and the other scripts add them', async (t) => {
    const has = (name: string) => existsSync(join(checkout, 'node_modules', name));
    const prepareFor = (script: string) => attempt(checkout, 'npm', 'run', `pre${script}`).stderr;
    rmSync(join(checkout, 'node_modules'), { recursive: true });
    rmSync(join(checkout, 'dist'), { recursive: true });
    matches(t, prepareFor('start'), /ringfence: installing the packages that the build needs.*ringfence: building/s);
    t.strictSame(['esbuild', 'koffi', 'tap', 'typescript', '@biomejs'].filter(has), ['esbuild', 'koffi']);
    lacks(t, prepareFor('start'), 'ringfence: ', 'the second start has nothing to do');
    matches(t, prepareFor('test'), /ringfence: installing the development packages/);
    lacks(t, prepareFor('start') + prepareFor('lint'), 'ringfence: ');
    t.ok(has('tap'), 'another start keeps the test tools');
  });

  t.test("the manual's first command installs it into the user's home", async (t) => {
    const [command = ''] = /^npm install -g .*/m.exec(readFileSync('docs/reference/commands.md', 'utf8')) ?? [];
    // With another HOME, npm would lose its cache and its registry settings.
    run(checkout, 'sh', '-c', command.replace('~', `'${top}'`));
    matches(t, run(top, join(top, '.local/bin/ringfence'), 'version'), /^ringfence \d/);
  });

  t.test('from git', async (t) => {
    const url = `git+file://${repository}`;
    const modules = install('from git', url);
    t.strictSame(packagesIn(modules), ['koffi', 'ringfence']);
    t.equal(attempt(top, 'diff', '-rq', join(modules, 'ringfence'), join(packed, 'ringfence')).stdout, '');
    await quickStart(t, modules);
    const { status, stderr } = attempt(top, 'npm', 'install', '-g', '--prefix', join(top, 'global'), url);
    if (status === 0) t.ok(existsSync(join(top, 'global/bin/ringfence')), 'with -g it works');
    else matches(t, stderr, /cannot install from git with -g: run /, 'with -g it names the way out');
  });

  t.test('a second npm start names the command that works', async (t) => {
    const flags = ['--port', `${await freePort()}`, '--net', '127.2.71'];
    await startUntil(t, entry, ['demo', ...flags], /the ring has formed/);
    const { status, stderr } = attempt(checkout, 'npm', 'start', '--silent', '--', ...flags);
    t.equal(status, 1);
    const [, others = stderr] = /^ringfence demo: .* Run: npm start -- (.*)\n$/.exec(stderr) ?? [];
    await startUntil(t, entry, ['demo', ...others.split(' ')], /the ring has formed/);
  });

  t.test('an old Node.js', async (t) => {
    const node = join(install('old node', 'node@18'), 'node/bin/node');
    for (const args of [[entry, 'demo'], [entry, '--help'], ['scripts/setup.mjs'], ['scripts/build.mjs']]) {
      const stderr = /^ringfence: needs Node\.js 26 or later, and this is 18\.20 .*\n$/;
      matches(t, attempt(checkout, node, ...args), { status: 1, stderr }, args.join(' '));
    }
    for (const [version, status] of Object.entries({ '25.9.0': 1, '26.0.0': 0, '27.0.0': 0 })) {
      const script = `Object.defineProperty(process.versions, 'node', { value: '${version}' }); require('./scripts/node-version.cjs')`;
      t.equal(attempt(checkout, process.execPath, '-e', script).status, status, version);
    }
  });

  t.test("Alpine's env starts it", { skip: requireTools(['busybox']) }, async (t) => {
    // The kernel passes the rest of the first line as one argument.
    const [, rest = ''] = /^#!\/usr\/bin\/env (.*)/.exec(readFileSync(entry, 'utf8')) ?? [];
    matches(t, run(top, 'busybox', 'env', rest, entry, 'version'), /^ringfence \d/);
  });

  t.test('systemd takes the units', { skip: requireTools(['systemd-analyze']) }, async (t) => {
    for (const unit of ['ringfence.service', 'ringfence-host.service']) {
      cpSync(join(packed, 'ringfence/deploy/systemd', unit), join(top, unit));
      const { status, stderr } = attempt(top, 'systemd-analyze', 'verify', `./${unit}`);
      t.equal(status, 0, stderr);
      lacks(t, stderr, unit, 'without a warning');
    }
  });
});
