/** How the results of commands are read. A Node.js script replaces the shell; the system test runs a real one. */
import t, { type Test } from 'tap';
import { openToolShell } from '../../../../src/modes/gateway/node/tool-shell.ts';
import { TOOL_OUTPUT_MAX_BYTES } from '../../../../src/proxy/transparent/kernel/tools.ts';
import { matches } from '../../../matches.ts';

function open(t: Test, script: string) {
  const shell = openToolShell([process.execPath, '-e', script], 5_000);
  t.teardown(shell.close);
  return shell;
}

const failed = (why: string) => ({ outcome: 'failed', why });

t.test('each command gets its own result, however the output is split', async (t) => {
  const rows = [
    ['table inet ringfence', 0, 'a warning', { outcome: 'done', stdout: 'table inet ringfence' }],
    ['', 124, '', failed('took longer than 5000 ms')],
    ['', 127, 'timeout: failed to run command', { outcome: 'missing' }],
    ['', 127, 'nft: a shared library is missing', failed('nft: a shared library is missing')],
    ['', 125, 'timeout: invalid time interval', failed('timeout: invalid time interval')],
    ['', 1, '', failed('exited with status 1')],
  ] as const;
  const output = JSON.stringify(rows.map(([stdout, status, stderr]) => `${stdout}\0${status}\0${stderr}\0`).join(''));
  const { run, close } = open(
    t,
    `process.stdin.once('data', () => process.stdout.write(${output}.slice(0, 5)));
     process.stdin.on('end', () => setTimeout(() => process.stdout.write(${output}.slice(5)), 1));`,
  );
  const results = rows.map(() => run('nft', ['list', 'tables'], ''));
  const unanswered = run('nft', [], '');
  close();
  t.strictSame(
    await Promise.all(results),
    rows.map((row) => row[3]),
  );
  t.strictSame(await unanswered, failed('its shell exited with status 0'));
});

t.test('a shell that cannot start is the reason why every command fails', async (t) => {
  const { run } = open(t, `process.stderr.write('Operation not permitted'); process.exitCode = 1`);
  for (const _ of [1, 2])
    t.strictSame(await run('nft', ['-f', '-'], 'x'.repeat(1_000_000)), failed('Operation not permitted'));
  matches(t, await openToolShell(['no-such-launcher']).run('nft', [], ''), { why: /no-such-launcher ENOENT/ });
});

t.test('the output of a command is limited', async (t) => {
  const { run } = open(
    t,
    `process.stdin.once('data', () => process.stdout.write(Buffer.alloc(${TOOL_OUTPUT_MAX_BYTES + 1}, 'x')))`,
  );
  matches(t, await run('nft', ['list', 'ruleset'], ''), { why: /^printed more than/ });
});
