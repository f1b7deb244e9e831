/** The installed kubectl plugin on real nodes, run from outside the cluster by a user who has only the documented Role. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { parse } from 'yaml';
import type { Finished, Running } from '../commands/cli/fence-process.ts';
import { type Cluster, NODES, type Pod, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, NAMESPACE, prepareRings, type Ring } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { gatewaySignaller } from '../kubernetes/rig/nodes/signals.ts';
import { installPackage } from '../lab/package.ts';
import { requireNodes } from '../lab/tools.ts';
import { containing, including, matches } from '../matches.ts';

const skip = requireNodes();
const SIZE = 4;
const [SERF, DSKIT] = FENCED as [Ring, Ring];
const ROLE = parse(/```yaml\n([\s\S]*?)```/.exec(readFileSync('docs/reference/kubectl-plugin.md', 'utf8'))?.[1] ?? '');

t.test('kubectl ringfence', { skip }, async (t) => {
  const bin = installPackage(t);
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await addContext(cluster, 'oncall', ROLE.rules);
  await addContext(cluster, 'viewer', ROLE.rules.slice(0, 1));
  const user = new User(cluster, bin);

  const scenes: Record<string, (t: Test) => Promise<void>> = {
    async 'finds the installation, and explains bad input'(t) {
      matches(t, await user.run('status', '--context=kc'), failure(/has no Ringfence gateways/));
      await gateways.install(cluster, version, gateways.MANUAL, ...gateways.QUICK_CLIMB);
      await gateways.reachStage(cluster, 'observe');
      await expectReports(t, user);
      await expectErrors(t, user);
    },
    'stops its commands in the pod when it is interrupted': (t) => interrupt(t, cluster, user),
    async 'takes the rings to enforce'(t) {
      const climb = (ring: Ring) => user.run('stage', 'enforce', '--wait=3m', '--ring', ringName(ring));
      for (const result of await Promise.all(FENCED.map(climb))) {
        matches(t, result, { code: 0, stdout: /label -> enforce/, stderr: /^Using context oncall, ring / });
      }
      await gateways.reachStage(cluster, 'enforce');
    },
    'serves the web UI': (t) => expectDashboard(t, cluster, user),
    'turns off filtering while a gateway is down': (t) => loseGateway(t, cluster, user, version.image),
    'turns off filtering while the gateways are cut off': (t) => isolateGateways(t, cluster, user),
  };
  for (const [name, play] of Object.entries(scenes)) {
    if (t.passing()) await t.test(name, (t) => scene(t, cluster, { size: SIZE, isQuiet: true }, () => play(t)));
  }
});

/** Runs commands with the installed package on the PATH. */
class User {
  readonly #cluster: Cluster;
  readonly #bin: string;

  constructor(cluster: Cluster, bin: string) {
    this.#cluster = cluster;
    this.#bin = bin;
  }

  /** A `--context` in `args` overrides the default. */
  start(...args: readonly string[]): Running {
    return this.#spawn('kubectl', 'ringfence', '--context=oncall', ...args);
  }

  run(...args: readonly string[]): Promise<Finished> {
    return this.start(...args).finished;
  }

  /** What is written to the child's standard input arrives as key presses. */
  startInTerminal(command: string): Running {
    return this.#spawn('env', 'TERM=xterm', 'script', '-qec', `stty cols 120 rows 40; ${command}`, '/dev/null');
  }

  #spawn(...command: readonly string[]): Running {
    const child = this.#cluster.start('sh', '-c', 'PATH=$0:$PATH; exec "$@"', this.#bin, ...command);
    const output = { stdout: '', stderr: '' };
    for (const name of ['stdout', 'stderr'] as const) {
      child[name].on('data', (chunk) => {
        output[name] += chunk;
      });
    }
    const finished = once(child, 'close').then(([code]) => ({ code, ...output }));
    return { child, output: () => output.stdout, finished };
  }
}

/** Adds a context for a service account that has only `rules`, in the gateways' namespace. */
async function addContext(cluster: Cluster, name: string, rules: readonly object[]): Promise<void> {
  const kubectl = (...args: string[]) => cluster.run('kubectl', '-n', 'ringfence', ...args);
  await cluster.apply([{ ...ROLE, metadata: { ...ROLE.metadata, name }, rules }]);
  await kubectl('create', 'serviceaccount', name);
  await kubectl('create', 'rolebinding', name, `--role=${name}`, `--serviceaccount=ringfence:${name}`);
  const token = (await kubectl('create', 'token', name)).trim();
  await cluster.run('kubectl', 'config', 'set-credentials', name, `--token=${token}`);
  await cluster.run('kubectl', 'config', 'set-context', name, '--cluster=kc', `--user=${name}`);
}

/** A pattern for a command that fails with one line. */
function failure(message: RegExp, code = 1): object {
  return { code, stdout: '', stderr: RegExp(`^kubectl ringfence: .*${message.source}.*\n$`) };
}

function untilPrinted(command: Running, pattern: RegExp): Promise<void> {
  return waitUntil(`it prints ${pattern}`, async () => (pattern.test(command.output()) ? [] : [command.output()]));
}

async function expectReports(t: Test, user: User): Promise<void> {
  matches(t, await user.run('status'), { code: 0, stdout: containing(`${2 * SIZE} fences in 2 rings on 2 nodes`) });
  const json = await user.run('status', '--json', '--ring', ringName(SERF));
  matches(t, JSON.parse(json.stdout), { fences: including({ cluster: ringName(SERF), stage: 'observe' }) });
  const check = await user.run('check', '--context=kc', '-n', NAMESPACE, '--json');
  matches(t, JSON.parse(check.stdout), { context: 'kc', rings: including({ ring: ringName(DSKIT) }) });
  matches(t, await user.run('rejoin', '--ring', ringName(SERF)), { code: 0, stdout: /nothing to do/ });
}

