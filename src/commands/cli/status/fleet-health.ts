/**
 * Combines the health that a ring's fences report, for `status --fleet`. Without a leader, nothing else does that, and
 * a symptom such as a rejected join is visible at only one fence.
 */

import { oneLine } from '../../../base/process/exit.ts';
import type { AdoptionFence } from '../../../control/api/adoption.ts';
import { type BriefHandoverFacts, briefOverviewSchema } from '../../../control/api/overview.ts';
import { isComplete, isIntact, readResponse } from '../../../control/api/read.ts';
import type { ReportedSignal } from '../../../control/api/summaries.ts';
import type { Overview, RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { headlineOf, overallVerdict } from '../../../report/admin/overview/verdict.ts';
import { verdictKindOf, worstFirst } from '../../../report/findings/finding.ts';
import { withFindings } from '../../../report/findings/signals/explain.ts';
import { combineSignals } from '../../../report/findings/signals/signal.ts';
import { sentences } from '../../../report/findings/words.ts';
import { labelSplitFinding } from '../../../report/handover/label-split.ts';
import { handoverWithoutLeader } from '../../../report/handover/without-leader.ts';
import { needsAttention } from '../../../report/page/signal-text.ts';
import { AdminRefusal, adminAt, askEach, callAdmin, whyUnanswered } from '../client/admin.ts';
import { memberNameOf } from '../client/adoption.ts';
import { signalsOf } from '../client/signals.ts';

const TIMEOUT_MS = 3_000;

/** Another process that may run fences of the ring. */
export interface FleetPeer {
  readonly name: string;
  readonly admin: string;
  /** The member's address. Unset for a gateway. */
  readonly address?: string;
  /** Whether it is known to run a fence, so that the ring's health is unknown without its response. */
  readonly mustRespond: boolean;
}

export interface FleetHealth<Combined> {
  readonly combined: Combined;
  /** One line for each fence that did not respond. */
  readonly missing: readonly string[];
}

interface PeerReport {
  readonly name: string;
  readonly verdict: Verdict;
  readonly signals: readonly ReportedSignal[];
  readonly address: string | undefined;
  readonly handoverFacts: BriefHandoverFacts | undefined;
}

/** `fences` are the chosen fences of the sidecar or host at `admin`, from /api/v1/adoption. */
export async function overviewOfFleet(
  overview: Overview,
  fences: readonly AdoptionFence[],
  admin: string,
): Promise<FleetHealth<Overview>> {
  const all = await Promise.all(
    overview.rings.map((ring) => {
      const local = fences.filter(({ cluster }) => cluster === ring.id);
      return ringOfFleet(ring, peersOf(local, admin));
    }),
  );
  const rings = all.map(({ combined }) => combined);
  const staged = rings.map((ring) => ({ ...ring, stage: ring.ladder.stage }));
  const hasWorseVerdict = rings.some(({ verdict }, i) => verdict !== overview.rings[i]?.verdict);
  const verdict = hasWorseVerdict ? overallVerdict(staged, null) : overview.verdict;
  return { combined: { ...overview, rings, verdict }, missing: all.flatMap(({ missing }) => missing) };
}

export async function ringOfFleet(ring: RingOverview, peers: readonly FleetPeer[]): Promise<FleetHealth<RingOverview>> {
  const reports: PeerReport[] = [];
  const missing: string[] = [];
  await askEach(peers, async (peer) => {
    try {
      reports.push(...(await askPeer(peer, ring.id)));
    } catch (error) {
      // A gateway serves no overview on the addresses of its pods.
      const isUnsupported = error instanceof AdminRefusal && error.status === 404;
      if (peer.mustRespond && !isUnsupported)
        missing.push(oneLine(`NO RESPONSE from ${peer.name} (${peer.admin}): ${whyUnanswered(error)}`));
    }
  });
  reports.sort((a, b) => worstFirst(a.verdict, b.verdict) || a.name.localeCompare(b.name));
  const signals = combineSignals([signalsOf(ring), ...reports.map(({ signals }) => signals)]);
  const combined = withLabelSplit({ ...ring, verdict: worstVerdict(ring.verdict, reports), signals }, reports);
  return { combined: { ...combined, labelHandover: handoverOfFleet(combined, reports) }, missing: missing.sort() };
}

/** No single fence knows the labels of all apps. */
function withLabelSplit(ring: RingOverview, reports: readonly PeerReport[]): RingOverview {
  const members = [ring, ...reports].flatMap(({ handoverFacts }) =>
    handoverFacts !== undefined && isIntact(handoverFacts) ? handoverFacts.members : [],
  );
  const split = labelSplitFinding(ring.id, members);
  if (split === undefined) return ring;
  const verdict = headlineOf([split]);
  const signals = signalsOf(ring).map((signal) => withFindings(signal, [split]));
  return { ...ring, signals, verdict: worstFirst(verdict, ring.verdict) < 0 ? verdict : ring.verdict };
}

function handoverOfFleet(ring: RingOverview, reports: readonly PeerReport[]): RingOverview['labelHandover'] {
  const local = ring.handoverFacts;
  if (local === undefined || !isIntact(local)) return undefined;
  const peers = new Map<string, BriefHandoverFacts>();
  for (const { address, handoverFacts } of reports) {
    if (address !== undefined && handoverFacts !== undefined && isIntact(handoverFacts))
      peers.set(address, handoverFacts);
  }
  return handoverWithoutLeader(ring, local, peers);
}

/** `reports` must be sorted, worst first. A fence that merely knows less than this one does not change the verdict. */
function worstVerdict(own: Verdict, reports: readonly PeerReport[]): Verdict {
  const worst = reports.find(
    ({ verdict, signals }) => verdict.kind !== 'no_merge_seen' || signals.some(needsAttention),
  );
  if (worst === undefined || worst.verdict.kind === 'own' || worstFirst(worst.verdict, own) >= 0) return own;
  return { ...worst.verdict, text: sentences(worst.verdict.text, `Reported by the fence of ${worst.name}.`) };
}

/**
 * Returns nothing if the process has no fence in the ring, as after its address was reused. Rejects if the response
 * does not show whether it has one.
 */
async function askPeer({ name, admin, address }: FleetPeer, ring: string): Promise<PeerReport[]> {
  // The token is not sent, because the address comes from gossip.
  const answer = await callAdmin({ admin, path: '/api/v1/overview?brief=true', timeoutMs: TIMEOUT_MS });
  const { rings } = readResponse(briefOverviewSchema, answer) ?? {};
  const own = rings?.filter(({ id }) => id === ring) ?? [];
  const isValid =
    own.length > 0 ? own.every(({ verdict }) => isIntact(verdict)) : rings !== undefined && isComplete(rings);
  if (!isValid) throw new Error('its response is invalid');
  return own.map(({ verdict, signals = [], handoverFacts }) => ({
    name,
    address,
    verdict: { ...verdict, kind: verdictKindOf(verdict.kind) },
    signals,
    handoverFacts,
  }));
}

/** Returns the members whose fences run in other processes, assuming that those use the same port as `admin`. */
function peersOf(fences: readonly AdoptionFence[], admin: string): FleetPeer[] {
  const local = new Set(fences.map(memberNameOf));
  const peers = new Map<string, FleetPeer>();
  // If the apps refuse a new member, only that member's own fence may know about it.
  for (const address of fences.flatMap(({ unjoinedPeers = [] }) => unjoinedPeers))
    peers.set(address, { name: address, address, admin: adminAt(address, admin), mustRespond: false });
  for (const { name, address, state, inDns, belongs, fence } of fences.flatMap(({ members }) => members)) {
    if (belongs === 'foreign' || (name !== null && local.has(oneLine(name)))) continue;
    const outcome = fence?.outcome;
    const isAlive = state === 'alive' || state === 'suspect';
    const isListedOrUnnamed = inDns || name === null;
    const mayHaveFence = outcome === 'fence' ? state !== 'left' : outcome !== 'none' && (isAlive || isListedOrUnnamed);
    if (!mayHaveFence || peers.get(address)?.mustRespond) continue;
    const mustRespond = isAlive && outcome === 'fence';
    peers.set(address, { name: name ?? address, address, admin: adminAt(address, admin), mustRespond });
  }
  return [...peers.values()];
}
