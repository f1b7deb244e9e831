import t from 'tap';
import { ANNOTATIONS_MAX, readKeptPod } from '../../../../src/inputs/kubernetes/pod.ts';
import {
  PORTS_PER_POD_MAX,
  RINGS_PER_NAMESPACE_MAX,
  RingLimits,
} from '../../../../src/modes/gateway/members/ring-limits.ts';
import { setUp } from '../mock-gateway.ts';
import { lokiPod, podOf } from '../pods.ts';

const podIn = (ring: string, namespace = 'full') =>
  podOf(lokiPod({ namespace, annotations: { 'ringfence.dev/cluster': ring }, spec: { nodeName: 'other' } }));

t.test('a full namespace gets no new ring, until one of its rings ends', async (t) => {
  const { world, after, gateway } = setUp(t);
  const old = Array.from({ length: RINGS_PER_NAMESPACE_MAX }, (_, i) => podIn(`r${i}`));
  const added = [podIn('new'), podIn('r7'), podIn('elsewhere', 'other')];
  const refusals = () => gateway.members().flatMap(({ plan }) => plan.skipped?.why ?? []);
  await after(() => (world.pods = old));
  await after(() => (world.pods = [...added, ...old]));
  t.strictSame(refusals(), ['gets no fence for the new ring new on port 7946: a namespace can have at most 500 rings']);
  await after(() => (world.pods = [...added, ...old.slice(1)]));
  t.strictSame(refusals(), []);
});

t.test('a pod with too many ports stays in the rings that have an object', async (t) => {
  const wanted = Array.from({ length: PORTS_PER_POD_MAX + 1 }, (_, port) => ({
    port,
    cluster: `r${port}`,
    entries: [],
  }));
  t.strictSame(new RingLimits(new Map(), ['r9']).allocate(podIn('any'), wanted).rings, [wanted[9]]);
  t.equal(new RingLimits().allocate(podIn('any'), wanted.slice(1)).rings.length, PORTS_PER_POD_MAX);
});

t.test('little is kept of large annotations', async (t) => {
  const annotations = Object.fromEntries(
    Array.from({ length: 70 }, (_, i) => [`ringfence.dev/a${i}`, 'x'.repeat(3_000)]),
  );
  t.equal(
    Object.values(readKeptPod(lokiPod({ annotations }))?.annotations ?? {}).join('').length,
    ANNOTATIONS_MAX.count * ANNOTATIONS_MAX.bytes,
  );
});
