// Installs the packages that are missing or outdated, and builds dist/ if a source file is newer. It runs before the
// npm scripts, and as `prepare`: before `npm pack` and `npm link`, and after each installation in a checkout, which
// includes the clone behind `npm install git+…`.
//
// --no-test-tools  installs only what the build needs
// --no-build       only installs
import './node-version.cjs';
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { installedPackages } from './installed-packages.mjs';

const root = join(import.meta.dirname, '..');
const at = (path) => (existsSync(join(root, path)) ? statSync(join(root, path)).mtimeMs : 0);

function end(code, message) {
  console.error(`ringfence: ${message}`);
  process.exit(code);
}

/** @param {string} message */
function announce(message) {
  if (process.env.npm_config_loglevel !== 'silent') console.error(`ringfence: ${message}`);
}

/** @param {readonly string[]} flags */
function install(flags) {
  // The flags of the npm that runs this are inherited, and with NODE_ENV=production npm would leave out the bundler.
  const here = ['--global=false', `--prefix=${root}`, '--dry-run=false', '--include=dev'];
  // The `prepare` script would start the build, which this script does itself.
  run('npm', ['ci', ...flags, ...here, '--ignore-scripts', '--no-audit', '--no-fund', '--loglevel=error']);
}

function run(command, args) {
  // Standard output stays empty: `npm pack` prints the name of its file there.
  const { status, error } = spawnSync(command, args, { cwd: root, stdio: ['ignore', 2, 2] });
  if (status !== 0) end(1, `\`${command} ${args.join(' ')}\` failed${error ? `: ${error.message}` : ''}`);
}

const { argv, env } = process;
const isPrepare = env.npm_lifecycle_event === 'prepare';
const hasBundler = at('node_modules/esbuild/package.json') > 0;
if (isPrepare && !hasBundler) {
  const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global';
  // npm sets this variable in its temporary clone. With -g it links that clone into place, deletes it, and reports success.
  if (isGlobal && env._PACOTE_NO_PREPARE_) {
    end(1, 'npm cannot install from git with -g: run `npm install -g "./$(npm pack --silent URL)"` with the same URL');
  }
  if (!isGlobal && ['ci', 'install'].includes(env.npm_command)) {
    end(0, 'not built, because the development packages were left out: `npm start` installs them');
  }
}
// npm packs its temporary clone without running `prepack`.
if (isPrepare && env._PACOTE_NO_PREPARE_) run(process.execPath, ['scripts/deploy-links.mjs']);

const installed = installedPackages(root);
// `npm ci` empties node_modules, so a smaller installation would remove a developer's test tools.
const wantsTestTools = !argv.includes('--no-test-tools') || installed.hasTestTools;
const isCurrent = wantsTestTools ? installed.isComplete : installed.canBuild;
if (!hasBundler || (!isPrepare && !isCurrent)) {
  if (wantsTestTools) {
    announce('installing the development packages, including the test tools');
    install([]);
  } else {
    announce('installing the packages that the build needs (`npm test` adds the test tools)');
    install(['--workspace=bundled']);
  }
}
if (argv.includes('--no-build')) process.exit(0);

const newest = Math.max(
  at('package.json'),
  at('package-lock.json'),
  at('scripts/build.mjs'),
  at('scripts/node-version.cjs'),
  ...readdirSync(join(root, 'src'), { recursive: true }).map((name) => at(join('src', name))),
);
// What is packed is always built anew, because a new commit changes no file's time and the bundle names its commit.
if (isPrepare || at('dist/ringfence.js') < newest) {
  announce('building dist/');
  run(process.execPath, ['scripts/build.mjs']);
}
