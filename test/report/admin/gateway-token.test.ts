/** A gateway's token beside a played Secret, and clients that hold several tokens. */
import { once } from 'node:events';
import { readFileSync, statSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { PassThrough } from 'node:stream';
import t, { type Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { callAdmin, whyUnanswered } from '../../../src/commands/cli/client/admin.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { createGatewayClient } from '../../../src/modes/leader/collect-reports.ts';
import { SIGNATURE_HEADER, signReport } from '../../../src/modes/leader/messages.ts';
import { validTokens, type WriteToken } from '../../../src/report/admin/auth.ts';
import {
  FORMER_TOKEN_LIFE_MS,
  FORMER_TOKENS_MAX,
  GatewayToken,
  GENERATE_RETRY_MS,
} from '../../../src/report/admin/gateway-token.ts';
import { JSON_TYPE } from '../../../src/report/admin/http.ts';
import { startAdmin } from '../../../src/report/admin/server.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { lacks, matches } from '../../matches.ts';
import { processOf } from './helpers.ts';

async function open(t: Test, configured = 'first', variable = 'first') {
  const clock = createFakeClock();
  const events = new PassThrough({ objectMode: true });
  const file = `${t.testdir()}/valid`;
  const lines: string[] = [];
  const say = (_: object, line: string) => void lines.push(line);
  const patches: unknown[] = [];
  const failures: Error[] = [];
  const send = async (_method: string, _path: string, body: unknown) => {
    patches.push(body);
    if (failures.length > 0) throw failures.shift();
  };
  const token = new GatewayToken(configured, {
    env: {
      POD_NAMESPACE: 'ns',
      TOKEN_SECRET_NAME: 's',
      TOKEN_SECRET_KEY: 'k',
      RINGFENCE_TOKEN: variable,
      GATEWAY_TOKENS_FILE: file,
    },
    api: { get: async () => ({ metadata: { resourceVersion: '1' }, items: [] }), watch: async () => events, send },
    clock,
    log: { info: say, warn: say },
  });
  token.start();
  t.teardown(() => token.stop());
  const write = async (value: string, type = 'MODIFIED', more: object = {}) => {
    events.write({
      type,
      object: { metadata: { uid: 'u', ...more }, data: { k: Buffer.from(value).toString('base64') } },
    });
    await new Promise(setImmediate);
  };
  return { token, write, clock, file, lines, patches, failures };
}

t.test('former tokens are bounded in time and in number', async (t) => {
  const { token, write, clock, file } = await open(t);
  await write('second\n');
  await clock.pass(FORMER_TOKEN_LIFE_MS - 1);
  await write('third');
  t.strictSame(validTokens(token), ['third', 'second', 'first']);
  await clock.pass(2);
  t.equal(readFileSync(file, 'utf8'), 'third\nsecond');
  t.equal(statSync(file).mode & 0o777, 0o600);
  await write('second');
  await clock.pass(FORMER_TOKEN_LIFE_MS + 1);
  t.strictSame(validTokens(token), ['second'], 'a token that a rollback brings back does not expire');
  for (let i = 0; i < 20; i++) await write(`sync-${i}`);
  const valid = validTokens(token);
  t.strictSame(
    [valid.length, valid[0], valid[1], valid.at(-1)],
    [FORMER_TOKENS_MAX + 1, 'sync-19', 'sync-18', `sync-${19 - FORMER_TOKENS_MAX}`],
  );
});

t.test('an unusable or deleted Secret is named, and changes nothing', async (t) => {
  const { token, write, lines } = await open(t);
  for (const [value, type, why] of [
    ['hidden words', 'ADDED', 'contains spaces or characters other than printable ASCII'],
    ['hidden'.repeat(1_000), 'MODIFIED', 'has more than 4096 characters'],
    ['hidden', 'DELETED', 'is missing or empty'],
  ] as const) {
    await write(value, type);
    t.equal(lines.at(-1), `the write token is unchanged, because the key k of the Secret ns/s ${why}`);
  }
  t.strictSame(validTokens(token), ['first']);
  lacks(t, lines.join(), 'hidden');
});

t.test('an empty Secret gets a token only if it asks for one', async (t) => {
  const { token, write, clock, patches, failures } = await open(t, '', '');
  const asking = (resourceVersion: string) => ({
    resourceVersion,
    annotations: { 'ringfence.dev/generate-token': 'true' },
  });
  await write('');
  t.strictSame(patches, []);
  failures.push(new ApiError('down'), new ApiError('conflict', { status: 409 }));
  await write('', 'MODIFIED', asking('2'));
  await clock.pass(3 * GENERATE_RETRY_MS);
  const generated = { metadata: { resourceVersion: '2' }, stringData: { k: /^[0-9a-f]{48}$/ } };
  matches(t, patches.splice(0), [generated, generated], 'it retries after a failure, but not after a conflict');
  await write('of-another-gateway', 'MODIFIED', asking('3'));
  t.strictSame(validTokens(token), ['of-another-gateway']);
  await write('', 'MODIFIED', asking('4'));
  matches(t, patches, [{ stringData: { k: 'of-another-gateway' } }], 'an erased token is restored');
});

t.test('a written admin.writeToken outranks the Secret', async (t) => {
  const { token, write } = await open(t, 'written');
  await write('second');
  t.strictSame(validTokens(token), ['written']);
});

t.test('a gateway with a fixed token is understood both ways, until that token expires', async (t) => {
  const { token, write, clock } = await open(t);
  const body = JSON.stringify({ node: 'n', rings: [], waiting: [] });
  const report = async (question: string, used: string) => {
    const headers = { [SIGNATURE_HEADER]: signReport(used, JSON.parse(question).nonce, body) };
    return { status: 200, contentType: JSON_TYPE, body, headers };
  };
  const pair = async (client: WriteToken, writeToken: WriteToken) => {
    const { address, stop } = await startAdmin(
      { ...processOf(), report },
      { address: { address: '127.0.0.1', port: 0 }, writeToken, isForPeers: true },
    );
    t.teardown(stop);
    const ask = createGatewayClient(address.port, client, SYSTEM_CLOCK);
    const call = {
      admin: `http://127.0.0.1:${address.port}`,
      path: '/api/v1/stage',
      token: client,
      isDiscovered: true,
    };
    return async () => [
      await ask('127.0.0.1', []),
      await callAdmin({ ...call, body: { stage: 'observe', label: '00' } }).catch(whyUnanswered),
    ];
  };
  const pairs = [await pair(token, 'first'), await pair('first', token)];
  await write('second');
  await write('third');
  for (const talk of pairs) matches(t, await talk(), [{ node: 'n' }, { fences: [] }]);
  await clock.pass(FORMER_TOKEN_LIFE_MS + 1);
  for (const talk of pairs) t.strictSame(await talk(), ['its gateway refused the request: wrong token', 'wrong token']);
});

t.test('the next token is tried after the code wrong_token', async (t) => {
  const token = { valid: () => ['second', 'first'] };
  // Each token has two signatures: ours, and that of 0.4.0.
  for (const [refusal, tries] of [
    [{ error: 'other words', code: 'wrong_token' }, 4],
    [{ error: 'the signature is too old' }, 1],
  ] as const) {
    const paths: unknown[] = [];
    const server = createServer(({ url }, response) => {
      paths.push(url);
      response.writeHead(403, { connection: 'close' }).end(JSON.stringify(refusal));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.teardown(() => void server.close());
    const { port } = server.address() as AddressInfo;
    await createGatewayClient(port, token, SYSTEM_CLOCK)('127.0.0.1', []);
    t.equal(paths.splice(0).length, tries, `the leader: ${refusal.error}`);
    await callAdmin({ admin: `http://127.0.0.1:${port}`, path: '/api/v1/stage', token, body: {} }).catch(whyUnanswered);
    t.equal(paths.length, tries, `a command: ${refusal.error}`);
  }
});
