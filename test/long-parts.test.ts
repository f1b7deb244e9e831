/** Which files the parts of `npm run ci:long` choose. None of them is run. */
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import t from 'tap';
import { LONG_PARTS, longPartOf } from '../scripts/long-parts.ts';
import { containing, matches } from './matches.ts';

const FILES = readdirSync('test/long', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts'))
  .map((name) => `test/long/${name}`);

const list = (...args: readonly string[]) =>
  spawnSync(process.execPath, ['--import', './scripts/typescript.mjs', 'scripts/test.ts', 'long', '--list', ...args], {
    encoding: 'utf8',
  });

t.test('the parts together have every file once, and take in new files', async (t) => {
  const { stdout } = list(...LONG_PARTS.map(({ name }) => `--part=${name}`));
  t.strictSame(stdout.match(/test\/\S+/g)?.sort(), FILES.toSorted());
  t.equal(longPartOf('test/long/nodes-new.test.ts').name, 'nodes-other');
  t.equal(longPartOf('test/long/new.test.ts').name, 'other');
});

t.test('every part is documented, and each of its prefixes gives it a file', async (t) => {
  for (const part of LONG_PARTS) {
    const files = FILES.filter((file) => longPartOf(file) === part);
    const unused = part.prefixes.filter((prefix) => !files.some((file) => file.startsWith(`test/long/${prefix}`)));
    t.strictSame(unused, [], part.name);
    matches(t, readFileSync('CONTRIBUTING.md', 'utf8'), containing(`\`${part.name}\``));
  }
});

t.test('a part or a path chooses files, and an unknown part is refused', async (t) => {
  t.equal(list('--part=frames').stdout, 'frames test/long/arm64.test.ts\nframes test/long/differential.test.ts\n');
  t.equal(list('nodes-days').stdout, 'nodes-defaults test/long/nodes-days.test.ts\n');
  matches(t, list('--part=bogus'), { status: 64, stdout: '', stderr: /with one of: nodes-defaults, / });
});
