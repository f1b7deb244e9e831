/** The init container's script in a real shell, with a mock `ringfence` command. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import t, { type Test } from 'tap';
import { awaitScript } from '../../../src/modes/webhook/await-container.ts';

function setUp(t: Test, command: string, volume = '.') {
  const directory = t.testdir({ ringfence: `#!/bin/sh\necho "$@"\n${command}\n` });
  chmodSync(join(directory, 'ringfence'), 0o755);
  const env = { PATH: `${directory}:${process.env['PATH']}` };
  const start = () => spawn('sh', ['-c', awaitScript('10m', join(directory, volume))], { env, detached: true });
  const run = async () => {
    const shell = start();
    const [output, [code]] = await Promise.all([text(shell.stdout), once(shell, 'exit')]);
    return [code, output.replace(/^Waiting up to .*\n/, '')];
  };
  return { directory, start, run };
}

t.test('only the first start waits long', async (t) => {
  const { run } = setUp(t, 'exit 0');
  t.strictSame(await run(), [0, 'await --timeout 10m\n']);
  t.strictSame(await run(), [0, 'await --timeout 60s\n']);
});

t.test('the app starts even if the wait fails and the volume is not writable', async (t) => {
  const { run } = setUp(t, 'exit 1', 'missing');
  t.strictSame(await run(), [0, 'await --timeout 10m\nThe app starts without a fence.\n']);
});

t.test('SIGTERM stops the wait at once, and that does not count as a start', async (t) => {
  const { directory, start } = setUp(t, 'exec sleep 600');
  const shell = start();
  t.teardown(() => process.kill(-(shell.pid as number), 'SIGKILL'));
  for await (const line of createInterface({ input: shell.stdout })) if (line.startsWith('await')) break;
  shell.kill('SIGTERM');
  t.strictSame(await once(shell, 'exit'), [143, null]);
  t.equal(existsSync(join(directory, 'started')), false);
});
