// Runs the test files that are its arguments one after the other, so that tap and the sources load once for all of them. run-tests.ts reads its comments.
import { once } from 'node:events';
import { pathToFileURL } from 'node:url';
import t from 'tap';

for (const file of process.argv.splice(2)) {
  t.comment(`FILE: ${file}`);
  // tap holds that comment back until its next line, which never comes if the file hangs or crashes.
  process.stderr.write(`# STARTED: ${file}\n`);
  // The previous file may have chosen to run its tests in parallel.
  t.jobs = 1;
  t.testdirName = `.tap/fixtures/${file.replaceAll('/', '-')}`;
  await import(pathToFileURL(file).href);
  if (!t.idle) await once(t, 'idle');
}
