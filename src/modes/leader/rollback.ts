/**
 * Keeps a ring whole in a rollback to 0.4.0, whose fences reject some of the unreadable gossip that ours pass. No I/O.
 *
 * No gateway of this release may be running at that time, so the GossipRing must carry the precaution. For such a ring,
 * the stored `manualStep` is a command that lowers the ring to `observe`, and 0.4.0 applies it like any command that it
 * has missed. This release reads the real command from `rollback` instead.
 */
import { highestOrder, orderAfter } from '../../control/adoption/manual-step.ts';
import type { ReportedFence } from './messages.ts';
import { type RingStatus, toFleetStepFields } from './status.ts';

/** While no fence knows the answer, for example after a restart, the previous one stays. */
export function needsRollbackCommand(fences: readonly ReportedFence[], before: RingStatus | undefined): boolean {
  const answers = fences.flatMap(({ wouldLastReleaseReject }) => wouldLastReleaseReject ?? []);
  return answers.length > 0 ? answers.includes(true) : before?.rollback !== undefined;
}

/** Returns the status in the form in which it is stored. `readStatus` reverses this. */
export function withRollbackCommand(status: RingStatus): RingStatus {
  const { rollback, manualStep } = status;
  if (rollback === undefined) return status;
  const isLowered = manualStep?.kind === 'down' && manualStep.stage === 'observe';
  const command = { kind: 'down', stage: 'observe', ...orderAfter(highestOrder([manualStep])) } as const;
  return { ...status, ...toFleetStepFields(isLowered ? manualStep : command), rollback: { manualStep } };
}
