/** Test files share processes. Whatever goes wrong in one must fail the run, and must not keep the others from running. */
import t from 'tap';
import { resultsIn, runBatch, testFile } from './runner-kit.ts';

t.test('each file of a batch is judged by itself', async (t) => {
  const files = {
    'waits.mjs': testFile('await new Promise((go) => setTimeout(go, 50)); t.pass(); t.pass();'),
    'fails.mjs': testFile('t.fail();'),
    'throws.mjs': testFile('throw new Error();'),
    'empty.mjs': '',
    'exits.mjs': 'process.exit(0);',
    'killed.mjs': testFile("process.kill(process.pid, 'SIGKILL');"),
    'broken.mjs': 'import "./absent.mjs";',
    'passes.mjs': testFile('t.pass();'),
  };
  t.strictSame(resultsIn(runBatch(t, files)), [
    'ok waits 2',
    ...['fails', 'throws', 'empty', 'exits', 'killed', 'broken'].map((name) => `FAILED ${name} 0`),
    'ok passes 1',
  ]);
});
