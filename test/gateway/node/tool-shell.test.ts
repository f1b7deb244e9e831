import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { openToolShell } from '../../../src/gateway/node/tool-shell.ts';
import { runTool, TOOL_OUTPUT_MAX_BYTES, TOOL_TIMEOUT_MS } from '../../../src/proxy/transparent/kernel/tools.ts';
import { eventually } from '../../interop/peers.ts';
import { createFakeClock } from '../../process/fake-clock.ts';

function open(t: Test, launcher: readonly string[] = []) {
  const clock = createFakeClock();
  const shell = openToolShell(launcher, clock);
  t.teardown(shell.close);
  return { ...shell, clock };
}

const done = (stdout: string) => ({ outcome: 'done', stdout });

function untilEnded(pid: string) {
  return eventually(`process ${pid} ends`, 60_000, async () => {
    const state = await runTool('ps', ['-o', 'stat=', '-p', pid.trim()], '');
    return state.outcome === 'failed' || (state.outcome === 'done' && state.stdout.startsWith('Z'))
      ? undefined
      : 'it runs';
  });
}

t.test('each command gets its own result, the same as without a shell', async (t) => {
  const long = 'größe\n'.repeat(50_000);
  const commands = [
    ['cat', [], long],
    ['sh', ['-c', 'echo half; printf "first\\nsecond" >&2; exit 2'], ''],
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
  t.strictSame(await shell.run('false', [], ''), { outcome: 'failed', why: 'ended with status 1' });
  t.equal(shell.clock.planned(), 0);
});

t.test('arguments and input stay text', async (t) => {
  const { run } = open(t);
  for (const text of ['', '-n', "'; echo no; '", '$(echo no) `echo no` $HOME * ~', '\\0 \\n %s "', ')\n}\n# \\']) {
    t.strictSame(await run('cat', [], text), done(text));
    t.strictSame(await run('printf', ['<%s>', text], ''), done(`<${text}>`));
  }
});

t.test('the launcher starts the shell, which ends when it is closed', async (t) => {
  const { run, close } = open(t, ['sh', '-c', 'export SHELL_PID=$$; exec "$0"']);
  const last = run('printenv', ['SHELL_PID'], '');
  close();
  const result = await last;
  t.match(result, { stdout: /^\d+\n$/ });
  if (result.outcome === 'done') await t.resolves(untilEnded(result.stdout));
});

t.test('a launcher that fails is the reason of every command', async (t) => {
  const refused = open(t, ['sh', '-c', 'printf "Operation not permitted" >&2; exit 127']);
  for (const _ of [1, 2])
    t.strictSame(await refused.run('true', [], ''), { outcome: 'failed', why: 'Operation not permitted' });
  t.match(await open(t, ['no-such-launcher']).run('true', [], ''), { why: /no-such-launcher ENOENT/ });
});

t.test('a tool that hangs is killed, and nothing runs after it', async (t) => {
  const directory = t.testdir();
  const [pidFile, after] = [join(directory, 'pid'), join(directory, 'after')];
  const { run, clock } = open(t);
  const results = Promise.all([
    run('sh', ['-c', 'echo $$ >"$0.new"; mv "$0.new" "$0"; exec sleep 120', pidFile], ''),
    run('touch', [after], ''),
  ]);
  await eventually('the tool runs', 60_000, () => (existsSync(pidFile) ? undefined : 'not yet'));
  await clock.pass(TOOL_TIMEOUT_MS);
  t.match(await results, [{ why: /took longer than/ }, { outcome: 'failed' }]);
  await t.resolves(untilEnded(readFileSync(pidFile, 'utf8')));
  t.notOk(existsSync(after));
});

t.test('output has a bound', async (t) => {
  t.match(await open(t).run('sh', ['-c', `yes | head -c ${TOOL_OUTPUT_MAX_BYTES + 1}`], ''), {
    why: /printed more than/,
  });
});
