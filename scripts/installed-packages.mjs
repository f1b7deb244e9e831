// Compares node_modules with the lock file. It runs before any package is installed, so it cannot be TypeScript.
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const BUNDLER = 'node_modules/esbuild';

/**
 * @typedef {{ version?: string, dev?: boolean, optional?: boolean, peer?: boolean }} Entry
 * @typedef {{ canBuild: boolean, isComplete: boolean, hasTestTools: boolean }} Installed
 */

/**
 * @param {string} root
 * @returns {Installed}
 */
export function installedPackages(root) {
  // npm records what it has installed in this hidden lock file.
  const installed = entriesOf(join(root, 'node_modules/.package-lock.json'));
  const locked = [...entriesOf(join(root, 'package-lock.json'))].filter(([path]) => path.includes('node_modules/'));
  // npm may leave out optional and peer dependencies, depending on the platform and on the user's settings.
  const isSatisfied = ([path, { version, optional, peer }]) =>
    installed.has(path) ? installed.get(path).version === version : Boolean(optional || peer);
  const isTestTool = ([path, { dev, optional }]) => dev && !optional && path !== BUNDLER;
  return {
    canBuild: locked.filter((entry) => !isTestTool(entry)).every(isSatisfied),
    isComplete: locked.every(isSatisfied),
    hasTestTools: locked.filter(isTestTool).some(([path]) => installed.has(path)),
  };
}

/**
 * @param {string} file
 * @returns {Map<string, Entry>}
 */
function entriesOf(file) {
  return new Map(existsSync(file) ? Object.entries(JSON.parse(readFileSync(file, 'utf8')).packages) : []);
}
