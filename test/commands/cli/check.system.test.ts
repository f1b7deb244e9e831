/** `ringfence check` as its user sees it, with a kubectl that leads to a played cluster. test/long/nodes-check.test.ts has the real ones. */
import { execFile } from 'node:child_process';
import { chmodSync, mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import t, { type Test } from 'tap';
import { VERSION } from '../../../src/base/process/version.ts';
import { LABEL_CHANGE_RISK } from '../../../src/report/handover/app-settings.ts';
import { lacks, matches } from '../../matches.ts';
import { gatewayPod, lokiPod, makePod, pendingGatewayPod } from '../../modes/gateway/pods.ts';
import {
  gossip,
  hashRing,
  type Played,
  type PlayedPod,
  played,
  READY,
  ring,
  ringObject,
  serveCluster,
} from '../check/played-cluster.ts';
import { eventually, ringfence, start } from './fence-process.ts';

const KUBECTL = `#!/bin/sh
echo "$*" >>"$FOLDER/calls"
case "$*" in
  *--kubeconfig\\ empty\\ config\\ view*) printf : ;;
  --context\\ wrong*) echo 'error: context "wrong" does not exist' >&2; exit 1 ;;
  *port-forward*)
    echo $$ >>"$FOLDER/forwards"
    [ -n "$POD_PORT" ] || { echo 'error: pods "a-0" is forbidden: User "dev" cannot create resource' >&2; exit 1; }
    echo "Forwarding from 127.0.0.1:$POD_PORT -> 3200"; exec sleep 120 ;;
  *current-context) echo prod ;;
  *proxy*)
    for word; do case $word in --unix-socket=*) ln -s "$SOCKET" "\${word#*=}" ;; esac; done
    echo $$ >"$FOLDER/pid"; echo Starting to serve; exec sleep 120 ;;
  *) echo '{}' ;;
esac
`;

async function prepare(t: Test, cluster: Played) {
  const { socketPath, asked } = await serveCluster(t, cluster);
  const folder = t.testdir({ kubectl: KUBECTL });
  // The path of a socket must be short.
  const temporary = join(dirname(socketPath), 'tmp');
  mkdirSync(temporary);
  chmodSync(join(folder, 'kubectl'), 0o755);
  const env = {
    PATH: `${folder}:${process.env['PATH']}`,
    FOLDER: folder,
    SOCKET: socketPath,
    TMPDIR: temporary,
  };
  const read = (name: string) => readFileSync(join(folder, name), 'utf8');
  const isGone = (pid: string) => {
    try {
      return /\) Z /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'));
    } catch {
      return true;
    }
  };
  const isProxyGone = () => isGone(read('pid').trim());
  const areForwardsGone = async () => read('forwards').trim().split('\n').every(isGone);
  return {
    env,
    asked,
    read,
    isProxyGone,
    areForwardsGone,
    check: (...flags: string[]) => ringfence(['check', ...flags], env),
  };
}

