/** A fence with all of its parts, whose sockets are not opened. */
import type { Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { createEngines } from '../../../src/control/fence/engines.ts';
import { Fence } from '../../../src/control/fence/fence.ts';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { InspectionScheduler } from '../../../src/proxy/inspection/scheduler.ts';
import { OWN_NETWORK } from '../../../src/proxy/network.ts';

export const ENV: FenceEnv = {
  sink: { rejection() {}, fault() {}, log() {}, findings() {}, absence() {} },
  scheduler: new InspectionScheduler(),
  clock: SYSTEM_CLOCK,
  engines: createEngines(),
  stateFile: undefined,
  adminPort: 0,
  network: OWN_NETWORK,
};

export async function createFence(t: Test, config: FenceConfig, env: Partial<FenceEnv> = {}): Promise<Fence> {
  const fence = await Fence.create(config, new Rings({ clock: SYSTEM_CLOCK }).of(config), { ...ENV, ...env });
  t.teardown(() => fence.stop());
  return fence;
}
