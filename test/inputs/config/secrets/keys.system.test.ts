/** The tests of key files that start other processes. */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { readSmallFile } from '../../../../src/inputs/config/secrets/small-files.ts';
import { freePort, ringfence } from '../../../commands/cli/fence-process.ts';
import { containing, lacks, matches, rejects } from '../../../matches.ts';

const SECRET = Buffer.from('0123456789abcdef0123456789abcdef');
const secretKey = SECRET.toString('base64');

t.test('the configuration names a key file that cannot be used', async (t) => {
  const dir = t.testdir({ broken: `${secretKey}\n${secretKey.slice(0, 20)}\n`, empty: '', good: secretKey });
  const file = join(dir, 'fence.yaml');
  const [port, app, admin] = [await freePort(), await freePort(), await freePort()];
  const run = (keyFiles: string) => {
    writeFileSync(
      file,
      `fences: [{ name: a, cluster: b, listen: "127.0.0.1:${port}", app: { address: "127.0.0.1:${app}" }, encryption: { keyFiles: ${keyFiles} } }]\nadmin: { address: "127.0.0.1:${admin}" }\n`,
    );
    return ringfence(['run', '-c', file]);
  };
  const secret = Buffer.from('a key that was pasted by mistake');
  for (const pasted of [...[16, 24, 32].map((bytes) => secret.toString('base64', 0, bytes)), secret.toString('hex')]) {
    const { code, stderr, stdout } = await run(`["${pasted}"]`);
    matches(t, { code, stderr }, { code: 78, stderr: /looks like a secret key/ });
    t.notOk(`${stdout}${stderr}`.includes(pasted), 'a key in place of its path is not shown');
  }
  for (const [name, why] of [
    ['missing', 'no such file'],
    ['broken', 'line 2 is base64 that decodes to 15 bytes; a key has 16, 24 or 32'],
    ['empty', 'it contains no key'],
  ] as const) {
    const { code, stderr, stdout } = await run(`["${join(dir, 'good')}", "${join(dir, name)}"]`);
    t.equal(code, 78, name);
    matches(t, stderr, containing(`${join(dir, name)}: ${why}`), `${name}: the file and why`);
    lacks(t, stderr + stdout, secretKey.slice(0, 8), `${name}: nothing of a key`);
    lacks(t, stderr, /\n.*\n/, `${name}: one line`);
  }
  const checked = await ringfence(['check-config', file]);
  t.equal(checked.code, 0, 'check-config only warns of keys: they may be elsewhere');
});

t.test('a named pipe is refused without waiting for a writer', async (t) => {
  const pipe = join(t.testdir(), 'pipe');
  execFileSync('mkfifo', [pipe]);
  await rejects(t, readSmallFile(pipe, 80), { message: 'it is not a regular file' });
});
