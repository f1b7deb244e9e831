import { existsSync } from 'node:fs';
import t, { type Test } from 'tap';
import { openToolShell } from '../../../../src/modes/gateway/node/tool-shell.ts';
import { runTool, TOOL_OUTPUT_MAX_BYTES } from '../../../../src/proxy/transparent/kernel/tools.ts';
import { eventually } from '../../../interop/peers.ts';
import { matches } from '../../../matches.ts';
import { requireLinux } from '../../../platform.ts';

const skip = requireLinux();

function open(t: Test, launcher: readonly string[] = [], timeoutMs?: number) {
  const shell = openToolShell(launcher, timeoutMs);
  t.teardown(shell.close);
  return shell;
}

const done = (stdout: string) => ({ outcome: 'done', stdout });

t.test('each command gets its own result, the same as without a shell', { skip }, async (t) => {
  const long = 'größe\n'.repeat(50_000);
  const commands = [
    ['cat', [], long],
    ['sh', ['-c', 'echo half; printf "first\\nsecond" >&2; exit 127'], ''],
    ['no-such-tool', [], ''],
    ['cat', [], ''],
    ['sh', ['-c', 'echo warning >&2; echo $LC_ALL'], long],
  ] as const;
  const shell = open(t);
  for (const run of [shell.run, runTool]) {
    t.strictSame(await Promise.all(commands.map(([command, args, input]) => run(command, args, input))), [
      done(long),
      { outcome: 'failed', why: 'first\nsecond' },
      { outcome: 'missing' },
      done(''),
      done('C\n'),
    ]);
  }
  t.strictSame(await shell.run('false', [], ''), { outcome: 'failed', why: 'exited with status 1' });
});

t.test('arguments and input stay text', { skip }, async (t) => {
  const { run } = open(t);
  for (const text of ['', '-n', "'; echo no; '", '$(echo no) `echo no` $HOME * ~', '\\0 \\n %s "', ')\n}\n# \\']) {
    t.strictSame(await run('cat', [], text), done(text));
    t.strictSame(await run('printf', ['<%s>', text], ''), done(`<${text}>`));
  }
});

t.test('the launcher starts the shell, which ends when it is closed', { skip }, async (t) => {
  const { run, close } = open(t, ['sh', '-c', 'export SHELL_PID=$$; exec "$0"']);
  const last = run('printenv', ['SHELL_PID'], '');
  close();
  const result = await last;
  matches(t, result, { stdout: /^\d+\n$/ });
  const pid = result.outcome === 'done' ? result.stdout.trim() : 'self';
  await t.resolves(eventually('its end', 60_000, () => (existsSync(`/proc/${pid}`) ? 'it runs' : undefined)));
});

t.test('a launcher that fails is the reason of every command', { skip }, async (t) => {
  const refused = open(t, ['sh', '-c', 'printf "Operation not permitted" >&2; exit 127']);
  for (const _ of [1, 2])
    t.strictSame(await refused.run('true', [], ''), { outcome: 'failed', why: 'Operation not permitted' });
  matches(t, await open(t, ['no-such-launcher']).run('true', [], ''), { why: /no-such-launcher ENOENT/ });
});

t.test('a tool that hangs is ended, and the next one runs', { skip }, async (t) => {
  const { run } = open(t, [], 5_000);
  t.strictSame(await Promise.all([run('sleep', ['120'], ''), run('echo', ['next'], '')]), [
    { outcome: 'failed', why: 'took longer than 5000 ms' },
    done('next\n'),
  ]);
});

t.test('output has a bound', { skip }, async (t) => {
  matches(t, await open(t).run('sh', ['-c', `yes | head -c ${TOOL_OUTPUT_MAX_BYTES + 1}`], ''), {
    why: /printed more than/,
  });
});
