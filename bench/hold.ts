/** What the hold costs: the part of a core that a fence without any gossip takes, less that of the last build without the hold. */
import { buildRelease, copyDist, type Dist } from '../test/lab/dist.ts';
import { startFence } from '../test/lab/fence.ts';
import { startGateway } from '../test/lab/gateway.ts';
import type { Lab } from '../test/lab/lab.ts';
import { addPod, PODS, RINGS } from './gateway.ts';
import { costOver, pinToProxyCore, sleep } from './processes.ts';
import { fenceConfig, guard, IMAGE_ENV } from './stand.ts';

const BEFORE_THE_HOLD = '1499b81';
/** Until then V8 compiles, which costs more than the hold. */
const SETTLE_MS = 60_000;
const IDLE_MS = 30_000;

/** Starts a process, and resolves to its id. */
type Start = (lab: Lab, dist: Dist) => Promise<number>;

export const idleSidecar: Start = async (lab, dist) => {
  const fence = await startFence(lab.addHost('idle'), dist, fenceConfig(), { env: IMAGE_ENV });
  return fence.process().pid;
};

export const idleGateway: Start = async (lab, dist) => {
  const pods = Array.from({ length: PODS }, (_, i) => addPod(lab, i, i % RINGS));
  const gateway = await startGateway(lab.addHost('node', { ipv4: '10.77.0.251' }), dist, { stage: 'accept' });
  await guard(gateway, pods);
  return gateway.process().pid;
};

export async function holdCost(
  start: Start,
  inLab: (work: (lab: Lab) => Promise<number>) => Promise<number>,
): Promise<number> {
  const costOf = (dist: Dist) =>
    inLab(async (lab) => {
      const pid = await start(lab, dist);
      pinToProxyCore(pid);
      await sleep(SETTLE_MS);
      return (await costOver(pid, IDLE_MS)).cpu;
    }).finally(dist.remove);
  return (await costOf(copyDist())) - (await costOf(buildRelease(BEFORE_THE_HOLD)));
}
