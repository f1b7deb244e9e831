/**
 * What the hold costs: the part of a core that the engine's thread takes without any gossip, less that of the last build without the hold. The lease is
 * renewed in that thread. The other threads compile and collect garbage in bursts that are many times the hold's cost, so they are left out.
 */
import { buildRelease, copyDist, type Dist } from '../test/lab/dist.ts';
import { startFence } from '../test/lab/fence.ts';
import { startGateway } from '../test/lab/gateway.ts';
import { createLab, type Lab } from '../test/lab/lab.ts';
import { addPod, PODS, RINGS } from './gateway.ts';
import { engineThread, pinToProxyCore, sleep, threadMs } from './processes.ts';
import { fenceConfig, guard, IMAGE_ENV } from './stand.ts';

const BEFORE_THE_HOLD = '1499b81';
/** Until then V8 compiles, which costs more than the hold. */
const SETTLE_MS = 60_000;
const IDLE_MS = 40_000;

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

/** Both builds run at the same time on one core, so that whatever else the machine does affects them alike. */
export async function holdCost(start: Start): Promise<{ readonly before: number; readonly now: number }> {
  const builds = [buildRelease(BEFORE_THE_HOLD), copyDist()].map((dist, i) => ({
    dist,
    lab: createLab({ name: `bench${i}` }),
  }));
  try {
    const pids: number[] = [];
    for (const { lab, dist } of builds) pids.push(await start(lab, dist));
    for (const pid of pids) pinToProxyCore(pid);
    await sleep(SETTLE_MS);
    const [before, now] = (await Promise.all(pids.map(engineShare))) as [number, number];
    return { before, now };
  } finally {
    for (const { lab, dist } of builds) await lab.close().finally(dist.remove);
  }
}

async function engineShare(pid: number): Promise<number> {
  const thread = await engineThread(pid);
  const [fromMs, atMs] = [threadMs(pid, thread), performance.now()];
  await sleep(IDLE_MS);
  return (threadMs(pid, thread) - fromMs) / (performance.now() - atMs);
}
