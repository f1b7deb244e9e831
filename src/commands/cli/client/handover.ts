/** Formats whether a ring still needs its fences, and how its apps can take over with their own cluster label. */

import { type Block, field } from '../../../base/terminal/layout.ts';
import { type Text, toned } from '../../../base/terminal/text.ts';
import { isIntact } from '../../../control/api/read.ts';
import type { LabelHandover } from '../../../control/api/summaries.ts';
import type { RingOverview } from '../../../report/admin/overview/model.ts';
import { isHandedOver } from '../../../report/handover/decision-text.ts';
import { handoverWithoutLeader } from '../../../report/handover/without-leader.ts';

type RingSummary = Pick<RingOverview, 'id' | 'verdict' | 'labelHandover' | 'handoverFacts'>;

const LOSS =
  "Without fences, you lose merge detection, the allowlist, the malformed-message filter, and Ringfence's alerts.";

/** Returns undefined if the gateways have no leader, or if the answer depends on fences that were not queried. */
export function handoverOf(ring: RingSummary): LabelHandover | undefined {
  const { labelHandover, handoverFacts: facts } = ring;
  if (labelHandover !== undefined || facts === undefined || !isIntact(facts)) return labelHandover;
  const handover = handoverWithoutLeader(ring, facts);
  return facts.others.length === 0 || handover.state === 'unsupported' ? handover : undefined;
}

/** `stage` is the ring's lowest stage, and `width` is the width of the name column. */
export function handoverLines(ring: RingSummary, stage: string | null, width: number): Block[] {
  const handover = handoverOf(ring);
  const row = (name: string, text: Text): Block => field(name, text, width);
  if (handover === undefined) {
    const needsFleet = stage === 'enforce' && ring.handoverFacts !== undefined;
    return needsFleet ? [row('handover', 'Add --fleet to see whether the ring still needs its fences.')] : [];
  }
  const { state, summary, reasons, change } = handover;
  const isFinished = isHandedOver(handover);
  // Below `enforce`, the next stage is the advice that matters.
  if (stage !== 'enforce' && !isFinished) return [];
  const { helmFlag } = change ?? {};
  return [
    row('handover', summary),
    ...reasons.map((reason) => row('', reason)),
    ...(change === undefined ? [] : [row('', change.text)]),
    ...(helmFlag === undefined ? [] : [row('', toned('command', helmFlag))]),
    ...(isFinished || state === 'available' ? [row('', toned('dim', tradeOffText(ring)))] : []),
  ];
}

function tradeOffText({ handoverFacts }: RingSummary): string {
  const cost = handoverFacts === undefined ? 'a privileged pod on every node' : 'a proxy beside every member';
  return `${LOSS} Keeping them costs the CPU and memory of ${cost}, and a member without a fence can be cut off.`;
}

/** A few words for a table of rings at their highest stage. */
export function handoverCell(ring: RingSummary): string {
  const { state, done = 0, total } = handoverOf(ring) ?? {};
  if (state === undefined) return '-';
  if (state === 'available') return 'can hand over';
  if (state === 'removable') return 'fences removable';
  if (state === 'idle_pods') return 'check idle pods';
  return done > 0 && done !== total ? `handover: ${done} of ${total}` : 'keep fences';
}