async function expectErrors(t: Test, user: User): Promise<void> {
  matches(t, await user.run('status', '--context=viewer'), failure(/permission create on pods\/exec/));
  matches(t, await user.run('dashboard', '--context=viewer'), failure(/permission create on pods\/portforward/));
  matches(t, await user.run('status', '-n', NAMESPACE), failure(/permission list on pods/));
  matches(t, await user.run('stage', 'accept'), failure(/choose a ring with --ring/, 64));
  matches(t, await user.run('status', '--ring', 'typo'), { code: 1, stderr: /^ringfence: no ring named typo .*\n$/ });
  matches(t, await user.run('status', '--typo'), { code: 64, stderr: /unknown option '--typo'/ });
}

async function interrupt(t: Test, cluster: Cluster, user: User): Promise<void> {
  const watchers = async () => {
    const lists = await Promise.all(NODES.map((node) => cluster.onNode(node, 'ps', '-eo', 'args')));
    return lists.flatMap((list) => list.split('\n')).filter((line) => /bin\/ringfence watch/.test(line));
  };
  const piped = user.start('watch', '--ring', ringName(SERF));
  await untilPrinted(piped, /stage observe/);
  t.equal((await watchers()).length, 1, 'watch runs in a pod');
  piped.child.kill('SIGINT');
  matches(t, await piped.finished, { code: 130 });
  await waitUntil('watch has stopped in the pod', watchers);

  const live = user.startInTerminal(`kubectl ringfence watch --ring ${ringName(SERF)}`);
  await untilPrinted(live, containing('\x1b[?1049h'));
  await untilPrinted(live, containing('\x1b[32m'));
  live.child.stdin?.write('\x03');
  matches(t, await live.finished, { code: 0, stdout: containing('\x1b[?1049l') }, 'Ctrl-C restores the screen');
  await waitUntil('watch has stopped in the pod', watchers);
}

async function expectDashboard(t: Test, cluster: Cluster, user: User): Promise<void> {
  const dashboard = user.start('dashboard', '--ring', ringName(DSKIT));
  t.teardown(() => dashboard.child.kill());
  await untilPrinted(dashboard, /^http:\/\/127\.0\.0\.1:\d+\/.*\n/);
  const url = new URL(dashboard.output());
  const get = (path: string) =>
    cluster.run('curl', '-fsS', '--compressed', '--noproxy', '*', '-H', 'accept: text/html', `${new URL(path, url)}`);
  matches(t, await get(''), /<script[^>]*page\.js/);
  matches(t, JSON.parse(await get('api/v1/overview')), {
    rings: including({ id: ringName(DSKIT), ladder: { stage: 'enforce' } }),
  });
  dashboard.child.kill('SIGINT');
  matches(t, await dashboard.finished, { code: 130 });
  await waitUntil('the port is closed', () =>
    get('').then(
      () => ['it is open'],
      () => [],
    ),
  );
}

/** The gateway that the plugin would choose freezes, and then dies and cannot restart. */
async function loseGateway(t: Test, cluster: Cluster, user: User, image: string): Promise<void> {
  const kubectl = (...args: string[]) => cluster.run('kubectl', '-n', 'ringfence', ...args);
  const [down, other] = (await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence')) as [Pod, Pod];
  const signal = await gatewaySignaller(cluster, down);
  const turnOffFiltering = async (ring: Ring) => {
    const result = await user.run('stage', 'observe', '--force', '--ring', ringName(ring));
    const stderr = RegExp(`^Using context oncall, .*/${other.name} [^]*FAILED`);
    matches(t, result, { code: 1, stdout: /enforce -> observe/, stderr }, `${ring.name}: the other gateway is used`);
  };

  await signal('STOP');
  await turnOffFiltering(SERF);
  await kubectl('set', 'image', `pod/${down.name}`, 'gateway=localhost/missing:1');
  await signal('KILL');
  await turnOffFiltering(DSKIT);

  await kubectl('set', 'image', `pod/${down.name}`, `gateway=${image}`);
  await gateways.reachStage(cluster, 'observe');
  for (const ring of FENCED) await waitFor(cluster, ring, 'jsonpath={.status.heldAt}=observe');
}

/** As under a default-deny policy, the gateways lose the API server and each other. */
async function isolateGateways(t: Test, cluster: Cluster, user: User): Promise<void> {
  const ring = ['--ring', ringName(SERF)];
  const nft = (rule: string) => Promise.all(NODES.map((node) => cluster.onNode(node, 'nft', rule)));
  matches(t, await user.run('stage', 'enforce', '--wait=3m', ...ring), { code: 0 });
  await nft(
    'table inet cut { chain gateways { type filter hook forward priority 0; tcp dport { 6443, 9746 } drop; }; }',
  );
  try {
    const { code, stdout } = await user.run('stage', 'observe', '--force', ...ring);
    t.equal(code, 0);
    t.equal(stdout.match(/enforce -> observe/g)?.length, SIZE, 'every fence is lowered');
    matches(t, stdout, /through kubectl exec/);
  } finally {
    await nft('delete table inet cut');
  }
  await waitFor(cluster, SERF, 'jsonpath={.status.heldAt}=observe');
  await gateways.reachStage(cluster, 'observe');
}
