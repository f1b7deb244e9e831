/** When the npm scripts install packages. */
import t, { type Test } from 'tap';

interface Installed {
  readonly canBuild: boolean;
  readonly isComplete: boolean;
  readonly hasTestTools: boolean;
}

// The module has no type declarations, because it runs before TypeScript is installed.
const MODULE = new URL('../scripts/installed-packages.mjs', import.meta.url).href;
const { installedPackages } = (await import(MODULE)) as { installedPackages(root: string): Installed };

const FOR_BUILD = { 'node_modules/zod': { version: '1' }, 'node_modules/esbuild': { version: '1', dev: true } };
const ALL = { ...FOR_BUILD, 'node_modules/tap': { version: '1', dev: true } };
const LOCKED = { ...ALL, '': {}, bundled: {}, 'node_modules/fsevents': { version: '1', dev: true, optional: true } };

function stateWith(t: Test, packages: object | undefined): string[] {
  const root = t.testdir({
    'package-lock.json': JSON.stringify({ packages: LOCKED }),
    node_modules: packages === undefined ? {} : { '.package-lock.json': JSON.stringify({ packages }) },
  });
  return Object.entries(installedPackages(root)).flatMap(([name, isTrue]) => (isTrue ? name : []));
}

for (const [name, packages, expected] of [
  ['a fresh clone', undefined, []],
  ['after npm start', FOR_BUILD, ['canBuild']],
  ['after npm test', ALL, ['canBuild', 'isComplete', 'hasTestTools']],
  ['an outdated test tool', { ...ALL, 'node_modules/tap': { version: '0' } }, ['canBuild', 'hasTestTools']],
  ['an outdated bundler', { ...FOR_BUILD, 'node_modules/esbuild': { version: '0' } }, []],
] as const) {
  t.test(name, async (t) => t.strictSame(stateWith(t, packages), expected));
}
