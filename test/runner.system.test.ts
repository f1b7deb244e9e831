/** The runner's limit on CPU time. The test has to use up that limit, which is too slow for the quick tier. */
import t from 'tap';
import { matches } from './matches.ts';
import { requireLinux } from './platform.ts';
import { resultsIn, runBatch, testFile } from './runner-kit.ts';

const SILENT_CPU_MS = 4_000;

t.test('an endless loop fails its own file, and a long wait does not', { skip: requireLinux() }, async (t) => {
  const files = {
    'waits.mjs': testFile(`await new Promise((go) => setTimeout(go, ${SILENT_CPU_MS + 1_000})); t.pass();`),
    'loops.mjs': testFile('for (;;);'),
    'passes.mjs': testFile('t.pass();'),
  };
  const output = runBatch(t, files, { silentCpuMs: SILENT_CPU_MS });
  t.strictSame(resultsIn(output), ['ok waits 1', 'FAILED loops 0', 'ok passes 1']);
  matches(t, output, /loops\.mjs seems to loop for ever/);
});
