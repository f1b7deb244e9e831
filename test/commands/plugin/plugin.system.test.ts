/** The built kubectl plugin with a mock kubectl. test/long/nodes-plugin.test.ts runs it with a real one. */
import { existsSync, readFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { containing, including, matches } from '../../matches.ts';
import { eventually, type Finished, freePort } from '../cli/fence-process.ts';
import { type MockGateway, mockCluster } from './mock-cluster.ts';

const A: MockGateway = { name: 'a', rings: ['tempo.prod'] };
const B: MockGateway = { name: 'b', rings: ['loki.logs'] };

/** What the mock `ringfence` printed. It fails to parse if the command ran twice, or if the plugin added output. */
const remoteCall = ({ stdout }: Finished): unknown => JSON.parse(stdout);

function failsWith(t: Test, result: Finished, message: RegExp, code = 1): void {
  matches(t, result, { code, stdout: '', stderr: /^kubectl ringfence: .*\n$/ }, 'one line on standard error');
  matches(t, result.stderr, message, `${message}`);
}

t.test('stage prints the context, and runs once for the whole ring', async (t) => {
  const cluster = await mockCluster(t, [A]);
  const ring = 'x; $(reboot) "y"';
  const result = await cluster.run('stage', '--new', 'accept', '--ring', ring, '-o', 'json', '--kubeconfig', 'my file');
  matches(t, result, { code: 0, stderr: `Using context prod, ring ${ring}, gateway ringfence/gateway-a on node-a\n` });
  matches(t, remoteCall(result), { args: ['stage', '--fleet', `--ring=${ring}`, '--new', 'accept', '-o', 'json'] });
  t.strictSame(
    cluster.calls().map((args) => args.slice(0, 4).join()),
    ['--kubeconfig,my file,config,view', ...Array(3).fill('--kubeconfig,my file,--context,prod')],
    'every request names the context that was printed',
  );
});

t.test("kubectl's flags go to kubectl, and never to the gateway", async (t) => {
  const cluster = await mockCluster(t, [A]);
  const flags = ['--as=ops', '--as-group', 'a', '--as-group=b c', '--token=secret', '--insecure-skip-tls-verify'];
  const result = await cluster.run('stage', ...flags, 'accept', '--disable-compression=false');
  matches(t, remoteCall(result), { args: ['stage', '--fleet', '--ring=tempo.prod', 'accept'] });
  const expected =
    '--context,prod,--as,ops,--as-group,a,--as-group,b c,--token,secret,--insecure-skip-tls-verify=true,--disable-compression=false,';
  const [, ...requests] = cluster.calls();
  t.strictSame(
    requests.map((args) => args.join().slice(0, expected.length)),
    Array(3).fill(expected),
  );
});

t.test('--server needs no kubeconfig', async (t) => {
  const cluster = await mockCluster(t, [A], { contexts: [] });
  const result = await cluster.run('rejoin', '-s', 'https://api.test');
  matches(t, result, { code: 0, stderr: /^Using server https:\/\/api\.test, ring / });
});

t.test("a login plugin's prompt is shown, and gets its answer", async (t) => {
  const plugin = (await mockCluster(t, [A], { password: 'open sesame' })).start(['status'], {}, 'pipe');
  let stderr = '';
  plugin.child.stderr?.on('data', (chunk) => {
    stderr += chunk;
  });
  await eventually('the prompt is shown', async () => stderr === 'Log in to prod.\nPassword: ');
  plugin.child.stdin?.write('open sesame\n');
  matches(t, await plugin.finished, { code: 0, stderr: 'Log in to prod.\nPassword: \n' });
});

t.test('a proxy that refuses SPDY is named as the cause', async (t) => {
  const cluster = await mockCluster(t, [A], { refusesSpdy: true });
  failsWith(t, await cluster.run('status'), /refuses SPDY.* permission get on pods\/exec/);
  failsWith(t, await cluster.run('dashboard'), /refuses SPDY.* permission get on pods\/portforward/);
});

t.test('exit codes, errors and colour pass through', async (t) => {
  const cluster = await mockCluster(t, [A]);
  const result = await cluster.run('--context', 'staging', 'status', '--mock=refuse');
  matches(t, result, { code: 3, stderr: 'ringfence: refused\n' });
  matches(t, remoteCall(result), { args: ['status', '--fleet', '--mock=refuse'], colour: '0' });
  matches(t, cluster.calls().at(-1), including('staging'));
  matches(t, remoteCall(await cluster.start(['status'], { FORCE_COLOR: '1' }).finished), { colour: '1' });
  matches(t, await cluster.run('stage', 'label', '--wait=1m', '--mock=refuse'), { code: 3 }, 'also with --wait');
});

t.test("status reads the leader's Lease", async (t) => {
  await t.test('a current Lease is not mentioned', async (t) => {
    matches(t, await (await mockCluster(t, [A])).run('status', '--exit-code'), { code: 0, stderr: '' });
  });
  await t.test('an expired Lease makes the health unknown', async (t) => {
    const cluster = await mockCluster(t, [A], { leaseRenewTime: '2020-01-02T03:04:05.000000Z' });
    const stderr =
      /^WARNING: The GossipRings are out of date.* Lease ringfence\/ringfence since 2020-01-02 03:04:05 UTC/;
    const results = await Promise.all([cluster.run('status', '--exit-code'), cluster.run('status')]);
    matches(t, results, [
      { code: 4, stderr },
      { code: 0, stderr },
    ]);
  });
  await t.test('a missing permission changes no exit code', async (t) => {
    const cluster = await mockCluster(t, [A], { forbidden: ['leases'] });
    const stderr = /^The age of the GossipRings is unknown: you lack the RBAC permission to get the Lease/;
    matches(t, await cluster.run('status', '--exit-code'), { code: 0, stderr });
  });
});

t.test('gateways that do nothing, or are gone, are explained', async (t) => {
  const leaseRenewTime = '2020-01-02T03:04:05.000000Z';
  await t.test('a retired gateway does not put the blame on the API server', async (t) => {
    const cluster = await mockCluster(t, [{ name: 'a', state: 'retired' }], { leaseRenewTime });
    const { stderr } = await cluster.run('status');
    matches(t, stderr, /^The gateway on node-a is retired.* rollout restart -n ringfence ds\/ringfence\n$/);
  });
  for (const state of [undefined, 'dead', 'pending'] as const) {
    await t.test(`off, with a gateway that is ${state ?? 'running'}`, async (t) => {
      const cluster = await mockCluster(t, [{ name: 'a', ...(state && { state }) }], { objects: { services: [{}] } });
      matches(t, await cluster.run('status'), { stderr: /^Ringfence is off.* on$/m });
    });
  }
  await t.test('deleted gateways', async (t) => {
    const cluster = await mockCluster(t, [], { objects: { clusterrolebindings: [{}] } });
    matches(t, await cluster.run('status'), { code: 1, stderr: /the gateways are gone.* kubectl ringfence .* off\n$/ });
  });
});

t.test('--ring may be omitted only if the installation has one ring', async (t) => {
  await t.test('one ring, on another node', async (t) => {
    const cluster = await mockCluster(t, [{ name: 'empty' }, A]);
    matches(t, remoteCall(await cluster.run('rejoin')), { args: ['rejoin', '--ring=tempo.prod'] });
    matches(t, remoteCall(await cluster.run('watch')), { pod: 'gateway-a', args: ['watch'] });
  });
  await t.test('two rings, one on each node', async (t) => {
    const cluster = await mockCluster(t, [A, B]);
    failsWith(t, await cluster.run('stage', 'accept'), /--ring\. Known rings: loki.logs, tempo.prod/, 64);
    failsWith(t, await cluster.run('status', '--json'), /choose a ring with --ring/, 64);
  });
  await t.test('no leader reports the other nodes', async (t) => {
    const cluster = await mockCluster(t, [A, B], { hasNoLeader: true });
    failsWith(t, await cluster.run('stage', 'accept'), /choose a ring with --ring/, 64);
  });
});

t.test('watch and JSON use a gateway that has the ring', async (t) => {
  const cluster = await mockCluster(t, [A, B]);
  for (const args of [
    ['watch', '--ring', 'loki.logs'],
    ['status', '-ojson', '--ring', 'loki.logs'],
    ['status', '--fence', 'loki.logs/member-0'],
    ['status', '--node', 'node-b'],
  ]) {
    matches(t, remoteCall(await cluster.run(...args)), { pod: 'gateway-b' }, args.join(' '));
  }
  failsWith(t, await cluster.run('watch', '--ring', 'x'), /no ring named x\. Known rings: loki.logs, tempo.prod/);
});

t.test("the nodes of the ring's namespace are probed first", async (t) => {
  const member: MockGateway = { name: 'b', namespace: 'logs', state: 'impostor' };
  const others = Array.from({ length: 30 }, (_, index) => ({ name: `other-${index}` }));
  const cluster = await mockCluster(t, [...others, B, member]);
  matches(t, remoteCall(await cluster.run('watch', '--ring', 'loki.logs')), { pod: 'gateway-b' });
});

t.test('gateways that are down are skipped', async (t) => {
  const cluster = await mockCluster(t, [
    { name: 'pending', state: 'pending' },
    { name: 'unready', state: 'not ready' },
    { name: 'dead', state: 'dead' },
    { name: 'frozen', state: 'frozen' },
  ]);
  const result = await cluster.run('stage', 'accept', '--force', '--ring', 'tempo.prod');
  matches(t, remoteCall(result), { pod: 'gateway-unready' });
  matches(t, result.stderr.split('\n'), [
    /^Using context prod, /,
    /^Skipped gateway ringfence\/gateway-dead on node-dead: /,
    /^Skipped gateway ringfence\/gateway-frozen on node-frozen: /,
    '',
  ]);
  failsWith(t, await cluster.run('status', '--node', 'node-dead'), /no gateway responds\. See .*container not found/);
  failsWith(t, await cluster.run('status', '--node', 'node-pending'), /no gateway is running on node node-pending/);
});

t.test('a change is not repeated when its gateway dies', async (t) => {
  const cluster = await mockCluster(t, [A, B]);
  const result = await cluster.run('stage', 'accept', '--ring', 'tempo.prod', '--mock=die');
  matches(t, result, { code: 1, stderr: /lost the connection to gateway .* may have been applied/ });
  t.equal(cluster.calls().filter((args) => args.includes('stage')).length, 1);
});

for (const [args, signal, code] of [
  [['stage', 'enforce', '--wait'], 'SIGINT', 130],
  [['watch'], 'SIGTERM', 143],
] as const) {
  t.test(`${signal} stops ${args.join(' ')} in the pod too`, async (t) => {
    const plugin = (await mockCluster(t, [A])).start([...args, '--mock=linger']);
    const { pid } = await eventually('the command runs', async () => JSON.parse(plugin.output()) as { pid: number });
    const isRunning = () => existsSync(`/proc/${pid}`) && readFileSync(`/proc/${pid}/cmdline`).length > 0;
    t.ok(isRunning(), 'it runs');
    plugin.child.kill(signal);
    const stderr = args[0] === 'stage' ? /interrupted\. The change may have been applied/ : '';
    matches(t, await plugin.finished, { code, stderr });
    await eventually('the command has stopped', async () => !isRunning());
  });
}

t.test('several installations need a choice', async (t) => {
  const cluster = await mockCluster(t, [
    A,
    { name: 'b', namespace: 'other', release: 'blue' },
    { name: 'c', namespace: 'other', release: 'green' },
    { name: 'd', namespace: 'tenant', state: 'impostor' },
  ]);
  const choices = '-n ringfence --release ringfence, or -n other --release blue, or -n other --release green\n';
  failsWith(t, await cluster.run('status'), containing(`several installations. Use ${choices}`));
  failsWith(t, await cluster.run('status', '--release', 'red'), /no installation named red/);
  matches(t, remoteCall(await cluster.run('-n', 'ringfence', 'status')), { pod: 'gateway-a' });
  matches(t, remoteCall(await cluster.run('status', '-nother', '--release=green')), { pod: 'gateway-c' });
});

t.test('a user who may list pods in one namespace only', async (t) => {
  await t.test("the context's namespace is searched", async (t) => {
    const forbidden = ['pods in all', 'pods in ringfence'];
    const cluster = await mockCluster(t, [{ ...A, namespace: 'team' }], { forbidden });
    matches(t, remoteCall(await cluster.run('status')), { pod: 'gateway-a' });
    failsWith(t, await cluster.run('status', '-n', 'ringfence'), /permission list on pods in namespace ringfence/);
  });
  await t.test('another namespace must be named', async (t) => {
    const cluster = await mockCluster(t, [{ ...A, namespace: 'infra' }], { forbidden: ['pods in all'] });
    failsWith(t, await cluster.run('status'), /namespace ringfence or team\. Pass the gateways' namespace with -n/);
    matches(t, remoteCall(await cluster.run('status', '-n', 'infra')), { pod: 'gateway-a' });
  });
});

t.test('a user who may only exec', async (t) => {
  const cluster = await mockCluster(t, [A], { forbidden: ['pods/portforward'] });
  matches(t, await cluster.run('status'), { code: 0 });
  failsWith(t, await cluster.run('dashboard'), /permission create on pods\/portforward in namespace ringfence/);
});

t.test('dashboard serves the ring, and needs no exec', async (t) => {
  const cluster = await mockCluster(t, [{ name: 'dead', state: 'dead' }, A, B], { forbidden: ['pods/exec'] });
  failsWith(t, await cluster.run('status'), /permission create on pods\/exec in namespace ringfence/);

  const port = `${await freePort()}`;
  const plugin = cluster.start(['dashboard', '--ring', 'loki.logs', '--port', port]);
  const url = await eventually('the URL is printed', async () => plugin.output().trim() || undefined);
  t.equal(url, `http://127.0.0.1:${port}/?ring=loki.logs`);
  matches(t, await (await fetch(url)).json(), { rings: [{ id: 'loki.logs' }] });
  failsWith(t, await cluster.run('dashboard', '--port', port), /Try another --port/);

  plugin.child.kill('SIGINT');
  matches(t, await plugin.finished, { code: 130, stderr: /^Using context prod, gateway ringfence\/gateway-b / });
  await eventually('the port is closed', () =>
    fetch(url).then(
      () => false,
      () => true,
    ),
  );
});

t.test('dashboard exits when its gateway dies', async (t) => {
  const cluster = await mockCluster(t, [A]);
  const plugin = cluster.start(['dashboard']);
  const url = await eventually('the URL is printed', async () => plugin.output().trim() || undefined);
  cluster.stopGateways();
  await t.rejects(fetch(url));
  matches(t, await plugin.finished, { code: 1, stderr: /lost the connection to gateway .* Run the command again/ });
});

t.test('check runs on this machine, and gets every -n', async (t) => {
  const cluster = await mockCluster(t, []);
  const result = await cluster.run('-n', 'Not_Valid', 'check', '-n', 'tempo', '--json');
  matches(t, result, { code: 64, stderr: /^ringfence: check: "Not_Valid" is not a valid namespace/ });
});

t.test('bad input gets one line with the fix', async (t) => {
  await t.test('flags and contexts', async (t) => {
    const cluster = await mockCluster(t, [A]);
    failsWith(t, await cluster.run('status', '--admin=http://127.0.0.1:1'), /remove --admin/, 64);
    failsWith(t, await cluster.run('stage', 'accept', '--fence', 'x'), /Use --ring instead of --fence/, 64);
    t.strictSame(cluster.calls(), [], 'kubectl has not run');
    failsWith(t, await cluster.start(['status'], { PATH: '/nonexistent' }).finished, /not on the PATH\. Install it/);
    failsWith(t, await cluster.run('status', '--context', 'prd'), /no context named prd\. .*--context: prod, staging/);
    failsWith(t, await cluster.run('status', '-n', 'tempo'), /namespace tempo .* has no gateways\. .* omit -n/);
  });
  await t.test('no kubeconfig', async (t) => {
    const cluster = await mockCluster(t, [A], { contexts: [] });
    failsWith(t, await cluster.run('status'), /Pass one with --kubeconfig FILE/);
    failsWith(t, await cluster.run('status', '--kubeconfig', 'typo'), /typo is missing or has no context/);
  });
  await t.test('no API server', async (t) => {
    const cluster = await mockCluster(t, [A], { failure: 'The connection to the server was refused' });
    failsWith(t, await cluster.run('status'), /context prod\. Check --context and your login: The connection/);
  });
  await t.test('no installation', async (t) => {
    const cluster = await mockCluster(t, []);
    failsWith(t, await cluster.run('status'), /context prod has no Ringfence gateways\. Choose another cluster/);
  });
});
