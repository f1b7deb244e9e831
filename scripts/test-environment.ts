/** Environment variables for the test processes. The directories that they name are removed when this process exits. */
import { chmodSync, copyFileSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** A PATH with only `node`, so that a quick test that needs another program fails on its author's machine too. */
export function onlyNodeOnPath(): NodeJS.ProcessEnv {
  const directory = temporaryDirectory('ringfence-path-');
  symlinkSync(process.execPath, join(directory, 'node'));
  return { PATH: directory };
}

/**
 * Preloads code-cache.cjs. Fences run as other users, who may not be able to read the checkout, so the script is
 * copied to a directory in which each user can create a cache.
 */
export function withCodeCache(): NodeJS.ProcessEnv {
  const directory = temporaryDirectory('ringfence-code-');
  const preload = join(directory, 'code-cache.cjs');
  copyFileSync(join(import.meta.dirname, 'code-cache.cjs'), preload);
  chmodSync(preload, 0o644);
  chmodSync(directory, 0o1777);
  return { NODE_OPTIONS: `${process.env['NODE_OPTIONS'] ?? ''} --require ${JSON.stringify(preload)}` };
}

function temporaryDirectory(prefix: string): string {
  const directory = mkdtempSync(join(tmpdir(), prefix));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  return directory;
}
