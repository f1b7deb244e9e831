/**
 * Combines the health that a ring's fences report, for `status --fleet`. Without a leader, nothing else does that, and
 * a symptom such as a rejected join is visible at only one fence.
 */

import { oneLine } from '../../../base/process/exit.ts';
import type { ReportedSignal } from '../../../control/telemetry/gateway-state.ts';
import type { Overview, RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { overallVerdict } from '../../../report/admin/overview/verdict.ts';
import { verdictKindOf, worstFirst } from '../../../report/findings/finding.ts';
import { combineSignals } from '../../../report/findings/signals/signal.ts';
import { sentences } from '../../../report/findings/words.ts';
import {
  handoverWithoutLeader,
  type PeerFacts,
  peerFactsSchema,
  processFactsSchema,
} from '../../../report/handover/without-leader.ts';
import { needsAttention } from '../../../report/page/signal-text.ts';
import {
  AdminRefusal,
  adminAt,
  askEach,
  callAdmin,
  type Fields,
  fieldsOf,
  listOf,
  textOf,
  whyUnanswered,
} from '../client/admin.ts';
import { isAnswer } from '../client/overview.ts';
import { signalsOf } from '../client/signals.ts';
import { nameOf } from '../stage/fleet-members.ts';

const TIMEOUT_MS = 3_000;

/** Another process that may run fences of the ring. */
export interface Peer {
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
  readonly handoverFacts: PeerFacts | undefined;
}

/** `fences` are the chosen fences of the sidecar or host at `admin`, from /api/v1/adoption. */
export async function overviewOfFleet(
  overview: Overview,
  fences: readonly Fields[],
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

export async function ringOfFleet(ring: RingOverview, peers: readonly Peer[]): Promise<FleetHealth<RingOverview>> {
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
  const combined = { ...ring, verdict: worstVerdict(ring.verdict, reports), signals };
  return { combined: { ...combined, labelHandover: handoverOfFleet(combined, reports) }, missing: missing.sort() };
}

function handoverOfFleet(ring: RingOverview, reports: readonly PeerReport[]): RingOverview['labelHandover'] {
  const local = processFactsSchema.safeParse(ring.handoverFacts).data;
  const peers = new Map<string, PeerFacts>();
  for (const { address, handoverFacts } of reports) {
    if (address !== undefined && handoverFacts !== undefined) peers.set(address, handoverFacts);
  }
  return local && handoverWithoutLeader(ring, local, peers);
}

/** `reports` must be sorted, worst first. A fence that merely knows less than this one does not change the verdict. */
function worstVerdict(own: Verdict, reports: readonly PeerReport[]): Verdict {
  const worst = reports.find(
    ({ verdict, signals }) => verdict.kind !== 'no_merge_seen' || signals.some(needsAttention),
  );
  if (worst === undefined || worst.verdict.kind === 'own' || worstFirst(worst.verdict, own) >= 0) return own;
  return { ...worst.verdict, text: sentences(worst.verdict.text, `Reported by the fence of ${worst.name}.`) };
}

/** Returns nothing if the process has no fence in the ring, as after its address was reused. */
async function askPeer({ name, admin, address }: Peer, ring: string): Promise<PeerReport[]> {
  // The token is not sent, because the address comes from gossip.
  const answer = await callAdmin({ admin, path: '/api/v1/overview?brief=true', timeoutMs: TIMEOUT_MS });
  return listOf(fieldsOf(answer)['rings'])
    .map(fieldsOf)
    .filter(({ id, verdict }) => id === ring && isAnswer(verdict))
    .map((found) => {
      const verdict = found['verdict'] as Verdict;
      return {
        name,
        address,
        verdict: { ...verdict, kind: verdictKindOf(verdict.kind) },
        signals: signalsOf(found),
        handoverFacts: peerFactsSchema.safeParse(found['handoverFacts']).data,
      };
    });
}

/** Returns the members whose fences run in other processes, assuming that those use the same port as `admin`. */
function peersOf(fences: readonly Fields[], admin: string): Peer[] {
  const local = new Set(fences.map(({ member }) => nameOf(member)));
  const peers = new Map<string, Peer>();
  for (const member of fences.flatMap(({ members }) => listOf(members).map(fieldsOf))) {
    const { address, state, inDns, belongs } = member;
    const name = textOf(member['name']);
    if (typeof address !== 'string' || belongs === 'foreign' || (name !== undefined && local.has(name))) continue;
    const { outcome } = fieldsOf(member['fence']);
    const isAlive = state === 'alive' || state === 'suspect';
    const mayHaveFence = outcome === 'fence' ? state !== 'left' : outcome !== 'none' && (isAlive || inDns === true);
    if (!mayHaveFence || peers.get(address)?.mustRespond) continue;
    const mustRespond = isAlive && outcome === 'fence';
    peers.set(address, { name: name ?? address, address, admin: adminAt(address, admin), mustRespond });
  }
  return [...peers.values()];
}
