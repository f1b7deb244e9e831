/** A copy of the built fence that the fence's own user can read: the checkout may lie under a directory that it cannot. */
import { execFileSync, spawnSync } from 'node:child_process';
import { chmodSync, cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';

/** The user that a fence of the lab runs under, as in the image. */
export const FENCE_UID = 7946;

export interface Dist {
  /** Directory of the copy, which every user may enter: the fences' files go there too. */
  readonly root: string;
  /** The node binary to run it with. */
  readonly node: string;
  /** The flags with which this version's image starts Node.js. */
  readonly nodeFlags: readonly string[];
  /** `ringfence.js` of the copy. */
  readonly entry: string;
  remove(): void;
}

const ROOT = join(import.meta.dirname, '..', '..');
const BUILT = join(ROOT, 'dist');

/** The commit of the last release. */
export const RELEASED = 'a5cbae89';

/** Copies `source` (dist/, or RINGFENCE_DIST) and koffi; throws when there is no build. */
export function copyDist(source: string = process.env['RINGFENCE_DIST'] ?? BUILT): Dist {
  if (!existsSync(join(source, 'ringfence.js'))) throw new Error(`no build in ${source}: run "npm run build" first`);
  const dir = mkdtempSync(join(tmpdir(), `ringfence-lab-${process.pid}-`));
  chmodSync(dir, 0o755);
  cpSync(source, join(dir, 'dist'), { recursive: true });
  const modules = nodeModulesOf('koffi');
  for (const name of ['koffi', '@koromix']) {
    if (!existsSync(join(modules, name))) continue;
    cpSync(join(modules, name), join(dir, 'node_modules', name), { recursive: true, dereference: true });
  }
  cpSync(join(BUILT, '..', 'package.json'), join(dir, 'package.json'));
  if (spawnSync('chmod', ['-R', 'a+rX', dir]).status !== 0) throw new Error(`cannot make ${dir} readable`);
  return {
    root: dir,
    node: readableNode(dir),
    nodeFlags: nodeFlagsOf(ROOT),
    entry: join(dir, 'dist', 'ringfence.js'),
    remove: () => remove(dir),
  };
}

/** Reads the image's entrypoint from the Dockerfile. */
export function entrypointOf(checkout: string): readonly string[] {
  const entrypoint = /^ENTRYPOINT (\[.*\])$/m.exec(readFileSync(join(checkout, 'Dockerfile'), 'utf8'))?.[1];
  return JSON.parse(entrypoint ?? '') as string[];
}

function nodeFlagsOf(checkout: string): readonly string[] {
  return entrypointOf(checkout).filter((word) => word.startsWith('--'));
}

/** Why a test of `commit` is skipped; false where this clone has it. */
export function requireRelease(commit: string): string | false {
  const isThere = spawnSync('git', ['-C', ROOT, 'cat-file', '-e', `${commit}^{commit}`]).status === 0;
  return !isThere && `this clone does not go back to ${commit}`;
}

/** Writes the files of an earlier commit into `dir`, with the packages of this one. Without `paths` it writes all files. */
export function unpackRelease(commit: string, dir: string, paths: readonly string[] = []): void {
  const source = execFileSync('git', ['-C', ROOT, 'archive', commit, ...paths], { maxBuffer: 256 * 1024 * 1024 });
  execFileSync('tar', ['-x', '-C', dir], { input: source });
  symlinkSync(join(ROOT, 'node_modules'), join(dir, 'node_modules'));
}

/** Builds an earlier commit beside this one, with the packages of this one. */
export function buildRelease(commit: string): Dist {
  const dir = mkdtempSync(join(tmpdir(), 'ringfence-older-'));
  try {
    unpackRelease(commit, dir);
    execFileSync(process.execPath, ['scripts/build.mjs'], { cwd: dir });
    return { ...copyDist(join(dir, 'dist')), nodeFlags: nodeFlagsOf(dir) };
  } finally {
    remove(dir);
  }
}

function remove(dir: string): void {
  rmSync(dir, { recursive: true, force: true });
}

function nodeModulesOf(name: string): string {
  const entry = createRequire(import.meta.url).resolve(name);
  const at = entry.lastIndexOf('/node_modules/');
  return at < 0 ? dirname(entry) : entry.slice(0, at + '/node_modules'.length);
}

/** This process's node, or a copy of it where the fence's user cannot execute it (a version manager under /root). */
function readableNode(dir: string): string {
  const asUser = ['--reuid', String(FENCE_UID), '--regid', String(FENCE_UID), '--clear-groups'];
  if (spawnSync('setpriv', [...asUser, 'test', '-x', process.execPath]).status === 0) return process.execPath;
  const copy = join(dir, 'bin', 'node');
  mkdirSync(dirname(copy));
  cpSync(process.execPath, copy, { dereference: true });
  chmodSync(dirname(copy), 0o755);
  chmodSync(copy, 0o755);
  return copy;
}