t.test('findings first, a line for each ring, and then the command', async (t) => {
  const [a, b, c] = [ring('a', 2, 'a\\e[2J'), ring('b', 1, ''), ring('c', 1, '')];
  gossip([...b, ...c]);
  const { check, read, isProxyGone, env } = await prepare(t, { pods: [...a, ...b, ...c] });
  const { code, stdout } = await check();
  t.equal(code, 2);
  t.equal(
    stdout,
    `2 of 3 rings in prod need attention.

MERGED   b.default  1 member
  - It has merged with c.default, and lists 1 foreign member: c-0-0a1b2c3d at ${c[0].self.Addr}:7946.
  - The cluster label is missing on all of its members, so any other unlabelled ring can merge with this one. ${LABEL_CHANGE_RISK}
MERGED   c.default  1 member
  - It has merged with b.default, and lists 1 foreign member: b-0-0a1b2c3d at ${b[0].self.Addr}:7946.
  - The cluster label is missing on all of its members, so any other unlabelled ring can merge with this one. ${LABEL_CHANGE_RISK}
healthy  a.default  2 members, label 'a?[2J'

Only gossip and hash rings were checked, not whether the apps work.
Without gateways, the check does not test for blocked gossip ports in a.default. This needs no action.

docs/start/check.md explains what to do about each verdict.

Gateways could run on this cluster.
  - On node-1: Ubuntu has not been tested, but its kernel configuration suggests that it will work.
  - A gateway needs the Pod Security level privileged, and can read and change all pod traffic on its node. This check cannot see kernel modules or admission policies.
To install the gateways, which then protect every selected ring, push the image as $IMAGE:${VERSION} and run:
  kubectl create namespace ringfence && kubectl label --overwrite namespace ringfence pod-security.kubernetes.io/enforce=privileged && helm install ringfence deploy/chart -n ringfence --wait --set image.repository="$IMAGE"
For a dry run, add --set gateway.stage=observe.
If the namespace ringfence has a default-deny NetworkPolicy, add --set networkPolicy.defaultDeny=true.
`,
  );
  matches(t, read('calls'), /proxy --unix-socket=\S+ --reject-methods=\^\(POST\|PUT\|PATCH\|DELETE/);
  await eventually('the proxy has ended', async () => isProxyGone());
  t.strictSame(readdirSync(env.TMPDIR), []);
});

t.test('the exit code is that of the worst ring, also with --json', async (t) => {
  const cluster: Played = { pods: [] };
  const { check } = await prepare(t, cluster);
  const nameless = played(lokiPod({ labels: { 'app.kubernetes.io/instance': '' } }));
  for (const [pods, code, verdicts] of [
    [ring('a', 1), 0, ['well']],
    [[...ring('a', 1), ...ring('b', 1, '')], 3, ['no_label', 'well']],
    [[played(lokiPod())], 4, ['unknown']],
    [[...ring('a', 1), nameless], 4, ['well']],
    [[], 4, []],
  ] as const) {
    cluster.pods = pods;
    const result = await check('--json');
    t.equal(result.code, code);
    matches(t, JSON.parse(result.stdout), { context: 'prod', rings: verdicts.map((verdict) => ({ verdict })) });
  }
});

t.test('the headline mentions rings without gossip and skipped pods', async (t) => {
  const cluster: Played = { pods: [] };
  const { check } = await prepare(t, cluster);
  const idle = ring('b', 1);
  idle[0].pages['3200/memberlist'] = "This instance doesn't use memberlist.";
  cluster.pods = [...ring('a', 1), ...idle];
  matches(t, await check(), {
    code: 0,
    stdout: /^Found no gossip or hash ring problem in 2 rings in prod\. 1 ring has no pod that gossips/,
  });
  cluster.pods = [...cluster.pods, ...['x', 'y'].map((name) => played(makePod(name, {}, [['', 7946]], {})))];
  const { code, stdout } = await check();
  t.equal(code, 4);
  matches(t, stdout, /^The check is incomplete.*could not be checked:\n {2}- default\/x and default\/y, on port 7946/s);
  t.equal(stdout.match(/on port 7946/g)?.length, 1);
});

t.test('blocked ports are mentioned only for a ring of several members without a GossipRing', async (t) => {
  const gateway = played(gatewayPod('node-1', { status: READY }));
  const pods = [...ring('a', 2), ...ring('b', 1), gateway];
  const { check } = await prepare(t, { pods, gossiprings: [ringObject('a', 'enforce')] });
  const { code, stdout } = await check();
  t.equal(code, 0);
  matches(t, stdout, /^Only gossip and hash rings were checked, not whether the apps work\.$/m);
  lacks(t, stdout, 'Blocked');
});

t.test('with gateways, blocked ports are not ruled out in a ring without a GossipRing', async (t) => {
  const gateway = played(gatewayPod('node-1', { status: READY }));
  const { check } = await prepare(t, { pods: [...ring('a', 2), gateway], gossiprings: [] });
  matches(t, (await check()).stdout, /^Blocked gossip ports cannot be ruled out in a\.default\./m);
});

t.test('a check that cannot run says why', async (t) => {
  const { check, env } = await prepare(t, { pods: ring('a', 1), forbidden: /^\/api\/v1\/pods$/ });
  matches(t, await check(), {
    code: 1,
    stdout: '',
    stderr: /you lack the RBAC permission to list pods.*--namespace/,
  });
  matches(t, await check('-n', 'default'), {
    code: 0,
    stdout: /^Found no gossip or hash ring problem in 1 ring in prod\.\n/,
  });
  matches(t, await check('-n', 'a,b'), { code: 64, stderr: /"a,b" is not a valid namespace/ });
  matches(t, await check('--context', 'wrong'), {
    code: 1,
    stderr: /does not exist\n.*kubectl could not reach the cluster/,
  });
  matches(t, await ringfence(['check', '--kubeconfig', 'empty'], { ...env, KUBERNETES_SERVICE_HOST: '' }), {
    code: 1,
    stderr: /^ringfence: check: no kubeconfig with a cluster .*\n$/,
  });
  matches(t, await check('-o', 'yaml'), { code: 64, stderr: /choices are json/ });
  matches(t, await ringfence(['check'], { PATH: env.TMPDIR }), { code: 1, stderr: /kubectl is not on the PATH/ });
});

t.test("it takes kubectl's flags, and its commands lead to the same cluster", async (t) => {
  const a = ring('a', 1);
  hashRing(a, { 'a-1': { addr: '10.9.9.9:9095', timestamp: 1 } });
  const { check, read } = await prepare(t, { pods: a });
  const { code, stdout } = await check('--kubeconfig', 'my file', '-n', 'other', '-A', '-o', 'json');
  t.equal(code, 2);
  matches(t, JSON.parse(stdout), {
    rings: [{ verdict: 'dead_instance', findings: [{ commands: [/^kubectl --kubeconfig 'my file' create --raw /] }] }],
    gateway: { install: /^kubectl --kubeconfig 'my file' .* helm --kubeconfig 'my file' install / },
  });
  t.equal(read('calls').match(/^(?!--kubeconfig my file )./m), null);
  matches(
    t,
    (await check()).stdout,
    /^DEAD INSTANCE {2}a\.default.*\n {2}- .*run:\n {4}kubectl create --raw .*forget=a-1'/m,
  );
});

t.test('it impersonates, and prints no secret', async (t) => {
  const { check, read } = await prepare(t, { pods: ring('a', 1) });
  const { code, stdout } = await check('--server', 'https://api.test', '--as', 'ops', '--token=hunter2', '--json');
  t.equal(code, 0);
  matches(t, JSON.parse(stdout), { context: null, gateway: { install: /helm --kube-as-user ops --kube-apiserver / } });
  lacks(t, stdout, 'hunter2');
  t.equal(read('calls').match(/^(?!--as ops --server https:\/\/api\.test --token hunter2 )./m), null);
});

t.test('a check that is stopped leaves no proxy behind', async (t) => {
  const pods = ring('a', 1);
  pods[0].pages['3200/memberlist'] = 'silent';
  const { env, asked, isProxyGone } = await prepare(t, { pods });
  const { child, finished } = start(['check'], env);
  await eventually('a page is asked for', async () => asked.some((line) => line.includes('/memberlist')));
  child.kill('SIGTERM');
  await finished;
  await eventually('the proxy has ended', async () => isProxyGone());
  t.strictSame(readdirSync(env.TMPDIR), []);
});

/** Serves the pod's pages on loopback, as at the end of a port-forward. */
async function servePod(t: Test, { pages }: PlayedPod) {
  const requests: string[] = [];
  const server = createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://localhost');
    requests.push(`${request.method} ${pathname} ${Buffer.concat(await request.toArray())}`);
    const key = searchParams.get('viewKey');
    const page = request.method === 'POST' ? 302 : (pages[`3200${pathname}${key === null ? '' : `?${key}`}`] ?? 404);
    if (typeof page === 'number') response.writeHead(page).end();
    else if (page !== 'silent') response.end(page);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.teardown(() => server.close().closeAllConnections());
  return { requests, POD_PORT: `${(server.address() as AddressInfo).port}` };
}

t.test('where pods/proxy is blocked, the check and its fix use port-forwards, and leave none behind', async (t) => {
  const pods = ring('a', 1);
  hashRing(pods, { "a'1": { addr: '10.9.9.9:9095', timestamp: 1 } });
  const { env, read, check, areForwardsGone } = await prepare(t, { pods, forbidden: /\/proxy\// });
  matches(t, await check(), { code: 4, stdout: /get on pods\/proxy.*create on pods\/portforward/ });

  const { requests, POD_PORT } = await servePod(t, pods[0]);
  const { code, stdout } = await ringfence(['check', '--json', '--context', 'my prod'], { ...env, POD_PORT });
  t.equal(code, 2);
  t.ok(requests.every((line) => line.startsWith('GET ')));
  const [command] = JSON.parse(stdout).rings[0].findings[0].commands;
  const run = (more: object) => promisify(execFile)('sh', ['-c', command], { env: { ...env, ...more } });
  t.equal((await run({ POD_PORT })).stdout, 'forgotten\n');
  t.equal(requests.at(-1), 'POST /ingester/ring forget=a%271');
  matches(t, read('calls'), /\n--context my prod port-forward --address 127.0.0.1 -n default pod\/a-0 :3200\n$/);
  await t.rejects(run({}), /is forbidden/);
  await eventually('the port-forwards have ended', areForwardsGone);
});

t.test('a check that is stopped leaves no port-forward behind', async (t) => {
  const pods = ring('a', 1);
  pods[0].pages['3200/memberlist'] = 'silent';
  const { env, areForwardsGone } = await prepare(t, { pods, forbidden: /\/proxy\// });
  const { requests, POD_PORT } = await servePod(t, pods[0]);
  const { child, finished } = start(['check'], { ...env, POD_PORT });
  await eventually('a page is asked for', async () => requests.length > 0);
  child.kill('SIGTERM');
  await finished;
  await eventually('the port-forward has ended', areForwardsGone);
});

t.test('a gateway that waits for room is named, also when none runs yet', async (t) => {
  const { check } = await prepare(t, { pods: [...ring('a', 2), played(pendingGatewayPod('node-1'))] });
  matches(
    t,
    (await check()).stdout,
    /cannot start on 1 node\.\n {2}- The gateway for node node-1 is Pending, because the node lacks capacity.*resources\.requests/,
  );
});

t.test('where the gateways are gone, the report ends in the removal, for the context that was named', async (t) => {
  const { check } = await prepare(t, { pods: ring('a', 2), gossiprings: [ringObject('a', 'enforce')] });
  const { code, stdout } = await check('--context', 'my prod');
  t.equal(code, 2);
  matches(t, stdout, /^GATEWAYS GONE {2}a\.default/m);
  const { command } = JSON.parse((await check('--context', 'my prod', '--json')).stdout).removal;
  t.ok(stdout.includes(`\n  ${command}\n`));
  matches(t, command, /^kubectl ringfence --context 'my prod' off /);
});
