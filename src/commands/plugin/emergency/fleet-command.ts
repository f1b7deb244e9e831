/** Runs `ringfence stage observe --fleet --force` in one gateway, and reads which members it missed. */

import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import { fleetChangeSchema } from '../../../control/api/fleet-change.ts';
import { isIntact, readResponse } from '../../../control/api/read.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { withDeadline } from '../../check/deadline.ts';
import type { Target } from '../../check/target.ts';
import { execArgs } from '../exec.ts';
import { collectKubectl, errorOf } from '../kubectl.ts';
import type { FleetReport } from './outcome.ts';

/** The timeout, including kubectl. The command itself needs at most five seconds. */
const FLEET_MAX_MS = 15_000;

/** `why` means that the command did not get as far as contacting the members. */
export type FleetResult = FleetReport | { readonly why: string };

/** Never rejects. */
export async function runFleetCommand(target: Target, pod: Pod, ring: string): Promise<FleetResult> {
  const args = ['--fleet', `--ring=${ring}`, 'observe', '--force', '--json'];
  const command = execArgs(pod, [], ['env', 'FORCE_COLOR=0', 'ringfence', 'stage', ...args]);
  try {
    const run = (deadline: AbortSignal) => collectKubectl(target, command, deadline);
    const { code, stdout, stderr } = await withDeadline(SYSTEM_CLOCK, FLEET_MAX_MS, run);
    if (code !== 0 && !stderr.hasRemoteExitCode()) return { why: errorOf(stderr).message };
    return readChange(stdout) ?? { why: stderr.text() || 'its result is invalid' };
  } catch (error) {
    return { why: (error as Error).message };
  }
}

function readChange(json: string): FleetReport | undefined {
  const change = json.startsWith('{') ? readResponse(fleetChangeSchema, JSON.parse(json)) : undefined;
  if (change === undefined || !isIntact(change)) return undefined;
  // The plugin checks every gateway and its fences itself, so it keeps only the other failures.
  const missed = change.confirmations
    .filter(({ isOk, subject }) => !isOk && subject !== 'gateway' && subject !== 'fence')
    .map(({ name, address, text }) => ({ name, address, text }));
  const lines = [
    ...change.confirmations.flatMap(({ isOk, subject, text }) => (isOk && subject !== 'gateway' ? oneLine(text) : [])),
    ...change.warnings.map((text) => `  warning: ${oneLine(text)}`),
  ];
  return { stdout: lines.map((line) => `${line}\n`).join(''), missed, isComplete: change.isConfirmed };
}
