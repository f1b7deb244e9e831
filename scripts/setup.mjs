// Installs packages when the lock file is newer than what is installed, and builds dist/ when a source file is newer than it. Fast (a few
// stats) when there is nothing to do. Runs before `npm start` and `npm test`, and as `prepare`: before `npm pack` and `npm link`, and after each
// installation in a checkout, which includes the clone behind `npm install git+…`.
import './node-version.cjs';
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

const root = join(import.meta.dirname, '..');
const at = (path) => (existsSync(join(root, path)) ? statSync(join(root, path)).mtimeMs : 0);

function end(code, message) {
  console.error(`ringfence: ${message}`);
  process.exit(code);
}

function run(command, args) {
  // Standard output stays empty: `npm pack` prints the name of its file there.
  const { status, error } = spawnSync(command, args, { cwd: root, stdio: ['ignore', 2, 2] });
  if (status !== 0) end(1, `\`${command} ${args.join(' ')}\` failed${error ? `: ${error.message}` : ''}`);
}

const { env } = process;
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
if (!hasBundler || (!isPrepare && at('node_modules/.package-lock.json') < at('package-lock.json'))) {
  // The flags of the npm that runs this are inherited, and under NODE_ENV=production npm would leave out the bundler.
  const here = ['--global=false', `--prefix=${root}`, '--dry-run=false', '--include=dev'];
  run('npm', ['ci', ...here, '--no-audit', '--no-fund', '--loglevel=error']);
}
const newest = Math.max(
  at('package.json'),
  at('package-lock.json'),
  at('scripts/build.mjs'),
  at('scripts/node-version.cjs'),
  ...readdirSync(join(root, 'src'), { recursive: true }).map((name) => at(join('src', name))),
);
// What is packed is always built anew, because a new commit changes no file's time and the bundle names its commit.
if (isPrepare || at('dist/ringfence.js') < newest) run(process.execPath, ['scripts/build.mjs']);
