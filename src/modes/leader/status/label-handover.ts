/** Collects the facts of all nodes for a GossipRing's `status.labelHandover`. Pure. */

import type { LabelHandover } from '../../../control/api/summaries.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { decideHandover, type HandoverFacts } from '../../../report/handover/decide.ts';
import { qualifiedName } from '../../gateway/members/survey.ts';
import { type ListedRing, labelFactsOf } from '../gossip-rings.ts';
import type { ReportedFence } from '../messages.ts';
import type { NodeFacts } from './ring-facts.ts';
import type { RingStatus } from './status.ts';

export function labelHandoverOf(
  listed: ListedRing,
  nodes: readonly NodeFacts[],
  status: Pick<RingStatus, 'installation' | 'findings'>,
  othersWith: HandoverFacts['othersWith'],
): LabelHandover {
  // A node's earlier report proves nothing, because its apps may have restarted with another label since.
  const reports = nodes.flatMap(({ isFresh, report }) => (isFresh ? (report ?? []) : []));
  const fences = reports.flatMap((report) => report.fences);
  const reporting = fences.filter(({ handoverFacts }) => handoverFacts !== undefined);
  const reportedPods = new Set(reporting.map(({ podUid }) => podUid));
  const unreported = new Set([
    ...listed.pods.flatMap(({ pod }) => (reportedPods.has(pod.uid) ? [] : escapeText(qualifiedName(pod)))),
    ...fences.flatMap(({ name, handoverFacts }) => (handoverFacts === undefined ? escapeText(name) : [])),
    ...reports.flatMap(({ outsiders }) => outsiders.map((address) => escapeText(address))),
  ]);
  return decideHandover({
    ring: escapeText(listed.ring),
    verdict: status.findings?.kind ?? 'unsure',
    members: reporting.flatMap(({ handoverFacts }) => handoverFacts ?? []),
    unreported: [...unreported],
    adoptsLabel: whenLabelIsAdopted(listed, fences),
    // The UID of the gateways' Lease.
    seed: status.installation,
    podLabels: listed.pods.map(({ pod }) => pod.labels),
    othersWith,
  });
}

/** ring-label.ts makes the decision that this predicts. */
function whenLabelIsAdopted(listed: ListedRing, fences: readonly ReportedFence[]): HandoverFacts['adoptsLabel'] {
  if (labelFactsOf(listed).hasExplicitName) return 'never';
  return fences.some(({ hasKeys }) => hasKeys) ? 'at_observe' : 'at_any_stage';
}
