/**
 * Probes an address to find out whether the member there is cut off (identity/cut-off/cut-off.ts). The address may
 * belong to a foreign member, so the fence sends as few probes as possible, and never reveals a member's name.
 *
 * Our fence first queries the fence at the address. If there is none, it sends two pings. The first looks like the
 * app's gossip after it has passed our fence. The second looks like the app's gossip without a fence. A member that
 * responds only to the second ping is cut off. Our fence then reads that member's table with an empty push/pull, to
 * learn which ring the member belongs to.
 */

import { addressText } from '../../core/gossip/gossip.ts';
import { lacksListing } from '../../core/policy/admission.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { NODE_STATE, type PushPullNode } from '../../core/protocol/messages.ts';
import { isForeignMember } from '../adoption/readiness/ownership.ts';
import { wouldCutOff } from '../adoption/readiness/readiness.ts';
import { CUT_OFF_MS } from '../identity/cut-off/cut-off.ts';
import {
  type AddressFacts,
  type ExaminationResult,
  type Reply,
  shouldHaveFence,
} from '../identity/cut-off/cut-off-cause.ts';
import { isAlive, senderRowOf } from '../identity/repair/join-retries.ts';
import { type AnsweredFence, isOfRing } from '../probe/fleet.ts';
import { pingAs } from '../probe/ping.ts';
import { type PushPullOptions, pushPull } from '../probe/push-pull.ts';
import type { FenceAdoption } from './adoption.ts';
import { type ConnectionParts, peerConnection, unfencedConnection, wireConnection } from './app-connection.ts';
import type { FenceParts } from './parts.ts';

/** The timeout for a ping. */
const REPLY_MS = 2_000;
/** How many alive members are pinged to check that this pod can open gossip connections at all. */
const CONTROL_MEMBERS_MAX = 2;
/** How many alive members are checked for a running fence, to choose those. */
const CONTROL_CANDIDATES_MAX = 8;

type Parts = ConnectionParts & Pick<FenceParts, 'ring' | 'inspection' | 'app'>;

export async function examine(
  parts: Parts,
  adoption: FenceAdoption,
  suspicion: AddressFacts,
  lastRead: ExaminationResult['unfencedTable'],
): Promise<ExaminationResult> {
  const { address, isAdmitted, isAppIsolated, refusal, hasLostJoin } = suspicion;
  const ofFence = await queryFence(parts, adoption, address);
  const isOurs = ofFence.fence === 'ours';
  if (!isOurs && ofFence.fence !== 'foreign' && hidesOurFence(parts, suspicion)) {
    const cause = { code: 'refused', reason: 'peer_not_admitted', address, isReportedByPeer: true } as const;
    return { fence: 'ours', reportedCause: { cause, isApp: false } };
  }
  // A member can have two addresses, and gossip at only one of them. If gossip shows the member as alive, we may simply
  // be probing its unused address.
  const isHealthy = !isAppIsolated && parts.inspection.gossip?.stateOf(ofFence.member ?? '') === 'alive';
  if (isHealthy && ofFence.reportedCause === undefined) return { ...ofFence, reply: 'absent' };
  const labelMode = adoption.identity.labelMode();
  const { sends, wire, appLabel } = parts.labels.current;
  const changesLabel = adoption.machine.stage() !== 'observe' && (labelMode !== sends || appLabel !== undefined);
  const isAccused = refusal !== undefined || hasLostJoin || ofFence.reportedCause !== undefined;
  const mayBeHarmed = isAccused || (!isOurs && (changesLabel || shouldHaveFence(suspicion)));
  const mayBeOurs = isOurs || isAdmitted || (isAppIsolated && refusal?.direction === 'outbound');
  if (ofFence.fence === 'foreign' || !mayBeHarmed || !mayBeOurs) return ofFence;

  const member = { address, port: adoption.portAt(address) };
  const transport = parts.app.transport() ?? 'native';
  const replyTo = async (how: PushPullOptions): Promise<Reply> => {
    const startMs = how.clock.now();
    const result = await pingAs(how, member, REPLY_MS);
    if (result.outcome === 'answered') return 'answers';
    if (result.outcome === 'unable') return 'absent';
    const wasAccepted = result.because !== 'absent';
    if (how.clock.now() - startMs < 0.9 * REPLY_MS) return wasAccepted ? 'rebuffs' : 'absent';
    return wasAccepted || !(await isEgressBlocked(parts, adoption, how)) ? 'hangs' : 'absent';
  };
  const reply = await replyTo(wireConnection(parts, adoption, transport));
  // If one of our fences runs at the address, further probes are normally unnecessary. The exception is a pod that
  // sends unlabelled gossip and drops our ping. That pod's gossip must be bypassing its fence, for example because a
  // service mesh intercepts the gossip port.
  const isKnown = isOurs && !(reply === 'rebuffs' && refusal?.reason === 'label_missing');
  if (isKnown || reply === 'absent' || reply === 'hangs' || (reply === 'answers' && !isAccused))
    return { ...ofFence, reply };

  const bare = unfencedConnection(parts, transport);
  if ((changesLabel ? await replyTo(bare) : reply) !== 'answers') {
    const labelled = labelMode === 'own' ? reply : await replyTo(peerConnection(parts, transport, 'own'));
    return { ...ofFence, reply, takesLabel: labelled === 'answers' && !parts.settings.current.isLabelShared };
  }
  // `lastRead` is the member table that an earlier probe read from this member. Reuse it only while the member still
  // drops our pings. Once the member responds, the fence will retry the app's join, so it needs a fresh table to check
  // which member is at the address.
  if (lastRead !== undefined && reply === 'rebuffs') return { ...ofFence, reply, unfencedTable: lastRead };
  const table = await pushPull(bare, member, []);
  if (table.outcome !== 'table') return { ...ofFence, reply };
  const signsOf = parts.inspection.gossip?.signs(parts.context.now());
  const isUnknownMember = (row: PushPullNode) => {
    const at = addressText(row.Addr);
    const { isOtherPod, isMisnamed } = signsOf?.(row.Name, at) ?? {};
    const isAliveOrSuspectRow = isAlive(row) || row.State === NODE_STATE.suspect;
    return (
      isAliveOrSuspectRow &&
      (isOtherPod || isMisnamed || !(adoption.own.has(at) || parts.context.admission().admits(at)))
    );
  };
  const writer = senderRowOf(table.rows, member.port, (at) => at === address)?.Name;
  const endsAt = wire === sends && appLabel === undefined ? 'accept' : 'observe';
  return { ...ofFence, reply, unfencedTable: { writer, hasUnknownMembers: table.rows.some(isUnknownMember), endsAt } };
}

