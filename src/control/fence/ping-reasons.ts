/** Why a member is pinged out of its turn. No I/O. */
import type { Evidence } from '../adoption/readiness/evidence.ts';
import type { Situation } from '../adoption/readiness/situation.ts';

/** The facts whose change may change the member's answer to a ping. */
export function reasonsToPing({ address, changedMs, fence }: Evidence, { stage, marks, evidence }: Situation): string {
  // The hold needs the member's DSCP marks, and its answer has one, unless the network wipes those of most members.
  const lacksMarks = marks?.unmarked.has(address) === true && marks.unmarked.size < evidence.length / 2;
  return [stage, changedMs, fence?.outcome === 'fence' && fence.stage, lacksMarks].join();
}

/** The part of memory.window after which a proof by the label is renewed. */
const PROOF_RENEWED_AFTER = 0.5;

/** Whether the member has not shown the label for long, and that matters, as it does where the label is its only proof or will soon have to admit it. */
export function isProofExpiring(
  { ownMs, probe, fence, leaving }: Evidence,
  { nowMs, windowMs, stage, labelModes }: Situation,
): boolean {
  // The step to enforce, and the reports on a ring whose apps set the label, demand it of every member.
  const isDemanded = stage === 'label' || labelModes.sends === 'own' || labelModes.wire === 'own';
  const matters = isDemanded || (ownMs > 0 && (leaving || fence?.outcome !== 'fence'));
  // Only the answer to a datagram has a label.
  return matters && nowMs - Math.max(ownMs, probe?.packet?.askedMs ?? nowMs) > PROOF_RENEWED_AFTER * windowMs;
}
