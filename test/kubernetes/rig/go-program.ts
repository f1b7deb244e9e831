/** Programs in Go, built once for their sources under build/kubernetes (git-ignored), and files of Go modules. */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { getPriority } from 'node:os';
import { basename, join } from 'node:path';

const BUILDS = join(import.meta.dirname, '..', '..', '..', 'build', 'kubernetes');

/** A Kubernetes API server takes some 15 minutes of CPU time when Go has compiled none of it yet. */
const BUILD_TIMEOUT_MS = 3_600_000;

/**
 * The path of the program that `source`, a package as Go names it, makes in the module of `folder`; throws with the compiler's words. Of tests that
 * ask at the same time, one builds and the others wait.
 */
export function buildProgram(name: string, folder: string, source: string, linkerFlags = ''): string {
  const hash = createHash('sha256').update(linkerFlags);
  const files = readdirSync(folder).filter((file) => /^(go\.(mod|sum)|.*\.go)$/.test(file));
  for (const file of files.sort()) hash.update(readFileSync(join(folder, file)));
  const target = join(BUILDS, `${name}-${hash.digest('hex').slice(0, 16)}`);
  if (existsSync(target)) return target;
  mkdirSync(BUILDS, { recursive: true });
  const build = ['go', 'build', '-buildvcs=false', '-trimpath', `-ldflags=-s -w ${linkerFlags}`, '-o', `${target}.new`];
  const once = '[ -e "$0" ] || { "$@" && mv "$0.new" "$0"; }';
  // The caller may have raised its priority. A compiler that inherited it would starve the rings of other tests.
  const nice = ['nice', '-n', `${Math.max(0, -getPriority())}`];
  execFileSync('flock', [join(BUILDS, `${name}.lock`), ...nice, 'sh', '-c', once, target, ...build, source], {
    cwd: folder,
    env: { ...process.env, GOTOOLCHAIN: 'local', GOWORK: 'off', GOFLAGS: '' },
    stdio: ['ignore', 'inherit', 'inherit'],
    timeout: BUILD_TIMEOUT_MS,
  });
  // Those of former sources have up to 100 MB each.
  const former = readdirSync(BUILDS).filter((file) => RegExp(`^${name}-\\w+$`).test(file) && file !== basename(target));
  for (const file of former) rmSync(join(BUILDS, file), { force: true });
  return target;
}

/** The folder of a module, such as `example.org/module@v1.2.3`, which Go fetches once. */
export function moduleFolder(module: string): string {
  const options = { cwd: '/', encoding: 'utf8', env: { ...process.env, GOFLAGS: '' } } as const;
  const { Dir } = JSON.parse(execFileSync('go', ['mod', 'download', '-json', module], options)) as { Dir: string };
  return Dir;
}
