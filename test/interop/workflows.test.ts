/** The workflows for GitHub, checked by actionlint. Go builds the version that actionlint/go.mod names. */
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { parse } from 'yaml';
import { buildProgram } from '../kubernetes/rig/go-program.ts';
import { requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

interface Workflow {
  readonly permissions: object;
  readonly jobs: Readonly<Record<string, { permissions?: object; steps: readonly { uses?: string; run?: string }[] }>>;
}

const FOLDER = '.github/workflows';
const COMMANDS: Readonly<Record<string, string>> = {
  // biome-ignore lint/suspicious/noTemplateCurlyInString: it is an expression of GitHub Actions
  'ci.yml': '.ci/run ${{ matrix.part }}',
  'nightly.yml': '.ci/run long',
  'release.yml': 'npm run release',
};
const workflows = readdirSync(FOLDER).map((name) => ({ name, text: readFileSync(join(FOLDER, name), 'utf8') }));

t.test('actionlint accepts them', { skip: requireTools(['go']) }, async (t) => {
  const module = join(import.meta.dirname, 'actionlint');
  const actionlint = buildProgram('actionlint', module, 'github.com/rhysd/actionlint/cmd/actionlint');
  // Without these flags the result would depend on which other linters the machine has.
  const lint = (input: string) =>
    spawnSync(actionlint, ['-shellcheck=', '-pyflakes=', '-'], { input, encoding: 'utf8' });
  for (const { name, text } of workflows) {
    matches(t, lint(text), { status: 0, stdout: '' }, name);
    matches(t, lint(text.replace('runs-on:', 'run-on:')), { status: 1, stdout: /run-on/ }, 'and refuses a mistake');
  }
});

t.test('each runs its command, may only read, and names actions by their commits', async (t) => {
  t.strictSame(workflows.map(({ name }) => name).sort(), Object.keys(COMMANDS));
  for (const { name, text } of workflows) {
    const { permissions, jobs } = parse(text) as Workflow;
    const steps = Object.values(jobs).flatMap((job) => job.steps);
    t.ok(
      steps.some(({ run }) => run === COMMANDS[name]),
      name,
    );
    for (const job of Object.values(jobs)) t.strictSame(job.permissions ?? permissions, { contents: 'read' });
    for (const action of steps.flatMap(({ uses }) => uses ?? [])) matches(t, action, /@[0-9a-f]{40}$/, action);
  }
});

t.test('the parallel jobs cover every part of .ci/run', async (t) => {
  const parts = [...readFileSync('.ci/run', 'utf8').matchAll(/^if runs (\w+);/gm)].map(([, part]) => part);
  t.strictSame(parse(readFileSync(join(FOLDER, 'ci.yml'), 'utf8')).jobs.test.strategy.matrix.part, parts);
});
