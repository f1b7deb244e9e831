/**
 * Finds the test files that a change can affect. A test depends on the modules that it imports, and on the files that
 * it or its helpers name in a string, such as `docs/` or the built program in `dist/`. When in doubt, a test is included.
 */
import { basename, dirname, join } from 'node:path/posix';

/** Every test depends on these. */
const GLOBAL_FILES =
  /^(package(-lock)?\.json|bundled\/|scripts\/[\w-]+\.[cm]js|scripts\/(run-tests|test-environment)\.ts)/;
/** An import that remains once the types are removed. */
const IMPORT = /^(?:import|export) (?!type )(?:[^;'"]*? from )?'(\.[^']*)';|\bimport\('(\.[^']*)'\)/gm;
/** A worker thread, or a script that runs in another process. */
const MODULE_URL = /new URL\('([^']+\.ts)', import\.meta\.url\)/g;
const IMPORT_LINE = /\bfrom '[^']*';/g;
/** The tests that run the built program name one of these. */
const BUILT_PROGRAM = ['dist', 'ringfence.js', 'Dockerfile'];

/** `read` returns undefined for a file that does not exist. All paths are relative to the repository. */
export function affectedTests(
  tests: readonly string[],
  changed: readonly string[],
  read: (file: string) => string | undefined,
): readonly string[] {
  if (changed.some((file) => GLOBAL_FILES.test(file))) return tests;
  const patterns = changed.map(mentionOf);
  const importers = new Map<string, string[]>();
  const affected = new Set(changed);
  const files = new Set(tests);
  for (const file of files) {
    const source = read(file) ?? '';
    for (const imported of importsOf(file, source)) {
      importers.set(imported, [...(importers.get(imported) ?? []), file]);
      files.add(imported);
    }
    // The product names pages of the manual in its messages, but does not read them.
    const strings = file.startsWith('src/') ? '' : source.replace(IMPORT_LINE, '');
    if (patterns.some((pattern) => pattern.test(strings))) affected.add(file);
  }
  for (const file of affected) for (const importer of importers.get(file) ?? []) affected.add(importer);
  return tests.filter((file) => affected.has(file));
}

function importsOf(file: string, source: string): readonly string[] {
  const matches = [...source.matchAll(IMPORT), ...source.matchAll(MODULE_URL)];
  return matches.map(([, first, second]) => join(dirname(file), first ?? second ?? ''));
}

/** Matches a string in source code that may be a path to the file, or to a directory that contains it. */
function mentionOf(file: string): RegExp {
  const [top = '', ...rest] = file.split('/');
  const anyOf = (names: readonly string[]) => names.map((name) => name.replace(/\W/g, '\\$&')).join('|');
  const segment = (names: readonly string[]) => `['"\`/](${anyOf(names)})['"\`/]`;
  if (top === 'src') return RegExp(`${segment([...BUILT_PROGRAM, basename(file)])}|'src'`);
  if (top !== 'test') return RegExp(segment([top, basename(file)]));
  return RegExp(`${segment(file.endsWith('.ts') ? [basename(file)] : rest)}|readdirSync\\('test'`);
}
