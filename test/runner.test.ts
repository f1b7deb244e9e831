/** Test files share processes. Whatever goes wrong in one must fail the run, and must not keep the others from running. */
import { execFileSync } from 'node:child_process';
import t from 'tap';

const test = (body: string) => `import t from 'tap'; t.test('one', async (t) => { ${body} });`;

t.test('each file of a batch is judged by itself', async (t) => {
  const files = {
    'waits.mjs': test('await new Promise((go) => setTimeout(go, 50)); t.pass(); t.pass();'),
    'fails.mjs': test('t.fail();'),
    'throws.mjs': test('throw new Error();'),
    'empty.mjs': '',
    'exits.mjs': 'process.exit(0);',
    'killed.mjs': test("process.kill(process.pid, 'SIGKILL');"),
    'broken.mjs': 'import "./absent.mjs";',
    'passes.mjs': test('t.pass();'),
  };
  const folder = t.testdir(files);
  const script = `import('./scripts/run-tests.ts').then(({ runTests }) => runTests([process.argv.slice(1)], { jobs: 1, timeoutMs: 120_000 }))`;
  const paths = Object.keys(files).map((name) => `${folder}/${name}`);
  const output = execFileSync(process.execPath, ['--import', './scripts/typescript.mjs', '-e', script, ...paths], {
    encoding: 'utf8',
  });
  const rows = [...output.matchAll(/^ {2}(ok|FAILED) .*\/(\w+)\.mjs .* (\d+) passed$/gm)];
  t.strictSame(
    rows.map((row) => row.slice(1).join(' ')),
    [
      'ok waits 2',
      ...['fails', 'throws', 'empty', 'exits', 'killed', 'broken'].map((name) => `FAILED ${name} 0`),
      'ok passes 1',
    ],
  );
});
