/** The sub-commands that end by themselves, as users call them: output, errors, exit codes. */

import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import t from 'tap';
import { entrypointOf } from '../../lab/dist.ts';
import { containing, matches } from '../../matches.ts';
import { DIST, freePort, ringfence } from './fence-process.ts';

const root = fileURLToPath(new URL('../../..', import.meta.url));
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { version: string };

t.test('version, help, usage', async (t) => {
  const told = await ringfence(['version']);
  const stderr = /^commit ([0-9a-f]+(-dirty)?|unknown)\n$/;
  matches(t, told, { code: 0, stdout: `ringfence ${version}\n`, stderr });
  const commit = stderr.exec(told.stderr)?.[1];
  t.strictSame(JSON.parse((await ringfence(['version', '--json'])).stdout), { version, commit });
  matches(t, await ringfence(['--version']), { code: 0, stdout: `ringfence ${version}\n` });
  matches(t, await ringfence(['--help']), { code: 0, stdout: /check-config \[options\] \[file\]/ });
  const wrong: readonly [readonly string[], RegExp][] = [
    [[], /Usage: ringfence/],
    [['bogus'], /unknown command 'bogus'/],
    [['run'], /^ringfence: run needs exactly one configuration file: FILE or -c FILE\n$/],
    [['run', '-c'], /argument missing/],
    [['run', '-c', 'f', 'g'], /run needs exactly one configuration/],
    [['run', 'f', 'g'], /too many arguments/],
    [['check-config'], /check-config needs exactly one configuration/],
    [['status', '--bogus'], /unknown option '--bogus'/],
    [['stage', 'strict'], /^ringfence: no stage named strict; the stages are: observe, accept, label, enforce\n$/],
    [['status', '--admin', 'nonsense'], /^ringfence: --admin must be an http URL/],
    [['status', '--admin', 'file:///etc/passwd'], /^ringfence: --admin must be an http URL/],
    [['intercept', '-c', 'f', '--print', '--remove'], /^ringfence: --print cannot be combined with --remove\n$/],
  ];
  const results = [];
  for (const [args, error] of wrong) results.push([args, error, await ringfence(args)] as const);
  for (const [args, error, result] of results) matches(t, result, { code: 64, stderr: error }, args.join(' '));
});

t.test('configuration errors are 78, a line each', async (t) => {
  const dir = t.testdir({ 'bad.yaml': 'fences:\n  - name: a\n    cluster: b\n    stag: red\n    transparent: {}\n' });
  const bad = join(dir, 'bad.yaml');
  for (const args of [
    ['check-config', bad],
    ['check-config', '-c', bad],
    ['run', bad],
    ['run', '-c', bad],
    ['intercept', '-c', bad],
  ]) {
    t.strictSame(
      await ringfence(args),
      { code: 78, stdout: '', stderr: `${bad}:4: fences[0].stag: unknown key; did you mean stage?\n` },
      args.join(' '),
    );
  }
  matches(t, await ringfence(['run', '-c', '/nowhere.yaml']), {
    code: 78,
    stderr: '/nowhere.yaml: cannot be read: no such file\n',
  });
  const listen = join(root, 'config/quickstart.yaml');
  matches(t, await ringfence(['intercept', '-c', listen, '--print']), {
    code: 78,
    stderr: /no fence is transparent/,
  });
});

