import t from 'tap';
import { affectedTests } from '../scripts/affected-tests.ts';

const SOURCES: Readonly<Record<string, string>> = {
  'src/a.ts': "import {\n  b,\n} from './b.ts';\nimport type { C } from './c.ts';\nconst help = 'docs/guide.md';",
  'src/b.ts': "new Worker(new URL('./worker.ts', import.meta.url));",
  'test/a.test.ts': "import { a } from '../src/a.ts';",
  'test/c.test.ts': "await import('../src/c.ts');",
  'test/program.ts': "export const PROGRAM = join(ROOT, 'dist', 'main.js');",
  'test/cli.test.ts': "import { PROGRAM } from './program.ts';",
  'test/layout.test.ts': "readdirSync('test');",
  'test/named.test.ts': "listen({ name: 'test' });",
  'test/manual.test.ts': "readdirSync('docs');",
  'test/golden.test.ts': 'readFileSync(`test/fixtures/vectors/one.json`);',
};
const TESTS = Object.keys(SOURCES).filter((file) => file.endsWith('.test.ts'));

const affectedBy = (...changed: readonly string[]) =>
  affectedTests(TESTS, changed, (file) => SOURCES[file]).map((file) => file.replace(/^test.|\.test\.ts$/g, ''));

t.test('a source file affects the tests that load it, and those that run the built program', async (t) => {
  t.strictSame(affectedBy('src/b.ts'), ['a', 'cli']);
  t.strictSame(affectedBy('src/worker.ts'), ['a', 'cli']);
  t.strictSame(affectedBy('src/c.ts'), ['c', 'cli'], 'an import of types loads nothing');
});

t.test('any other file affects the tests that import or name it', async (t) => {
  t.strictSame(affectedBy('test/program.ts'), ['cli', 'layout']);
  t.strictSame(affectedBy('test/c.test.ts'), ['c', 'layout']);
  t.strictSame(affectedBy('docs/guide.md'), ['manual']);
  t.strictSame(affectedBy('test/fixtures/vectors/two.json'), ['layout', 'golden']);
  t.strictSame(affectedBy(), []);
});

t.test('a change of the dependencies affects every test', async (t) => {
  t.equal(affectedBy('package-lock.json').length, TESTS.length);
});
