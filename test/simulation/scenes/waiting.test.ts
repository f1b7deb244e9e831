/** How long a new member waits on a node whose gateway does not start. */
import t from 'tap';
import { matches } from '../../matches.ts';
import type { GatewayPod } from '../model/gateway.ts';
import type { AppPod } from '../model/pod.ts';
import { Script } from '../script.ts';

interface Waiting {
  readonly script: Script;
  readonly gateway: GatewayPod;
  readonly pod: AppPod;
}

/** Resolves with the seconds between the end of `act` and the start of the pod's app. */
function secondsToStart(act: (waiting: Waiting) => Promise<void>): Promise<number> {
  const script = new Script('agents');
  const { world, ring } = script;
  world.hasWebhook = true;
  return script.play(async () => {
    await script.install('auto');
    await ring.scale(2);
    await script.waitForStages('enforce');
    const gateway = world.addNode();
    gateway.createPod();
    const [pod] = ring.createUncountedPods(2, gateway.node) as [AppPod];
    await pod.start();
    await act({ script, gateway, pod });
    const sinceMs = world.nowMs;
    while (pod.member === undefined && world.nowMs - sinceMs < 900_000) await world.sleep(500);
    const seconds = (world.nowMs - sinceMs) / 1_000;
    await pod.delete();
    return seconds;
  });
}

t.test('a pod waits for a gateway that is half an hour late, and is reported meanwhile', async (t) => {
  let seen: object = {};
  const seconds = await secondsToStart(async ({ script: { world, ring }, gateway, pod }) => {
    await world.sleep(900_000);
    // As `kubectl replace --force` does, seen through a DNS cache.
    world.hasWebhook = false;
    await world.sleep(30_000);
    world.hasWebhook = true;
    await world.sleep(900_000);
    seen = { isWaiting: pod.isWaiting, ...ring.status() };
    await gateway.startContainer();
  });
  matches(t, seen, {
    isWaiting: true,
    stage: 'enforce',
    waitingPods: [{ pod: 'agents/agents-2', gateway: 'NotReady' }],
  });
  t.ok(seconds < 5, `${seconds} s`);
});

t.test('the app starts within a minute once Ringfence is gone', async (t) => {
  const seconds = await secondsToStart(async ({ script }) => {
    script.world.hasWebhook = false;
  });
  t.ok(seconds > 30 && seconds < 60, `${seconds} s`);
});

t.test('the app starts after ten minutes without DNS', async (t) => {
  const seconds = await secondsToStart(async ({ script }) => {
    script.world.hasDns = false;
  });
  t.ok(Math.abs(seconds - 600) < 10, `${seconds} s`);
});
