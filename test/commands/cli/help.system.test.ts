/** The examples in `--help`, and completion in the real shells. */
import { execFileSync } from 'node:child_process';
import t from 'tap';
import { requireTools } from '../../lab/tools.ts';
import { matches } from '../../matches.ts';
import { PATIENCE_MS } from '../../proxy/sockets.ts';
import { ringfence } from './fence-process.ts';

t.test('the help of each command ends with one example, whose flags exist', async (t) => {
  const { stdout } = await ringfence(['--help']);
  matches(t, stdout, /\nExample:\n {2}ringfence .*\n$/);
  const names = [...stdout.matchAll(/^ {2}(?!help|ringfence)([a-z][a-z-]+)/gm)].map(([, name = '']) => name);
  t.ok(names.length > 10);
  matches(t, stdout, /\nEveryday commands:\n {2}status /);
  t.strictSame(names.slice(0, 3), ['status', 'watch', 'stage']);
  for (const name of names) {
    const [help, example = ''] = (await ringfence([name, '--help'])).stdout.split('\nExample:\n');
    matches(t, example, new RegExp(`^ {2}.*ringfence ${name}.*\n$`), name);
    for (const [flag] of example.matchAll(/ --?[a-z-]+/g)) matches(t, help, new RegExp(`${flag}[ ,]`), flag);
  }
});

/** What is typed, and the last word after Tab. */
const TYPED = {
  'check-c': 'check-config',
  '--ver': '--version',
  'intercept --fa': '--fail-open',
  'inject --net': '--net-admin',
  'stage --fence a en': 'enforce',
  'completion z': 'zsh',
  'run -c sam': 'sample.yaml',
  'inspect --json sam': 'sample.yaml',
  'status --token sam': 'sam',
};

/** Types each argument and Tab into `shell`, on a terminal that zsh provides. */
const typeInto = (shell: string, prepare: string) => `
  zmodload zsh/zpty
  zpty shell ${shell}
  zpty -w shell '${prepare}; source ./script; ringfence() { echo "\${@: -1}" >> words; }'
  for line; do zpty -w shell "ringfence $line"$'\\t'; done
  zpty -w shell 'echo fini""shed'
  zpty -r shell screen '*finished*'
  cat words`;

const SHELLS = {
  bash: ['zsh', '-fc', typeInto('bash --norc', 'unset HISTFILE'), 'zsh'],
  zsh: ['zsh', '-fc', typeInto('zsh -f', 'autoload compinit; compinit -u -D'), 'zsh'],
  fish: [
    'fish',
    '-c',
    'source script; for line in $argv; complete -C "ringfence $line" | string match -r "^\\S+"; or string match -r "[^ ]+\\$" -- $line; end',
    '--',
  ],
} as const;

for (const [shell, [program, ...args]] of Object.entries(SHELLS)) {
  t.test(`${shell} completes commands, flags, stages and files`, { skip: requireTools([program]) }, async (t) => {
    const cwd = t.testdir({ script: (await ringfence(['completion', shell])).stdout, 'sample.yaml': '' });
    const env = { ...process.env, HOME: cwd, TERM: 'xterm' };
    const words = execFileSync(program, [...args, ...Object.keys(TYPED)], { cwd, env, timeout: PATIENCE_MS });
    t.strictSame(`${words}`.trim().split('\n'), Object.values(TYPED));
  });
}

t.test('an unknown shell', async (t) => {
  matches(t, await ringfence(['completion', 'csh']), { code: 64, stderr: /csh; supported shells: bash, zsh, fish\n$/ });
});
