/**
 * Compares text with a file in test/snapshots. Use it for the wording or layout of a whole output, so that other tests
 * can assert codes and facts. `npm run snapshots` rewrites the files; review the changes with `git diff`.
 */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Test } from 'tap';

const HINT =
  'If this text is intended, run `npm run snapshots`. In a tier other than quick or system, rerun the test with UPDATE_SNAPSHOTS=1.';

/** Asserts that `text` equals test/snapshots/NAME.txt. With UPDATE_SNAPSHOTS=1, writes the file first. */
export function matchesSnapshot(t: Test, name: string, text: string): boolean {
  t.currentAssert = matchesSnapshot;
  const path = `snapshots/${name}.txt`;
  const file = join(import.meta.dirname, path);
  if (process.env['UPDATE_SNAPSHOTS'] === '1') {
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, text);
  }
  if (!existsSync(file)) return t.fail(`test/${path} is missing`, { hint: HINT, found: text });
  return t.equal(text, readFileSync(file, 'utf8'), `matches test/${path}`, { hint: HINT });
}
