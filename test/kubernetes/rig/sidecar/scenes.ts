/** What happens to a ring of injected pods, and what must hold then. */
import type { Test } from 'tap';
import { parseMetrics, sumMetric } from '../../../lab/metrics.ts';
import { matches, startingWith } from '../../../matches.ts';
import { until } from '../../../netns/transparent-kit.ts';
import { APPS } from '../rings/apps.ts';
import { CONTAINED_APPS } from './apps.ts';
import type { Pod } from './pod.ts';
import { appsIn, awaitMembers, type Ring } from './ring.ts';

const ADMIN_PORT = 9746;
const FENCE = 'ringfence';
const NET_RAW = 1 << 13;

const isListenMode = ({ annotations }: Ring): boolean => 'app-port' in annotations;

async function exec(pod: Pod, ...command: readonly string[]): Promise<string> {
  const process = pod.container(FENCE).spawn(...command);
  await process.exited();
  return process.lines().join('\n');
}

/** By the kernel's account of the running fence. */
export async function hasFewRights(t: Test, ring: Ring): Promise<void> {
  const [pod] = ring.injected;
  const status = await exec(pod, 'cat', '/proc/1/status');
  const field = (name: string) => RegExp(`^${name}:\\s+(\\S+)`, 'm').exec(status)?.[1] ?? '';
  t.strictSame(['Uid', 'Gid', 'Seccomp'].map(field), ['7946', '7946', '2']);
  t.equal(Number.parseInt(field('CapBnd'), 16), isListenMode(ring) ? 0 : NET_RAW);
  if (isListenMode(ring)) t.equal(field('NoNewPrivs'), '1');
  matches(t, await exec(pod, 'sh', '-c', 'echo >/tmp/file'), /Read-only file system/);
}

/** A stream that the app dials before the fence is there gets through by TCP's retries, so the join alone does not show the order. */
export async function startsFirst(t: Test, ring: Ring): Promise<void> {
  for (const pod of ring.injected) {
    const lines = pod
      .container(FENCE)
      .lines()
      .filter((line) => line.includes('"fence started"'));
    t.equal(lines.length, ring.ports.length);
    const openMs = new Date(JSON.parse(lines.at(-1) ?? '{}').time).getTime();
    for (const app of appsIn(ring, [pod])) t.ok(openMs <= app.launchedMs, pod.name);
  }
}

export function statusSays(words: RegExp): (t: Test, ring: Ring) => Promise<void> {
  return async (t, { injected: [, pod] }) =>
    void matches(t, await exec(pod, 'ringfence', 'status', '--verbose'), words);
}

export async function keepsForeignRingOut(t: Test, ring: Ring): Promise<void> {
  const { lab } = ring.cluster;
  const [pod] = ring.injected;
  const startForeigner = (number: number) => {
    const host = lab.addHost(`foreign-${ring.name}-${number}`);
    t.teardown(() => host.remove());
    return APPS[ring.app](lab, host, 'ipv4');
  };
  const [first, second] = await Promise.all([startForeigner(1), startForeigner(2)]);
  t.ok(await second.join(first), 'the foreigners are a ring');
  for (const port of ring.ports) {
    t.notOk(await first.join({ ...first, endpoint: `${pod.sandbox.host.ipv4}:${port}` }), `one dials port ${port}`);
  }
  for (const app of isListenMode(ring) ? [] : appsIn(ring, [pod])) {
    t.notOk(await CONTAINED_APPS[ring.app].join(app, second.endpoint), 'our member dials one');
  }
  for (const direction of isListenMode(ring) ? ['inbound'] : ['inbound', 'outbound']) {
    const rejected = async () =>
      sumMetric(parseMetrics(await pod.get(ADMIN_PORT, '/metrics')), 'ringfence_rejected_total', { direction });
    await t.resolves(
      until(direction, async () => (await rejected()) >= ring.ports.length),
      `counted ${direction}`,
    );
  }
  const known = [...(await first.known()), ...(await second.known())];
  t.strictSame(
    known.filter((name) => !name.startsWith('foreign-')),
    [],
  );
  await awaitMembers(ring, [ring.old, ...ring.injected]);
}

async function reachesOldPod(t: Test, ring: Ring, pod: Pod): Promise<void> {
  for (const [i, app] of appsIn(ring, [pod]).entries()) {
    const joins = () => CONTAINED_APPS[ring.app].join(app, `${ring.old.sandbox.host.ipv4}:${ring.ports[i]}`);
    await t.resolves(until('a push/pull', joins), 'gossip passes');
  }
}

/** A kubelet runs an init container again when the record of its first run is gone. */
export async function laysRulesAgain(t: Test, ring: Ring): Promise<void> {
  const [pod] = ring.injected;
  const rules = () => pod.sandbox.host.exec('sh', ['-c', 'nft --stateless --terse list ruleset; ip rule; ip -6 rule']);
  const before = rules();
  await pod.restart('ringfence-rules');
  t.equal(rules(), before);
  await reachesOldPod(t, ring, pod);
}

export async function restartsFence(t: Test, ring: Ring): Promise<void> {
  const [pod] = ring.injected;
  await pod.restart(FENCE);
  await reachesOldPod(t, ring, pod);
  await t.resolves(awaitMembers(ring, [ring.old, ...ring.injected]));
}

/** Without a stage in its annotations, a fence starts at observe, and keeps the stage that it is given in its volume. */
export async function keepsStage(t: Test, ring: Ring): Promise<void> {
  const [pod] = ring.injected;
  matches(t, await exec(pod, 'ringfence', 'stage', 'accept', '--force'), /observe -> accept/);
  await until('the state file', async () => /"accept"/.test(await exec(pod, 'cat', '/var/lib/ringfence/state.json')));
  await restartsFence(t, ring);
  matches(t, JSON.parse(await pod.get(ADMIN_PORT, '/api/v1/status')), { fences: startingWith([{ stage: 'accept' }]) });
}

export async function isLeftAloneByGateway(t: Test, { cluster: { gateway }, old, injected }: Ring): Promise<void> {
  const log = gateway.process().lines().join('\n');
  const touched = [old, ...injected].filter(({ name }) => RegExp(`guards? \\S+/${name}`).test(log));
  t.strictSame(
    touched.map(({ name }) => name),
    [old.name],
  );
  matches(t, JSON.stringify(await gateway.get('/api/v1/status')), /already has a fence in a sidecar/);
}

export async function leaves(t: Test, ring: Ring): Promise<void> {
  const [staying, leaving] = ring.injected;
  const marks = appsIn(ring, [ring.old, staying]).map((app) => ({ app, mark: app.mark() }));
  await ring.cluster.deletePod(leaving);
  await awaitMembers(ring, [ring.old, staying]);
  const declaredLeft = RegExp(`(Marking|EventMemberFailed:) ${leaving.name}`);
  const burials = marks.flatMap(({ app, mark }) => app.lines(mark).filter((line) => declaredLeft.test(line)));
  t.strictSame(burials, [], 'it has left, and not failed');
  t.strictSame([...staying.failedProbes, ...leaving.failedProbes], []);
}
