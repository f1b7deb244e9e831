/** A member's pod loses its Kubernetes labels. Each script fails if the ring declares a member dead. */
import t from 'tap';
import { DESELECTED_AFTER_MS } from '../../../src/modes/gateway/watch/departed-pods.ts';
import type { AppPod } from '../model/pod.ts';
import { Script } from '../script.ts';

/** Longer than `admit.grace`, and than the time after which the cluster label alone no longer allows an address. */
const LONG_MS = 180_000;
const POLL_MS = 100;

/** Plays `scene` with a pod on node 2. Resolves with how long the pod had no rules in the scene. */
function playWithPod(scene: (script: Script, pod: AppPod) => Promise<unknown>): Promise<number> {
  const script = new Script('agents');
  const { world, ring } = script;
  return script.play(async () => {
    await script.startAtEnforce();
    await world.sleep(LONG_MS);
    const pod = ring.podsAt(1)[0] as AppPod;
    let isOver = false;
    const played = scene(script, pod).finally(() => {
      isOver = true;
    });
    let unfencedMs = 0;
    while (!isOver) {
      await world.sleep(POLL_MS);
      if (!pod.sandbox?.hasRules) unfencedMs += POLL_MS;
    }
    await played;
    return unfencedMs;
  });
}

t.test('all nodes keep a relabelled member through a long outage of the API server', async (t) => {
  const unfencedMs = await playWithPod(async ({ world }, pod) => {
    const restored = pod.removeLabels(1_000);
    await world.sleep(500);
    world.apiRoute.cut();
    await restored;
    await world.sleep(LONG_MS);
    world.apiRoute.isUp = true;
    await world.sleep(60_000);
  });
  t.equal(unfencedMs, 0);
});

t.test('a pod keeps its rules if its gateway is replaced while its labels are missing', async (t) => {
  const unfencedMs = await playWithPod(async ({ world }, pod) => {
    const gateway = world.gateway('2');
    const restored = pod.removeLabels(2_000);
    await world.sleep(500);
    await gateway.deletePod();
    gateway.createPod();
    await gateway.startContainer();
    await restored;
    await world.sleep(10_000);
  });
  t.equal(unfencedMs, 0);
});

t.test('a pod whose labels stay away loses its rules within seconds', async (t) => {
  const unfencedMs = await playWithPod((_script, pod) => pod.removeLabels(DESELECTED_AFTER_MS + 1_000));
  t.ok(unfencedMs >= 500, `${unfencedMs} ms`);
});
