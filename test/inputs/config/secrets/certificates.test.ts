import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { Test } from 'tap';
import t from 'tap';
import { type FenceTls, openCertificates } from '../../../../src/inputs/config/secrets/certificates.ts';
import type { Fault, StreamSettings } from '../../../../src/proxy/contract.ts';
import { createCorrectedClock, FAST_TIMERS } from '../../../base/process/fake-clock.ts';
import { configOf } from '../../../control/fence/config-kit.ts';
import { createFence } from '../../../control/fence/fence-kit.ts';
import { createAuthority } from '../../../lab/certificates.ts';
import { lacks, matches } from '../../../matches.ts';
import { until } from '../../../proxy/sockets.ts';

const dir = mkdtempSync(join(tmpdir(), 'ringfence-certs-'));
process.once('exit', () => rmSync(dir, { recursive: true, force: true }));
const authority = createAuthority(dir, 'ca');
const first = authority.issue('first', ['first.test']);
const second = authority.issue('second', ['second.test']);
const DAY_MS = 24 * 3_600_000;

const rules = { clientAuth: true, verifyServer: 'name', serverName: '' } as const;

interface Opened {
  readonly files: FenceTls;
  /** What was said, without the directory of the files. */
  readonly said: string[];
  context(): unknown;
  write(name: string, text: string): void;
  remove(name: string): void;
  clock(nowMs: number): void;
}

async function open(t: Test, content: Readonly<Record<string, string>> = {}, caFile = 'ca'): Promise<Opened> {
  const dir = t.testdir({ cert: first.cert, key: first.key, ca: authority.cert, ...content });
  const at = (name: string) => (name === '' ? '' : join(dir, name));
  const tls = { certFile: at('cert'), keyFile: at('key'), caFile: at(caFile), ...rules };
  const said: string[] = [];
  let nowMs = Date.now();
  const streams = {} as StreamSettings;
  const onFault = ({ message }: Fault) => said.push(message.replaceAll(`${dir}/`, ''));
  const files = await openCertificates({ streams, tls }, () => nowMs, onFault);
  t.teardown(() => files.stop());
  return {
    files,
    said,
    context: () => files.streams.tls?.context(),
    write: (name, text) => writeFileSync(at(name), text),
    remove: (name) => rmSync(at(name)),
    clock: (ms) => {
      nowMs = ms;
    },
  };
}

const secondEnds = new Date(new X509Certificate(second.cert).validTo).toISOString();

t.test('a rotation is taken up once two looks agree, and the last good files stay', async (t) => {
  const { files, said, context, write, remove } = await open(t);
  const before = context();
  await files.check();
  t.equal(context(), before, 'nothing changed');
  write('cert', second.cert);
  await files.check();
  await files.check();
  t.strictSame(said, ['still using the last valid certificate: key: it does not match the certificate in cert']);
  matches(t, files.problem(), /key: it does not match the certificate in .*cert$/);
  t.equal(context(), before);
  write('key', second.key);
  await files.check();
  t.equal(context(), before, 'one look may fall between two writes');
  await Promise.all([files.check(), files.check()]);
  t.not(context(), before);
  t.strictSame(said.slice(1), [
    `loaded new certificates, valid until ${secondEnds}`,
    'the certificate files are valid again',
  ]);
  t.equal(files.problem(), undefined);
  remove('ca');
  await files.check();
  await files.check();
  await files.check();
  t.strictSame(said.slice(3), ['still using the last valid certificate: ca: no such file'], 'said once');
  lacks(t, said.join(), /PRIVATE|BEGIN/);
});

const broken: Readonly<Record<string, readonly [Readonly<Record<string, string>>, string]>> = {
  'no certificate': [{ cert: 'hello' }, 'cert: it contains no PEM certificate'],
  'no key': [{ key: first.cert }, 'key: it contains no PEM private key, or the key needs a passphrase'],
  "another's key": [{ key: second.key }, 'key: it does not match the certificate in cert'],
  'no CA': [{ ca: '' }, 'ca: it contains no PEM certificate'],
  'half a chain': [
    { cert: `${first.cert}-----BEGIN CERTIFICATE-----\nbm90IG9uZQ==\n-----END CERTIFICATE-----\n` },
    'cert: it cannot be used for TLS with key and ca',
  ],
};
for (const [what, [content, message]] of Object.entries(broken)) {
  t.test(`${what}: a start is refused, naming the file`, async (t) => {
    const said = open(t, content).catch((error: Error) => {
      return { ...error, message: error.message.replaceAll(`${resolve(t.testdirName)}/`, '') };
    });
    matches(t, await said, { name: 'FileError', setting: 'tls', message });
  });
}

t.test('without a CA, and a certificate that ages', async (t) => {
  const { files, said, context, clock } = await open(t, { ca: 'not read' }, '');
  t.ok(context());
  const endsMs = files.notAfterMs() ?? 0;
  t.ok(endsMs > Date.now() + DAY_MS);
  clock(endsMs - DAY_MS / 2);
  await files.check();
  clock(endsMs + 1);
  await files.check();
  clock(0);
  await files.check();
  matches(t, said, [
    /^cert: the certificate expires soon/,
    /^cert: the certificate has expired/,
    /^cert: the certificate is not valid yet/,
  ]);
});

t.test('looks by itself, and follows a symlink that is swapped', async (t) => {
  const link = join(dir, 'current');
  symlinkSync(first.certFile, `${link}.crt`);
  symlinkSync(first.keyFile, `${link}.key`);
  const tls = { certFile: `${link}.crt`, keyFile: `${link}.key`, caFile: authority.certFile, ...rules };
  const codes: string[] = [];
  const streams = {} as StreamSettings;
  const files = await openCertificates({ streams, tls }, Date.now, ({ code }) => codes.push(code));
  t.teardown(() => files.stop());
  files.start(FAST_TIMERS);
  files.start(FAST_TIMERS);
  for (const kind of ['crt', 'key'] as const) {
    symlinkSync(kind === 'crt' ? second.certFile : second.keyFile, `${link}.${kind}.new`);
    renameSync(`${link}.${kind}.new`, `${link}.${kind}`);
  }
  await until('the change', () => codes.includes('tls_files_changed'));
  t.equal(readFileSync(`${link}.crt`, 'utf8'), second.cert);
});

t.test('a fence judges its certificate by the wall clock, not by a process clock that started wrong', async (t) => {
  const clock = createCorrectedClock(Date.now(), -365 * DAY_MS);
  const tls = { certFile: first.certFile, keyFile: first.keyFile, caFile: authority.certFile };
  const fence = await createFence(t, configOf({ app: { transport: 'dskit-tls' }, tls }), { clock });
  lacks(t, fence.tls.problem() ?? '', /not valid yet/);
});
