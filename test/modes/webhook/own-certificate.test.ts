/** A replica's certificate over months, beside a mock API server. test/kubernetes/rig tests it on a real one. */
import { X509Certificate } from 'node:crypto';
import t, { type Test } from 'tap';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { desiredBundle, subjectOf } from '../../../src/modes/webhook/ca-bundle.ts';
import {
  BUNDLE_CHECK_INTERVAL_MS,
  LIFETIME_MS,
  OwnCertificate,
  RENEW_BEFORE_MS,
} from '../../../src/modes/webhook/own-certificate.ts';
import { createSelfSigned } from '../../../src/modes/webhook/self-signed.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { recordingLog } from '../../control/fence/mock-pod.ts';
import { matches } from '../../matches.ts';
import { until } from '../../proxy/sockets.ts';

async function start(t: Test, pod = 'a') {
  const clock = createFakeClock();
  const cluster = { webhooks: [{ clientConfig: { caBundle: '' } }], failure: undefined as Error | undefined };
  const registration = () => ({ metadata: { uid: 'r', resourceVersion: '1' }, webhooks: cluster.webhooks });
  const api: WritableApi = {
    async get(path, _query, take) {
      take(path.endsWith('/pods') ? { metadata: { uid: 'p', name: 'a', namespace: 'ns' } } : registration());
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) }),
    async send(_method, _path, body) {
      if (cluster.failure) throw cluster.failure;
      cluster.webhooks = (body as typeof cluster).webhooks;
      return registration();
    },
  };
  const identity = { registration: 'hook', namespace: 'ns', pod };
  const own = await OwnCertificate.create({ identity, api, clock, log: recordingLog([]) });
  t.teardown(() => own.stop());
  const bundle = (): string => atob(cluster.webhooks[0]?.clientConfig.caBundle ?? '');
  const served = (): string => own.value().certificate.toString();
  return { own, clock, cluster, bundle, served };
}

t.test('a replica is ready once the bundle has its certificate', async (t) => {
  const { own, clock, cluster, bundle, served } = await start(t);
  cluster.failure = new ApiError('forbidden', { status: 403 });
  own.start();
  await clock.pass(1_000);
  t.equal(own.whyNotReady(), 'cannot add the certificate to the caBundle: forbidden');
  cluster.failure = undefined;
  await clock.pass(5_000);
  t.equal(own.whyNotReady(), undefined);
  t.equal(bundle(), served());
  t.equal(own.value().certificate.checkHost('hook.ns.svc'), 'hook.ns.svc');
  t.equal(own.value().certificate.ca, false);
});

t.test('a process without a pod adds nothing', async (t) => {
  const { own, clock, bundle } = await start(t, 'deleted');
  own.start();
  await clock.pass(1_000);
  matches(t, own.whyNotReady(), /there is no pod ns\/deleted/);
  t.equal(bundle(), '');
});

t.test('a renewed certificate is served only after the bundle has had it for a while', async (t) => {
  const { own, clock, cluster, bundle, served } = await start(t);
  own.start();
  await clock.pass(1_000);
  const first = served();
  cluster.failure = new ApiError('down');
  clock.stepWall(LIFETIME_MS - RENEW_BEFORE_MS);
  await clock.pass(BUNDLE_CHECK_INTERVAL_MS);
  await until('the key has been generated, and a retry is planned', () => clock.planned() > 0);
  await clock.pass(10 * BUNDLE_CHECK_INTERVAL_MS);
  t.strictSame([served(), own.whyNotReady()], [first, undefined], 'nothing changes while the bundle cannot be written');
  cluster.failure = undefined;
  await clock.pass(BUNDLE_CHECK_INTERVAL_MS - 1_000);
  const both = bundle();
  t.equal(served(), first);
  await clock.pass(BUNDLE_CHECK_INTERVAL_MS);
  t.not(served(), first);
  t.equal(both, first + served());
  t.equal(bundle(), served());
});

t.test('which certificates stay in the bundle', async (t) => {
  const issue = async (subject: string): Promise<X509Certificate> => {
    const { cert } = await createSelfSigned({ subject, dnsName: 'hook', notBefore: new Date(), notAfter: new Date() });
    return new X509Certificate(cert);
  };
  const own = await issue(subjectOf('a'));
  const [restarted, other, deleted, evicted] = await Promise.all(['a', 'b', 'c', 'd'].map(subjectOf).map(issue));
  const issuer = await issue('CN=issuer');
  const invalid = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n';
  const bundles = [btoa([issuer, invalid, restarted, other].join('')), '', btoa([other, deleted, evicted].join(''))];
  const running = (name: string) => ({ name, running: true, finished: false });
  const replicas = [running('a'), running('b'), { name: 'd', running: false, finished: true }];
  const kept = (...more: typeof replicas): string =>
    atob(desiredBundle({ bundles, replicas: [...replicas, ...more], ownPod: 'a', ownCertificates: [own] }));
  t.equal(kept(), `${other}${own}`);
  t.equal(kept(running('old')), `${issuer}${other}${own}`, 'a running replica without a certificate needs the issuer');
  t.equal(kept({ name: 'pending', running: false, finished: false }), `${other}${own}`);
});
