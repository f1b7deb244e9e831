/** Git repositories for tests of the package and of a release. */
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync } from 'node:fs';
import { join } from 'node:path';

/** The time of every commit made here. */
export const COMMITTED_AT = '2020-02-03T04:05:06.000Z';

const SETTINGS = ['user.name=test', 'user.email=test@example.com', 'commit.gpgsign=false'];

export function git(cwd: string, ...args: readonly string[]): string {
  const env = { ...process.env, GIT_COMMITTER_DATE: COMMITTED_AT };
  const flags = SETTINGS.flatMap((setting) => ['-c', setting]);
  return execFileSync('git', [...flags, ...args], { cwd, env, encoding: 'utf8', stdio: 'pipe' }).trim();
}

/** Makes a repository with the files of this checkout as they are now, committed or not. Gives its commit. */
export function commitCopy(repository: string): string {
  const files = git('.', 'ls-files', '--cached', '--others', '--exclude-standard', ':!test').split('\n');
  for (const file of files.filter(existsSync)) cpSync(file, join(repository, file), { verbatimSymlinks: true });
  git(repository, 'init');
  git(repository, 'add', '.');
  git(repository, 'commit', '-m', 'copy');
  return git(repository, 'rev-parse', 'HEAD');
}