t.test('check-config says what it found', async (t) => {
  const file = join(t.testdir({}), 'f.yaml');
  writeFileSync(
    file,
    `fences: [{ name: a, cluster: "\${CLUSTER}", stage: accept, transparent: {}, limits: { inspectBytesPerSecond: 0 } }]\n`,
  );
  const { code, stdout, stderr } = await ringfence(['check-config', file], { CLUSTER: 'blue' });
  t.equal(code, 0);
  matches(
    t,
    stdout,
    containing(
      `${file}: ok, 1 fence, 2 WARNINGS\n  a: cluster "blue", stage accept, transparent, port 7946, uid 7946, 0 allowlist entries\n`,
    ),
  );
  matches(t, stderr.split('\n'), [/inspection is off.*\(warning\)$/, /NO ALLOWLIST.*\(warning\)$/, '']);
  const admit = '{ cidrs: [10.0.0.0/8], dns: ["dns+ring.test:7946"], names: [a-*] }';
  writeFileSync(file, `fences: [{ name: a, cluster: b, transparent: {}, admit: ${admit} }]\n`);
  matches(t, await ringfence(['check-config', file]), { code: 0, stdout: /, 3 allowlist entries\n/ });
  writeFileSync(file, 'fences: [{ name: a, cluster: b, transparent: {}, encryption: { keyFiles: [/nowhere] } }]');
  matches(t, await ringfence(['check-config', file]), {
    code: 0,
    stderr: /a would not start on this machine: .*nowhere/,
  });
  writeFileSync(file, 'fences: [{ name: a, cluster: b, transparent: { host: { user: no-such-user } } }]');
  matches(t, await ringfence(['check-config', file]), {
    code: 0,
    stderr: /a would not start on this machine: .*has no user no-such-user \(warning\)/,
  });
  writeFileSync(file, 'fences: [{ name: a, cluster: b, transparent: { host: { user: root } } }]');
  t.notOk((await ringfence(['check-config', file])).stderr.includes('has no user'));
  for (const [stage, said] of [
    ['stage: auto, ', 'auto'],
    ['', 'determined at startup'],
  ] as const) {
    writeFileSync(file, `fences: [{ name: a, cluster: b, ${stage}transparent: {} }]\n`);
    matches(t, await ringfence(['check-config', file]), { code: 0, stdout: new RegExp(`, stage ${said}, `) });
  }
});

t.test('schema prints config/schema.json', async (t) => {
  const { code, stdout } = await ringfence(['schema']);
  t.equal(code, 0);
  t.equal(stdout, readFileSync(join(root, 'config/schema.json'), 'utf8'));
});

t.test('intercept --print shows the rules of the sidecar example, without rights', async (t) => {
  const env = { RELEASE: 'tempo', NAMESPACE: 'traces', RINGFENCE_RING: 'gossip-ring.traces.svc.cluster.local.' };
  const args = ['intercept', '-c', join(root, 'config/sidecar.yaml'), '--print'];
  const closed = await ringfence(args, env);
  t.equal(closed.code, 0, closed.stderr);
  matches(t, closed.stdout, /table inet ringfence/);
  const open = await ringfence([...args, '--fail-open'], env);
  t.not(open.stdout, closed.stdout, '--fail-open makes other rules');
});

t.test('an admin API that is not there, or is none', async (t) => {
  const port = await freePort();
  const gone = await ringfence(['status', '--admin', `http://127.0.0.1:${port}`]);
  matches(t, gone, {
    code: 1,
    stderr: `ringfence: http://127.0.0.1:${port}/api/v1/status: connection refused: is the fence running?\n`,
  });
  const answers: Record<string, (size: number) => string> = {
    html: () => '<html>',
    shape: () => '{"fences":[{"name":"a"}]}',
    null: () => 'null',
    huge: (size) => 'x'.repeat(size),
    escape: () => '{"error":"\\u001b[31mred\\nline"}',
  };
  let kind = 'html';
  const server = createServer((_request, response) => {
    response.statusCode = kind === 'escape' ? 418 : 200;
    response.end(answers[kind]?.(33 * 1024 * 1024));
  });
  await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve));
  t.teardown(() => server.close());
  const expected: readonly [string, RegExp][] = [
    ['html', /: the response is not JSON: is this the admin API of a fence\?\n$/],
    ['shape', /^ringfence: the response is not a fence's status\n$/],
    ['null', /^ringfence: the response is not a fence's status\n$/],
    ['huge', /: the response is larger than 33554432 bytes\n$/],
    ['escape', /: \?\[31mred line\n$/],
  ];
  for (const [name, error] of expected) {
    kind = name;
    matches(
      t,
      await ringfence(['status', '--admin', `http://127.0.0.1:${port}`]),
      { code: 1, stdout: '', stderr: error },
      name,
    );
  }
});

t.test('the launcher runs by itself, in the image and by npm start too', async (t) => {
  matches(t, execFileSync(DIST, ['version'], { encoding: 'utf8', timeout: 60_000 }), /^ringfence \d/);
  const flags = ['--max-semi-space-size=4', '--v8-pool-size=1'];
  t.strictSame(entrypointOf(root), ['node', ...flags, '/opt/ringfence/dist/ringfence.js']);
  for (const unit of ['ringfence.service', 'ringfence-host.service']) {
    const text = readFileSync(join(root, 'deploy/systemd', unit), 'utf8');
    t.ok(text.includes(`"NODE_OPTIONS=${flags.join(' ')}"`), `${unit} has the image's flags`);
  }
  const { scripts } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { scripts: { start: string } };
  t.equal(scripts.start, 'exec dist/ringfence.js demo');
});
