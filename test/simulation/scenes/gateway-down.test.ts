/** Pods are replaced while another node's gateway is down. Each script fails if the ring declares a member dead. */
import t from 'tap';
import type { GatewayPod } from '../model/gateway.ts';
import { Script } from '../script.ts';

/** These members run on node 2. */
const OTHERS = [1, 3];

function playWithGateway(scene: (script: Script, gateway: GatewayPod) => Promise<void>): Promise<void> {
  const script = new Script('agents');
  return script.play(async () => {
    await script.startAtEnforce();
    await scene(script, script.world.gateways[0] as GatewayPod);
  });
}

t.test('its members stay in the ring, although all others are replaced', async (t) => {
  const played = playWithGateway(async ({ world, ring }, gateway) => {
    gateway.kill();
    for (const index of OTHERS) {
      await world.sleep(10_000);
      await ring.replace([index]);
    }
    // Longer than the kernel remembers a single proof.
    await world.sleep(1_000_000);
  });
  await t.resolves(played);
});

t.test('a new member stays in the ring, although the fences of all its peers are down', async (t) => {
  const played = playWithGateway(async ({ world, ring }, gateway) => {
    await ring.scale(2);
    await world.sleep(30_000);
    gateway.kill();
    await world.sleep(20_000);
    await ring.replace([1]);
    await world.sleep(600_000);
  });
  await t.resolves(played);
});

t.test('no member is lost in a rollout beside a gateway that keeps crashing for five minutes', async (t) => {
  const played = playWithGateway(async ({ world, ring }, gateway) => {
    const endMs = world.nowMs + 300_000;
    const crashLoop = async () => {
      for (let crashes = 0; world.nowMs < endMs; crashes++) {
        gateway.kill();
        await world.sleep(20_000);
        await gateway.startContainer();
        await world.sleep([100, 1_000, 5_000][crashes % 3] as number);
      }
      gateway.kill();
    };
    const rollOut = async () => {
      while (world.nowMs < endMs) {
        for (const index of OTHERS) {
          await world.sleep(17_000);
          await ring.replace([index]);
        }
      }
    };
    await Promise.all([crashLoop(), rollOut()]);
  });
  await t.resolves(played);
});