/**
 * Whether this pod cannot connect even to alive members whose fences are running, for example because of a
 * NetworkPolicy. A connection that times out then says nothing about its destination. Members whose fences are down
 * prove nothing, because the kernel fallback drops a new pod's connections too.
 */
async function isEgressBlocked(parts: Parts, adoption: FenceAdoption, how: PushPullOptions): Promise<boolean> {
  const alive = adoption.evidence.evidence().filter((row) => row.state === 'alive' && !isForeignMember(row));
  const candidates = alive.slice(0, CONTROL_CANDIDATES_MAX);
  const answers = await Promise.all(candidates.map(({ address }) => queryFence(parts, adoption, address)));
  const controls = candidates.filter((_, i) => answers[i]?.fence === 'ours').slice(0, CONTROL_MEMBERS_MAX);
  const results = await Promise.all(controls.map(({ address, port }) => pingAs(how, { address, port }, REPLY_MS)));
  return results.length > 0 && results.every((result) => result.outcome === 'silent' && result.because === 'absent');
}

/**
 * Whether another fence of our ring appears to be behind the address, which may belong to a load balancer. If that
 * fence's app is cut off, that fence keeps pinging the addresses that its app dials, both with and without the cluster
 * label. The local fence then receives a steady mix of labelled pings and rejected frames from an address that is not
 * on the allowlist. A load balancer hides every other sign of the remote fence.
 */
function hidesOurFence({ inspection: { gossip }, settings, context }: Parts, suspicion: AddressFacts): boolean {
  const { isLabelShared } = settings.current;
  const { address, isAdmitted, hasAliveMember, refusal } = suspicion;
  if (gossip === undefined || isLabelShared || isAdmitted || hasAliveMember || refusal?.direction !== 'inbound')
    return false;
  const lastMs = Math.min(refusal.lastMs, gossip.labelledPingMs(address));
  const goesOn = lastMs - refusal.firstMs > CUT_OFF_MS.confirmAfter && context.now() - lastMs < CUT_OFF_MS.clearAfter;
  return goesOn && gossip.secondAddress(address)?.member === undefined;
}

async function queryFence(parts: Parts, adoption: FenceAdoption, address: string): Promise<ExaminationResult> {
  const fromLeader = parts.ring.leader.fencesAt(address);
  const answer = fromLeader ?? (parts.env.adminPort === 0 ? undefined : await adoption.probes.queryAdmin(address));
  if (answer?.outcome !== 'fences') return { fence: answer?.outcome ?? 'unknown' };
  const ours = answer.fences.find((one) => isOfRing(one, parts.settings.current));
  // The responding fence may report our ring's name, but belong to a ring of the same name in another Kubernetes
  // cluster. Treat such a fence as foreign. A separate finding reports the name clash.
  const isNamesake =
    fromLeader === undefined &&
    lacksListing(parts.context.admission(), address) &&
    ours?.installation !== parts.settings.current.installation;
  if (ours === undefined || isNamesake) return { fence: 'foreign' };
  return { fence: 'ours', member: ours.member ?? undefined, reportedCause: reportedCause(ours, parts, adoption) };
}

function reportedCause(
  other: AnsweredFence,
  parts: Parts,
  adoption: FenceAdoption,
): ExaminationResult['reportedCause'] {
  const { refusals = [], stage, starting } = other;
  const gap = starting ? undefined : stageGapTo(stage, parts, adoption);
  if (gap !== undefined) return { cause: { code: 'stages_apart', ...gap }, isApp: gap.higher === stage };
  const refusal = refusals.find(({ address, isApp }) => isApp || adoption.own.has(address));
  if (refusal === undefined) return undefined;
  const { isApp, ...what } = refusal;
  return { cause: { code: 'refused', ...what, isReportedByPeer: true }, isApp: !isApp };
}

/** Returns the two stages if this fence and a fence at `other` would drop each other's frames. */
export function stageGapTo(
  other: Stage,
  { labels }: Pick<FenceParts, 'labels'>,
  { machine }: FenceAdoption,
): Record<'lower' | 'higher', Stage> | undefined {
  const own = machine.stage();
  const [lower, higher] = isBelow(own, other) ? [own, other] : [other, own];
  return !machine.starting() && wouldCutOff(lower, higher, labels.current) ? { lower, higher } : undefined;
}
