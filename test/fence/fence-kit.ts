/** A fence with all of its parts, whose sockets are not opened. */
import type { Test } from 'tap';
import type { FenceConfig } from '../../src/config/resolve.ts';
import { createEngines } from '../../src/fence/engines.ts';
import { Fence } from '../../src/fence/fence.ts';
import type { FenceEnv } from '../../src/fence/parts.ts';
import { SYSTEM_CLOCK } from '../../src/process/clock.ts';
import { InspectionScheduler } from '../../src/proxy/inspection/scheduler.ts';
import { OWN_NETWORK } from '../../src/proxy/network.ts';
import { Rings } from '../../src/ring/rings.ts';

export const ENV: FenceEnv = {
  sink: { rejection() {}, fault() {}, say() {}, findings() {}, absence() {} },
  scheduler: new InspectionScheduler(),
  clock: SYSTEM_CLOCK,
  engines: createEngines(),
  stateFile: undefined,
  adminPort: 0,
  network: OWN_NETWORK,
};

export async function createFence(t: Test, config: FenceConfig, env: Partial<FenceEnv> = {}): Promise<Fence> {
  const fence = await Fence.create(config, new Rings().of(config), { ...ENV, ...env });
  t.teardown(() => fence.stop());
  return fence;
}
