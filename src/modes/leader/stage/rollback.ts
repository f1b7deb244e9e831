/**
 * Keeps a ring whole in a rollback to 0.4.0, whose fences reject some of the unreadable gossip that ours pass, and
 * whose gateways do not recognise the copies that rollout controllers make. No I/O.
 *
 * No gateway of this release may be running at that time, so the GossipRing must carry the precaution. For such a ring,
 * the stored `manualStep` is a command that lowers the ring to `observe`, and 0.4.0 applies it like any command that it
 * has missed. This release reads the real command from `rollback` instead.
 */
import { highestOrder, orderAfter } from '../../../control/adoption/manual-step.ts';
import type { ReportedFence } from '../messages.ts';
import { type RingStatus, toFleetStepFields } from '../status/status.ts';

/**
 * Returns the value of `status.rollback`. While no fence knows whether it is needed, for example after a restart, the
 * previous answer stays. An older CRD prunes the key, so the command is stored only once the key has been read back.
 */
export function rollbackOf(
  fences: readonly ReportedFence[],
  before: RingStatus | undefined,
  hasCopies = false,
): RingStatus['rollback'] {
  const answers = fences.flatMap(({ wouldLastReleaseReject }) => wouldLastReleaseReject ?? []);
  const isStored = before?.rollback !== undefined;
  const isNeeded = hasCopies || (answers.length > 0 ? answers.includes(true) : isStored);
  return isNeeded ? { isActive: isStored } : undefined;
}

/** Returns the status in the form in which it is stored. `readStatus` reverses this. */
export function withRollbackCommand(status: RingStatus): RingStatus {
  const { rollback, manualStep } = status;
  if (!rollback?.isActive) return status;
  const isLowered = manualStep?.kind === 'down' && manualStep.stage === 'observe';
  const command = { kind: 'down', stage: 'observe', ...orderAfter(highestOrder([manualStep])) } as const;
  return { ...status, ...toFleetStepFields(isLowered ? manualStep : command), rollback: { ...rollback, manualStep } };
}
