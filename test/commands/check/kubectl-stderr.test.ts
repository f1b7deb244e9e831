import { once } from 'node:events';
import { Readable } from 'node:stream';
import t from 'tap';
import { KubectlStderr } from '../../../src/commands/check/kubectl-stderr.ts';

async function read(...chunks: readonly string[]): Promise<KubectlStderr> {
  const stream = Readable.from(chunks, { objectMode: false });
  const stderr = new KubectlStderr(stream);
  await once(stream, 'end');
  return stderr;
}

t.test('the error is the last message, however it was split', async (t) => {
  const stderr = await read('first\nerror: sec', 'ond\r\n\nE0102 15:04:05.0 log\ncommand terminated with exit code 3');
  t.equal(stderr.error(), 'second');
  t.ok(stderr.hasRemoteExitCode());
});

t.test('a proxy is blamed only if no other cause is known', async (t) => {
  for (const [text, isBlamed] of [
    ['Error from server (BadRequest): Upgrade request required\n', true],
    ['Error from server: \n', true],
    ['error: unable to upgrade connection: <html>\n<h1>Bad Gateway</h1>\n</html>\n', true],
    ['error: unable to upgrade connection: container not found ("gateway")\n', false],
    ['error: error upgrading connection: error dialing backend: i/o timeout\n', false],
    ['error: error upgrading connection: no preferred addresses found; known addresses: []\n', false],
    [
      'error: unable to upgrade connection: Forbidden (user=api, verb=create, resource=nodes, subresource=proxy)\n',
      false,
    ],
    ['Error from server: etcdserver: leader changed\n', false],
  ] as const) {
    t.equal((await read(text)).proxyAdvice('pods/exec') !== undefined, isBlamed, text);
  }
});
