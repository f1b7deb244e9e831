import t, { type Test } from 'tap';
import type { WritableApi } from '../../../../src/inputs/kubernetes/api.ts';
import { statusError } from '../../../../src/inputs/kubernetes/api-error.ts';
import { PROBE_INTERVAL_MS, WebhookProbe } from '../../../../src/modes/leader/wait/webhook-probe.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { makePod } from '../../gateway/pods.ts';

const failedCall = (webhook: string) =>
  `Internal error occurred: failed calling webhook "${webhook}": failed to call webhook: context deadline exceeded`;

function setUp(t: Test, replicas: readonly object[]) {
  const clock = createFakeClock();
  const server = { error: undefined as string | undefined, paths: [] as string[] };
  const api: WritableApi = {
    async get(_path, _query, take) {
      for (const pod of replicas) take(pod);
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) }),
    async send(_method, path) {
      server.paths.push(path);
      if (server.error !== undefined) throw statusError(path, 500, { message: server.error }, undefined, true);
    },
  };
  const probe = new WebhookProbe({
    api,
    clock,
    log: { warn() {} },
    installation: { namespace: 'system', release: 'ours' },
  });
  probe.start();
  t.teardown(() => probe.stop());
  const nextFindings = async () => {
    await clock.pass(PROBE_INTERVAL_MS);
    return probe.findings();
  };
  return { server, probe, nextFindings };
}

t.test('a webhook that the API server cannot reach is reported until it can', async (t) => {
  const { server, nextFindings } = setUp(t, [makePod('webhook', {}, [], {})]);
  t.strictSame(await nextFindings(), []);
  t.strictSame(server.paths, ['/api/v1/namespaces/system/events?dryRun=All']);
  server.error = failedCall('probe.ringfence.dev');
  t.strictSame(await nextFindings(), [], 'one failure is normal');
  matches(t, await nextFindings(), [{ code: 'webhook_unreachable', text: /NetworkPolicy.*context deadline exceeded/ }]);
  server.error = undefined;
  t.strictSame(await nextFindings(), []);
});

t.test("another webhook's failure is not reported", async (t) => {
  const { server, nextFindings } = setUp(t, [makePod('webhook', {}, [], {})]);
  server.error = failedCall('policy.example');
  await nextFindings();
  t.strictSame(await nextFindings(), []);
});

t.test('without a webhook, nothing is sent', async (t) => {
  const { server, nextFindings } = setUp(t, []);
  await nextFindings();
  t.strictSame(server.paths, []);
});

function replica(annotations: Record<string, string>, phase = 'Running') {
  const prefixed = Object.entries(annotations).map(([key, value]) => [`ringfence.dev/${key}`, value]);
  const metadata = { uid: 'u', namespace: 'system', name: 'webhook', annotations: Object.fromEntries(prefixed) };
  return { metadata, status: { phase } };
}

t.test('an unreachable webhook that only provides the default wait is no problem by itself', async (t) => {
  for (const injects of ['false', 'true']) {
    const { server, probe, nextFindings } = setUp(t, [
      replica({ 'await-gateway': 'auto', 'injects-sidecars': injects }),
    ]);
    server.error = failedCall('probe.ringfence.dev');
    await nextFindings();
    t.equal((await nextFindings()).length, injects === 'true' ? 1 : 0);
    t.equal(probe.status()?.state, 'unreachable');
  }
});

t.test("the replicas' annotations say whether new pods wait, and which pull secrets they need", async (t) => {
  const statusWith = async (...replicas: object[]) => {
    const { probe, nextFindings } = setUp(t, replicas);
    t.equal(probe.status(), undefined, 'it is unknown at first');
    await nextFindings();
    return probe.status();
  };
  matches(t, await statusWith(), { state: 'off' });
  matches(t, await statusWith(replica({ 'await-gateway': 'false' })), { state: 'off' });
  matches(t, await statusWith(replica({ 'await-gateway': 'true' }, 'Pending')), { state: 'down' });
  t.strictSame(await statusWith(replica({ 'await-gateway': 'auto', 'pull-secrets': 'a,b' })), {
    state: 'on',
    pullSecrets: ['a', 'b'],
  });
});
