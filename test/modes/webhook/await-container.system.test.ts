/** The init container's script in a real shell, with a mock `ringfence` command. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import t, { type Test } from 'tap';
import { awaitScript } from '../../../src/modes/webhook/await-container.ts';

function setUp(t: Test, command: string) {
  const directory = t.testdir({ ringfence: `#!/bin/sh\necho "$@"\n${command}\n` });
  chmodSync(join(directory, 'ringfence'), 0o755);
  const start = (timeout?: string, node = 'n1') => {
    const env = { PATH: `${directory}:${process.env['PATH']}`, NODE_NAME: node };
    return spawn('sh', ['-c', awaitScript(timeout)], { env, detached: true });
  };
  const run = async (timeout?: string, node?: string) => {
    const shell = start(timeout, node);
    const [output, [code]] = await Promise.all([text(shell.stdout), once(shell, 'exit')]);
    return [code, output.replace(/^Waiting .*\n/, '')];
  };
  return { start, run };
}

t.test('the wait has a timeout only if one is set, or on a node that never runs a gateway', async (t) => {
  const { run } = setUp(t, 'exit 0');
  t.strictSame(await run(), [0, 'await\n']);
  t.strictSame(await run('45s'), [0, 'await --timeout 45s\n']);
  t.strictSame(await run(undefined, 'virtual-node-aci-linux'), [0, 'await --timeout 10m\n']);
});

t.test('the app starts even if the wait fails', async (t) => {
  const { run } = setUp(t, 'exit 1');
  t.strictSame(await run(), [0, 'await\nThe app starts without a fence.\n']);
});

t.test('SIGTERM stops the wait at once', async (t) => {
  const shell = setUp(t, 'exec sleep 600').start();
  t.teardown(() => process.kill(-(shell.pid as number), 'SIGKILL'));
  for await (const line of createInterface({ input: shell.stdout })) if (line.startsWith('await')) break;
  shell.kill('SIGTERM');
  t.strictSame(await once(shell, 'exit'), [143, null]);
});
