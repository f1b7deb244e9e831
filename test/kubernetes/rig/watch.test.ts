/** The client and the watch against a real API server, which is also stopped, paused, and made to forget. */

import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import t from 'tap';
import { type Clock, SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { type ApiSettings, createApi } from '../../../src/inputs/kubernetes/api.ts';
import { createNamespaceWatch } from '../../../src/inputs/kubernetes/namespace-watch.ts';
import { createPodWatch, listPods, listPodsAt } from '../../../src/inputs/kubernetes/pod-watch.ts';
import { listMembers } from '../../../src/modes/gateway/watch/member-watch.ts';
import { requireTools } from '../../lab/tools.ts';
import { matches } from '../../matches.ts';
import { until } from '../../proxy/sockets.ts';
import { startApiServer } from './api-server.ts';

/** For the product, time runs so many times faster. */
const HURRY = 20;
const clock: Clock = {
  now: () => SYSTEM_CLOCK.now() * HURRY,
  wallNow: SYSTEM_CLOCK.wallNow,
  after: (ms, act) => SYSTEM_CLOCK.after(ms / HURRY, act),
};

const skip = requireTools(['go', 'k8s.io modules']);

t.test('a real API server', { skip }, async (t) => {
  const server = await startApiServer(t);
  const admin = createApi(server.settings, clock);

  /** Makes a namespace with pods that no kubelet runs. */
  async function createPods(namespace: string, names: readonly string[]): Promise<void> {
    await server.call('POST', '/api/v1/namespaces', { metadata: { name: namespace } });
    // Pods are refused until the controllers have made it.
    const account = `/api/v1/namespaces/${namespace}/serviceaccounts`;
    await server.call('POST', account, { metadata: { name: 'default' } }).catch(() => {});
    for (const name of names) await createPod(namespace, name);
  }

  const createPod = (namespace: string, name: string) =>
    server.call('POST', `/api/v1/namespaces/${namespace}/pods`, {
      metadata: { name, labels: { 'app.kubernetes.io/part-of': 'memberlist' } },
      spec: { containers: [{ name: 'app', image: 'none', ports: [{ name: 'gossip', containerPort: 7946 }] }] },
    });

  const deletePod = (namespace: string, name: string) =>
    server.call('DELETE', `/api/v1/namespaces/${namespace}/pods/${name}`, { gracePeriodSeconds: 0 });

  function startWatch(t: Test, namespace: string, settings: ApiSettings = server.settings) {
    const problems: (string | undefined)[] = [];
    const api = createApi(settings, clock);
    const watch = createPodWatch({
      api,
      clock,
      selector: ['app.kubernetes.io/part-of=memberlist'],
      namespaces: [namespace],
      onChange() {},
      onProblem: (why) => problems.push(why),
    });
    watch.start();
    t.teardown(() => watch.stop());
    const names = (): string =>
      watch
        .pods()
        .map(({ name }) => name)
        .sort()
        .join();
    return { watch, names, problems };
  }

  t.test('the server takes the selectors of a gateway without one, and leaves other pods out', async (t) => {
    await createPods('found', []);
    const [name, release] = ['app.kubernetes.io/name', { 'app.kubernetes.io/instance': 'r' }];
    const member = { ...release, 'app.kubernetes.io/part-of': 'memberlist' };
    const pods = {
      a: { ...member, [name]: 'shop' },
      b: { ...release, [name]: 'shop' },
      c: member,
      d: release,
      e: { [name]: 'alertmanager' },
      f: { app: 'consul', release: 'r' },
      g: { gossip_ring_member: 'true' },
      other: { ...release, [name]: 'web' },
    };
    for (const [pod, labels] of Object.entries(pods)) {
      const spec = { containers: [{ name: 'app', image: 'none' }] };
      await server.call('POST', '/api/v1/namespaces/found/pods', { metadata: { name: pod, labels }, spec });
    }
    const found = await listMembers(admin, { selector: undefined, namespaces: ['found'] });
    t.strictSame(found.map((pod) => pod.name).sort(), [...'abcdefg']);
    await server.call('PATCH', '/api/v1/namespaces/found/pods/other/status', { status: { podIP: '10.0.9.9' } });
    let named: readonly { readonly name: string }[] = [];
    // The server's cache may be a moment behind.
    for (let i = 0; i < 100 && named.length === 0; i++) named = await listPodsAt(admin, '10.0.9.9', []);
    matches(t, named, [{ name: 'other' }]);
  });

  t.test('pods are listed in pages, and followed as they change', async (t) => {
    const names = Array.from({ length: 210 }, (_, index) => `member-${index}`).sort();
    await createPods('paged', names);
    const { watch, names: known, problems } = startWatch(t, 'paged');
    await until('the list', watch.synced);
    t.equal(known(), names.join());
    t.equal((await listPods(admin, ['app.kubernetes.io/part-of=memberlist'], ['paged'])).length, 210);
    t.strictSame(await listPods(admin, ['app=other'], []), []);

    await createPod('paged', 'z');
    await until('the new pod', () => known().endsWith(',z'));
    await server.call('PATCH', '/api/v1/namespaces/paged/pods/z/status', {
      status: { phase: 'Running', podIP: '10.0.0.7', podIPs: [{ ip: '10.0.0.7' }, { ip: 'fd00::7' }] },
    });
    await until('its addresses', () => watch.pods().some(({ addresses }) => addresses.join() === '10.0.0.7,fd00::7'));
    await deletePod('paged', 'z');
    await until('its end', () => !known().endsWith('z'));
    t.strictSame(problems, []);
  });

  t.test('annotations of a namespace are followed', async (t) => {
    await createPods('annotated', []);
    const watch = createNamespaceWatch({
      api: admin,
      clock,
      namespaces: ['annotated'],
      onChange() {},
      onProblem: (why) => t.equal(why, undefined),
    });
    watch.start();
    t.teardown(() => watch.stop());
    await until('the namespace', () => watch.namespaces().length === 1);
    matches(t, watch.namespaces(), [{ name: 'annotated', annotations: {} }]);
    const annotations = { 'ringfence.dev/stage': 'accept' };
    await server.call('PATCH', '/api/v1/namespaces/annotated', { metadata: { annotations } });
    await until('its annotation', () => watch.namespaces()[0]?.annotations['stage'] === 'accept');
  });

  t.test('a token without rights, with them, and one that is none', async (t) => {
    await createPods('guarded', ['a']);
    const account = '/api/v1/namespaces/guarded/serviceaccounts';
    await server.call('POST', account, { metadata: { name: 'gateway' } });
    const { status } = (await server.call('POST', `${account}/gateway/token`, {})) as { status: { token: string } };
    const tokenFile = join(t.testdir({ token: status.token }), 'token');
    const { server: address, caFile } = server.settings;
    const { watch, names, problems } = startWatch(t, 'guarded', { server: address, caFile, tokenFile });
    await until('a refusal', () => problems.length === 1);
    matches(
      t,
      problems[0],
      /\/pods returned HTTP 403: a Role or ClusterRole must allow .*"system:serviceaccount:guarded:gateway"/,
    );

    const roles = '/apis/rbac.authorization.k8s.io/v1/namespaces/guarded';
    const metadata = { name: 'gateway' };
    await server.call('POST', `${roles}/roles`, {
      metadata,
      rules: [{ apiGroups: [''], resources: ['pods'], verbs: ['get', 'list', 'watch'] }],
    });
    await server.call('POST', `${roles}/rolebindings`, {
      metadata,
      roleRef: { apiGroup: 'rbac.authorization.k8s.io', kind: 'Role', name: 'gateway' },
      subjects: [{ kind: 'ServiceAccount', name: 'gateway', namespace: 'guarded' }],
    });
    await until('the rights', () => problems.length === 2);
    t.equal(problems[1], undefined);
    t.equal(names(), 'a');

    watch.stop();
    writeFileSync(tokenFile, 'ended');
    watch.start();
    await until('a refusal', () => problems.length === 3);
    matches(t, problems[2], /returned HTTP 401: the token or certificate was rejected/);
    t.equal(names(), 'a', 'what is known stays');
    writeFileSync(tokenFile, status.token);
    await until('the new token in use', () => problems.length === 4);
    t.equal(problems[3], undefined);
  });

  t.test('a server that starts again has forgotten the changes before', async (t) => {
    await createPods('restarted', ['a', 'b']);
    const { watch, names, problems } = startWatch(t, 'restarted');
    await until('the list', watch.synced);
    await server.kill();
    // The first may be that the connection broke.
    await until('a problem', () => /refuses connections|cannot be reached/.test(problems.at(-1) ?? ''));
    t.equal(names(), 'a,b', 'what is known stays');
    watch.stop();
    await server.start();
    await deletePod('restarted', 'a');
    await createPod('restarted', 'c');
    await server.kill();
    await server.start();
    const path = '/api/v1/namespaces/restarted/pods';
    const watchFromStart = async () =>
      (await admin.watch(path, { resourceVersion: '1' }))[Symbol.asyncIterator]().next();
    matches(t, await watchFromStart().catch((error: unknown) => error), { status: 410 });
    watch.start();
    await until('the pods of now', () => names() === 'b,c');
    await until('no problem', () => problems.at(-1) === undefined);
  });

  t.test('a server that hangs is noticed, and so is its return', async (t) => {
    await createPods('hanging', ['a']);
    const { watch, names, problems } = startWatch(t, 'hanging');
    await until('the list', watch.synced);
    server.pause();
    t.teardown(server.resume);
    await until('a problem', () => problems.length === 1);
    matches(t, problems[0], /within 65 s/);
    t.equal(names(), 'a', 'what is known stays');
    server.resume();
    await createPod('hanging', 'b');
    await until('the new pod', () => names() === 'a,b');
    await until('no problem', () => problems.at(-1) === undefined);
  });

  t.test('a server that was restored from an old backup', async (t) => {
    await createPods('restored', ['a', 'b']);
    const { watch, names } = startWatch(t, 'restored');
    await until('the list', watch.synced);
    await server.kill();
    rmSync(server.etcdFolder, { recursive: true });
    await server.start();
    await createPods('restored', ['c']);
    await until('the pods of now', () => names() === 'c');
    matches(t, watch.pods(), [{ namespace: 'restored' }]);
  });
});
