import { renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import type { Test } from 'tap';
import t from 'tap';
import { openSealedPacket, sealPacket } from '../../../../src/core/protocol/encryption.ts';
import { KEYRING_KEYS_MAX } from '../../../../src/core/protocol/limits.ts';
import { parseKeyFile } from '../../../../src/inputs/config/secrets/key-file.ts';
import { type GossipKeys, openGossipKeys } from '../../../../src/inputs/config/secrets/keys.ts';
import { readSmallFile } from '../../../../src/inputs/config/secrets/small-files.ts';
import type { Fault } from '../../../../src/proxy/contract.ts';
import { FAST_TIMERS } from '../../../base/process/fake-clock.ts';
import { eventually } from '../../../commands/cli/fence-process.ts';
import { lacks, matches, rejects } from '../../../matches.ts';
import { until } from '../../../proxy/sockets.ts';

const key = (fill: number) => new Uint8Array(32).fill(fill);
const base64 = (...fills: number[]) => fills.map((fill) => `${Buffer.from(key(fill)).toString('base64')}\n`).join('');

interface Watched {
  readonly keys: GossipKeys;
  /** What was said, without the directory of the files. */
  readonly told: string[];
  write(name: string, text: string): void;
  remove(name: string): void;
  /** Reads the files twice. */
  settle(): Promise<void>;
}

async function watch(t: Test, initial: Record<string, string>): Promise<Watched> {
  const dir = t.testdir(initial);
  const told: string[] = [];
  const keys = await openGossipKeys(
    Object.keys(initial).map((name) => join(dir, name)),
    ({ message }) => told.push(message.replace(`${dir}/`, '')),
  );
  return {
    keys,
    told,
    write: (name, text) => writeFileSync(join(dir, name), text),
    remove: (name) => rmSync(join(dir, name)),
    async settle() {
      await keys.check();
      await keys.check();
    },
  };
}

t.test('the first key of the first file is the primary one, and none counts twice', async (t) => {
  const { keys } = await watch(t, { a: base64(2, 1), b: base64(1, 3) });
  t.strictSame(keys.bytes(), [key(2), key(1), key(3)]);
});

t.test('a file that cannot be used at the start is named', async (t) => {
  await rejects(t, watch(t, { a: base64(1), b: 'no key at all' }), {
    name: 'FileError',
    setting: 'encryption.keyFiles',
    message: /\/b: line 1 is not base64 or hex/,
  });
  const tooMany = Array.from({ length: KEYRING_KEYS_MAX }, (_, i) => i + 1);
  await rejects(t, watch(t, { a: base64(...tooMany), b: base64(99) }), { message: /more than 32 keys in total/ });
});

t.test('a rotation is taken up at the second look that agrees', async (t) => {
  const { keys, told, write, settle } = await watch(t, { a: base64(1) });
  await settle();
  t.strictSame(told, [], 'nothing changed, nothing said');
  write('a', base64(2, 1));
  await keys.check();
  t.strictSame(keys.bytes(), [key(1)], 'a writer may be in the middle of it');
  write('a', base64(2, 1, 3));
  await keys.check();
  t.strictSame(keys.bytes(), [key(1)], 'it still changes');
  await keys.check();
  t.strictSame(keys.bytes(), [key(2), key(1), key(3)]);
  write('a', `# a comment changes no key\n${base64(2, 1, 3)}`);
  await settle();
  write('a', base64(2));
  await settle();
  t.strictSame(keys.bytes(), [key(2)]);
  t.strictSame(told, ['the gossip keys changed: 3 are in use', 'the gossip keys changed: 1 are in use']);
});

t.test('the last good keys stay in use while a file is broken, and that is said once', async (t) => {
  const { keys, told, write, remove, settle } = await watch(t, { a: base64(1), b: base64(2) });
  write('b', '');
  await keys.check();
  t.strictSame(told, [], 'a file that is being written is empty for a moment');
  await settle();
  remove('a');
  await settle();
  t.strictSame(keys.bytes(), [key(1), key(2)]);
  matches(t, keys.problem(), /\/a: no such file$/);
  write('a', base64(1));
  write('b', base64(2));
  await settle();
  t.equal(keys.problem(), undefined);
  write('a', '# none');
  await settle();
  write('a', base64(4));
  await settle();
  t.strictSame(keys.bytes(), [key(4), key(2)]);
  const expected = [
    'still using the last valid keys: b: it contains no key',
    'still using the last valid keys: a: no such file',
    'the key files can be read again',
    'still using the last valid keys: a: it contains no key',
    'the gossip keys changed: 2 are in use',
    'the key files can be read again',
  ];
  t.strictSame(told, expected);
});

t.test('files on a disk: rewritten, replaced by a symlink, and what is no file', async (t) => {
  const dir = t.testdir({ v1: { gossip: base64(1) }, v2: { gossip: base64(2) }, big: 'x'.repeat(100) });
  const at = (name: string) => join(dir, name);
  symlinkSync('v1', at('..data'));
  symlinkSync('..data/gossip', at('gossip'));
  const keys = await openGossipKeys([at('gossip')], () => {});
  t.teardown(() => keys.stop());
  // As the kubelet swaps a Secret.
  symlinkSync('v2', at('..data_tmp'));
  renameSync(at('..data_tmp'), at('..data'));
  await keys.check();
  await keys.check();
  t.strictSame(keys.bytes(), [key(2)]);
  writeFileSync(at('gossip'), base64(3));
  keys.start(FAST_TIMERS, () => {});
  keys.start(FAST_TIMERS, () => {});
  await until('it looks by itself', () => keys.bytes()[0]?.[0] === 3);
  t.strictSame(keys.bytes(), [key(3)]);
  lacks(t, inspect(keys, { depth: 9, showHidden: true }), /\b3, 3\b|Awj|Aw==/, 'and shows no key');

  await rejects(t, readSmallFile(at('gone'), 80), { message: 'no such file' });
  await rejects(t, readSmallFile(at('big'), 80), { message: 'it has more than 80 bytes' });
  await rejects(t, readSmallFile(dir, 80), { message: 'it is a directory' });
  await rejects(t, readSmallFile('/dev/zero', 80), { message: 'it is not a regular file' });
  await rejects(t, readSmallFile(join(at('big'), 'x'), 80), { message: 'cannot be read (ENOTDIR)' });
});

const keyOf = (bytes: number, fill: number) => new Uint8Array(bytes).fill(fill);
const base64Of = (bytes: Uint8Array) => Buffer.from(bytes).toString('base64');
const hexOf = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex');
const utf8 = (text: string) => new TextEncoder().encode(text);
const [A, B, C] = [keyOf(16, 1), keyOf(24, 2), keyOf(32, 3)];

t.test('the forms in which others keep keys', async (t) => {
  const raw = Uint8Array.from(Buffer.from('00ff00112233445566778899aabbccdd', 'hex'));
  const cases: [string, string | Uint8Array, Uint8Array[]][] = [
    ['one base64 line, as keygen prints it', `${base64Of(C)}\n`, [C]],
    ['without an end of line, as a Secret holds it', base64Of(A), [A]],
    [
      'several, with comments and blanks',
      `# ours\n\n${base64Of(A)} # old\r\n  ${base64Of(B)}\n${base64Of(C)}\n`,
      [A, B, C],
    ],
    ['with a byte order mark', `\ufeff${base64Of(A)}\n`, [A]],
    ['a keyring of serf, Consul and Nomad', JSON.stringify([base64Of(B), base64Of(A)]), [B, A]],
    ['the same, with spaces', ` [\n "${base64Of(B)}" ]\n`, [B]],
    ['raw bytes', raw, [raw]],
    ['raw bytes and a newline', Uint8Array.of(...raw, 10), [raw]],
    ['raw bytes that are newlines', Uint8Array.of(1, ...keyOf(15, 10), 13, 10), [Uint8Array.of(1, ...keyOf(15, 10))]],
    ['printable raw bytes', '[not # a list]!?', [utf8('[not # a list]!?')]],
    ['the same with a newline', '0123456789abcdef\r\n', [utf8('0123456789abcdef')]],
    ['a key log in hex', `${hexOf(A)}\n${hexOf(B)}\n${hexOf(C)}\n`, [A, B, C]],
    ['hex with a prefix, in capitals', `0x${hexOf(raw).toUpperCase()}`, [raw]],
    ['hex with colons', hexOf(raw).replace(/..(?!$)/g, '$&:'), [raw]],
    ['hex as xxd -p wraps it', `${hexOf(C).slice(0, 60)}\n${hexOf(C).slice(60)}\n`, [C]],
    ['URL-safe base64 without padding', Buffer.alloc(32, 0xfb).toString('base64url'), [keyOf(32, 0xfb)]],
    ['in quotes, as jq prints it', `"${base64Of(C)}"\n`, [C]],
    ["base64 twice, as in a Secret's data", base64Of(utf8(`${base64Of(C)}\n`)), [C]],
    ['UTF-16, as PowerShell writes it', Buffer.from(`\ufeff${base64Of(C)}\r\n`, 'utf16le'), [C]],
    ['a comment in a legacy code page', Buffer.from(`# Schlüssel\r${base64Of(C)}\r`, 'latin1'), [C]],
    // Go's decoder does not look at them either.
    ['stray bits at the end', `${base64Of(A).slice(0, 21)}R==`, [A]],
  ];
  for (const [name, content, keys] of cases) {
    const bytes = typeof content === 'string' ? Buffer.from(content) : content;
    const parsed = parseKeyFile(bytes);
    t.strictSame(typeof parsed === 'string' ? parsed : parsed.map(([likeliest]) => likeliest), keys, name);
  }
});

t.test('every reading of a key is tried, and the one that the app uses is kept', async (t) => {
  const text = '00112233445566778899aabbccddeeff';
  const readings = (['hex', 'base64', 'utf8'] as const).map((form) => Uint8Array.from(Buffer.from(text, form)));
  for (const [position, reading] of readings.entries()) {
    const { keys, write, settle } = await watch(t, { a: `${text}\n` });
    let changes = 0;
    keys.start(FAST_TIMERS, () => changes++);
    keys.stop();
    t.strictSame([keys.count(), keys.bytes()], [1, readings]);
    t.equal(keys.confirm(position)?.key, 0, 'its place in the new keyring');
    t.equal(keys.confirm(0)?.key, 0);
    t.strictSame([changes, keys.keyring()?.size, keys.bytes()], [1, 1, [reading]]);
    write('a', `${text}\n${base64(5)}`);
    await settle();
    t.strictSame(keys.bytes(), [reading, key(5)], 'also when another key is added');
  }
});

t.test('a removed key stays for as long as the app encrypts with it', async (t) => {
  for (const moveOn of [(keys: GossipKeys) => keys.confirm(0), (keys: GossipKeys) => keys.forgetAppKey()]) {
    const { keys, told, write, settle } = await watch(t, { a: base64(1, 2) });
    keys.confirm(0);
    for (const next of [3, 4]) {
      write('a', base64(next));
      await settle();
      t.strictSame(keys.bytes(), [key(next), key(1)]);
    }
    matches(t, told[0], /1 are in use, plus a removed key/);
    t.equal(keys.confirm(1)?.key, 1);
    moveOn(keys);
    t.strictSame(keys.bytes(), [key(4)]);
  }
});

t.test('a full key log, in which keys repeat', async (t) => {
  const log = Array.from({ length: KEYRING_KEYS_MAX }, (_, i) => `${hexOf(keyOf(16, i))}\n`).join('');
  t.equal((await watch(t, { a: log + log })).keys.count(), KEYRING_KEYS_MAX);
});

t.test('what is no key file is refused with a reason that holds nothing of it', async (t) => {
  const good = base64Of(A);
  const cases: [string, string | Uint8Array, RegExp][] = [
    ['nothing', '', /^it contains no key$/],
    ['comments alone', '# x\n\n', /^it contains no key$/],
    ['an empty array', '[]', /^it contains no key$/],
    ['a passphrase', 'correct horse battery staple', /^line 1 is not base64 or hex/],
    ['24 characters with a slip', `${good.slice(0, 10)}$${good.slice(11)}`, /^line 1 is not base64 or hex/],
    ['base64 of a wrong length', `${good}\n${base64Of(keyOf(17, 1))}`, /^line 2 .* 17 bytes/],
    ['hex that lacks a digit', `${hexOf(A).slice(1)}\n`, /^line 1 has 31 hex digits; a key has 32, 48 or 64$/],
    ["Consul's configuration", `{ "encrypt": "${good}" }`, /^it is a JSON object; .* the value of encrypt/],
    ['a listing of 32 characters', `  ${base64Of(keyOf(16, 1))} [3/3]\n`, /^line 1 has extra text after the key/],
    ['an env file', `GOSSIP_KEY=${good}`, /^line 1 looks like NAME=VALUE/],
    ['a template of 16 characters', '{{ .gossipKey }}', /^line 1 is not base64 or hex/],
    ['a certificate', `-----BEGIN CERTIFICATE-----\n${good}`, /^it is a PEM file/],
    ['broken JSON', `["${good}"`, /^it starts like a JSON array but is not valid JSON$/],
    ['an array of something else', `["${good}", 5]`, /^key 2 of the array is not base64 or hex/],
    [
      'raw bytes of a wrong length',
      keyOf(17, 0),
      /^it is not UTF-8 text, and a raw key has 16, 24 or 32 bytes, not 17$/,
    ],
    ['UTF-16 without a byte order mark', Buffer.from(base64Of(A), 'utf16le'), /^it is not UTF-8 text/],
    [
      'a legacy code page, with 16 bytes once decoded',
      Buffer.from('Schlüssel-1234', 'latin1'),
      /^it is not UTF-8 text/,
    ],
  ];
  for (const [name, content, why] of cases) {
    const bytes = typeof content === 'string' ? Buffer.from(content) : content;
    const said = parseKeyFile(bytes);
    matches(t, said, why, name);
    if (bytes.length > 8) lacks(t, said, good.slice(0, 8), `${name}: no key text`);
  }
});

t.test('the largest file that is taken', async (t) => {
  const text = `${base64Of(A)}\n`.padEnd(64 * 1024, '#');
  const { keys } = await watch(t, { a: text });
  t.strictSame(keys.bytes(), [A]);
  await rejects(t, watch(t, { a: `${text}#` }), { message: /\/a: it has more than 65536 bytes$/ });
});

const SECRET = Buffer.from('0123456789abcdef0123456789abcdef');
const secretKey = SECRET.toString('base64');
const NONE = new Uint8Array(0);

t.test('a fence takes up new keys, and keeps the last good ones', async (t) => {
  const dir = t.testdir({ keys: secretKey });
  const file = join(dir, 'keys');
  const faults: Fault[] = [];
  let changes = 0;
  const keys = await openGossipKeys([file], (fault) => faults.push(fault));
  t.teardown(() => keys.stop());
  keys.start(FAST_TIMERS, () => changes++);
  const first = keys.keyring();
  const sealed = sealPacket(first as NonNullable<typeof first>, Buffer.from('gossip'), NONE, 1, 0);
  t.equal(keys.count(), 1);
  writeFileSync(file, `${Buffer.alloc(16, 9).toString('base64')}\n${secretKey}\n`);
  await eventually('two keys are in use', async () => changes === 1);
  const second = keys.keyring();
  matches(t, openSealedPacket(second as NonNullable<typeof second>, sealed, NONE), { ok: true, value: { key: 1 } });
  t.equal(keys.count(), 2);
  rmSync(file);
  await eventually('the problem is known', async () => keys.problem() !== undefined);
  t.equal(keys.keyring(), second, 'the last good keys');
  writeFileSync(file, `${Buffer.alloc(16, 9).toString('base64')}\n${secretKey}\n`);
  await eventually('it is over', async () => keys.problem() === undefined);
  t.strictSame(
    faults.map(({ code }) => code),
    ['gossip_keys_changed', 'key_files_unreadable', 'key_files_readable'],
  );
  const said = JSON.stringify(faults) + inspect(keys, { depth: 9, showHidden: true }) + inspect(second, { depth: 9 });
  lacks(t, said, new RegExp(`${secretKey.slice(0, 8)}|${SECRET.toString('hex').slice(0, 8)}|01234567|48, 49, 50`));
});

t.test('without files there are no keys', async (t) => {
  const keys = await openGossipKeys([], () => t.fail('nothing to say'));
  keys.start(FAST_TIMERS, () => undefined);
  t.equal(keys.keyring(), undefined);
  t.strictSame(keys.bytes(), []);
  t.equal(keys.problem(), undefined);
  keys.stop();
});

t.test('a key file is read as raw bytes only if it is not text', async (t) => {
  const highBytes = new Uint8Array(16).fill(0xff);
  t.strictSame(parseKeyFile(highBytes), [[highBytes]]);
  matches(t, parseKeyFile(Buffer.alloc(17, 1)), /it is not UTF-8 text/);
  t.type(parseKeyFile(Buffer.from('z'.repeat(33))), 'string', 'base64 never has this length');
});
