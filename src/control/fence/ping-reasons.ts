/** The reasons to ping a member before its regular turn. No I/O. */
import type { Evidence } from '../adoption/readiness/evidence.ts';
import type { Situation } from '../adoption/readiness/situation.ts';

/**
 * Returns a fingerprint of the facts that affect the member's response to a ping. The member is pinged again when the
 * fingerprint changes.
 */
export function reasonsToPing({ address, changedMs, fence }: Evidence, { stage, marks, evidence }: Situation): string {
  // A member from which no DSCP marks have arrived is pinged, so that it sends a marked response. The kernel fallback
  // needs those marks to recognise the member. But if half of the members or more lack marks, the network is clearing
  // them, and a ping would not help.
  const lacksMarks = marks?.unmarked.has(address) === true && marks.unmarked.size < evidence.length / 2;
  return [stage, changedMs, fence?.outcome === 'fence' && fence.stage, lacksMarks].join();
}

/**
 * A labelled frame proves for the duration of `memory.window` that a member sends the cluster label. After this
 * fraction of that time, the fence pings the member to get a new labelled frame.
 */
const PROOF_RENEWED_AFTER = 0.5;

/**
 * Whether the fence should ping the member because the member's last labelled frame is getting old. The age of that
 * frame matters in two cases:
 * - The cluster label is the only proof that the member is ours.
 * - The cluster label will soon be the only reason to allow the member.
 */
export function isProofExpiring(
  { ownMs, probe, fence, leaving }: Evidence,
  { nowMs, windowMs, stage, labelModes }: Situation,
): boolean {
  // Advancing to `enforce` requires a recent labelled frame from every member. If the apps set the cluster label
  // themselves, the fence also needs such frames in order to report on the ring.
  const isDemanded = stage === 'label' || labelModes.sends === 'own' || labelModes.wire === 'own';
  const matters = isDemanded || (ownMs > 0 && (leaving || fence?.outcome !== 'fence'));
  // A ping can provide a labelled frame only over UDP, because TCP responses carry no cluster label. So return false
  // for a member that has never been pinged over UDP.
  return matters && nowMs - Math.max(ownMs, probe?.packet?.askedMs ?? nowMs) > PROOF_RENEWED_AFTER * windowMs;
}
