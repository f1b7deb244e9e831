/** The npm package, as a user gets it. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import type { Test } from 'tap';

const ROOT = join(import.meta.dirname, '..', '..');

/** Packs the checkout and installs it elsewhere. Returns the directory of its commands. */
export function installPackage(t: Test): string {
  const cwd = join(t.testdir({ 'my tools': { 'package.json': '{}' } }), 'my tools');
  const npm = (...args: string[]) => execFileSync('npm', ['--silent', ...args], { cwd, encoding: 'utf8' }).trim();
  npm('install', '--omit=optional', '--no-audit', `./${npm('pack', ROOT)}`);
  return join(cwd, 'node_modules', '.bin');
}
