/** Guards pods as a gateway does, without an API server: each line of its configuration names a namespace and the settings of its fences. */

import { readFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { SYSTEM_CLOCK } from '../../src/base/process/clock.ts';
import { createEngines } from '../../src/control/fence/engines.ts';
import type { Fence } from '../../src/control/fence/fence.ts';
import { Rings } from '../../src/control/ring/rings.ts';
import { createLog } from '../../src/control/telemetry/log/log.ts';
import { parseConfig } from '../../src/inputs/config/load.ts';
import { type Guard, guardPod } from '../../src/modes/gateway/guard/guard.ts';
import { openPodKernel } from '../../src/modes/gateway/node/pod-kernel.ts';
import { logSink } from '../../src/modes/run/process.ts';
import { InspectionScheduler } from '../../src/proxy/inspection/scheduler.ts';
import { loadSyscalls } from '../../src/proxy/transparent/syscalls.ts';

const pods = JSON.parse(readFileSync(process.argv[2] as string, 'utf8')) as { file: string; fences: object }[];
const log = createLog({ level: 'info', format: 'json', clock: SYSTEM_CLOCK, ownLabel: () => undefined } as never);
const calls = await loadSyscalls();
const env = {
  sink: logSink(log, SYSTEM_CLOCK),
  scheduler: new InspectionScheduler(),
  clock: SYSTEM_CLOCK,
  engines: createEngines(),
  stateFile: undefined,
  adminPort: 9746,
  writeToken: 'secret',
  rings: new Rings<Fence>({ clock: SYSTEM_CLOCK }),
  log,
};
const guards: Guard[] = [];
for (const { file, fences } of pods) {
  const startMs = performance.now();
  const guard = await guardPod(
    openPodKernel(calls, file),
    parseConfig(JSON.stringify({ fences }), 'test', {}).fences,
    env,
  );
  guards.push(guard);
  for (const fence of guard.fences) env.rings.add(fence);
  process.stdout.write(`guarded ${file} in ${Math.round(performance.now() - startMs)} ms\n`);
}
process.stdout.write(`up ${Object.keys(networkInterfaces()).join()}\n`);
