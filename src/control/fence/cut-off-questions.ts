/** Examines an address that may be cut off (identity/cut-off.ts). It asks no more than it must, because the address may be a foreigner's, and sends no member's name. */

import { addressText } from '../../core/gossip/gossip.ts';
import { lacksListing } from '../../core/policy/admission.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { NODE_STATE, type PushPullNode } from '../../core/protocol/messages.ts';
import { wouldCut } from '../adoption/readiness/readiness.ts';
import { CUT_OFF_MS } from '../identity/cut-off.ts';
import { type Answers, type Reply, type Suspicion, shouldHaveFence } from '../identity/cut-off-cause.ts';
import { isAlive, writerOf } from '../identity/late-joins.ts';
import { type AnsweredFence, isOfRing } from '../probe/fleet.ts';
import { pingAs } from '../probe/ping.ts';
import { type PushPullOptions, pushPull } from '../probe/push-pull.ts';
import type { FenceAdoption } from './adoption.ts';
import { bareConnection, peerConnection, wireConnection } from './app-connection.ts';
import type { FenceParts } from './parts.ts';

/** How long a ping's answer may take, ms. */
const REPLY_MS = 2_000;

export async function examine(
  fence: FenceParts,
  adoption: FenceAdoption,
  suspicion: Suspicion,
  lastRead: Answers['bare'],
): Promise<Answers> {
  const { address, isAdmitted, isAppAlone, refusal, hasLostJoin } = suspicion;
  const ofFence = await askFence(fence, adoption, address);
  const isOurs = ofFence.fence === 'ours';
  if (!isOurs && ofFence.fence !== 'foreign' && hidesOurFence(fence, suspicion)) {
    const cause = { code: 'refused', reason: 'peer_not_admitted', address, isTold: true } as const;
    return { fence: 'ours', told: { cause, isApp: false } };
  }
  // A member that is well may have a second address.
  const isWell = !isAppAlone && fence.inspection.gossip?.stateOf(ofFence.member ?? '') === 'alive';
  if (isWell && ofFence.told === undefined) return { ...ofFence, reply: 'absent' };
  const labelMode = adoption.identity.labelMode();
  const { sends, wire, appLabel } = fence.labelModes;
  const changesLabel = adoption.machine.stage() !== 'observe' && (labelMode !== sends || appLabel !== undefined);
  const isAccused = refusal !== undefined || hasLostJoin || ofFence.told !== undefined;
  const mayBeHarmed = isAccused || (!isOurs && (changesLabel || shouldHaveFence(suspicion)));
  const mayBeOurs = isOurs || isAdmitted || (isAppAlone && refusal?.direction === 'outbound');
  if (ofFence.fence === 'foreign' || !mayBeHarmed || !mayBeOurs) return ofFence;

  const member = { address, port: adoption.own.port };
  const transport = fence.app.transport() ?? 'native';
  const replyTo = async (how: PushPullOptions): Promise<Reply> => {
    const startMs = how.clock.now();
    const result = await pingAs(how, member, REPLY_MS);
    if (result.outcome === 'answered') return 'answers';
    if (result.outcome === 'unable') return 'absent';
    if (how.clock.now() - startMs >= 0.9 * REPLY_MS) return 'hangs';
    return result.because === 'absent' ? 'absent' : 'rebuffs';
  };
  const reply = await replyTo(wireConnection(fence, adoption, transport));
  // Unlabelled gossip from behind a fence of ours has gone past that fence, as it does where a mesh takes the port.
  const isKnown = isOurs && !(reply === 'rebuffs' && refusal?.reason === 'label_missing');
  if (isKnown || reply === 'absent' || reply === 'hangs' || (reply === 'answers' && !isAccused))
    return { ...ofFence, reply };

  const bare = bareConnection(fence, transport);
  if ((changesLabel ? await replyTo(bare) : reply) !== 'answers') {
    const labelled = labelMode === 'own' ? reply : await replyTo(peerConnection(fence, transport, 'own'));
    return { ...ofFence, reply, takesLabel: labelled === 'answers' && !fence.config.isLabelShared };
  }
  // Once the way is open, the join is made up for, and that takes a fresh look at who is there.
  if (lastRead !== undefined && reply === 'rebuffs') return { ...ofFence, reply, bare: lastRead };
  const table = await pushPull(bare, member, []);
  if (table.outcome !== 'table') return { ...ofFence, reply };
  const signsOf = fence.inspection.gossip?.signs(fence.context.now());
  const isStranger = (row: PushPullNode) => {
    const at = addressText(row.Addr);
    const { isOtherPod, isMisnamed } = signsOf?.(row.Name, at) ?? {};
    const isLiving = isAlive(row) || row.State === NODE_STATE.suspect;
    return isLiving && (isOtherPod || isMisnamed || !(adoption.own.has(at) || fence.context.admission().admits(at)));
  };
  const writer = writerOf(table.rows, member.port, (at) => at === address)?.Name;
  const endsAt = wire === sends && appLabel === undefined ? 'accept' : 'observe';
  return { ...ofFence, reply, bare: { writer, hasStrangers: table.rows.some(isStranger), endsAt } };
}

/** A fence whose app is cut off pings what the app dials, with the label and without. From behind a load balancer that is all that arrives of it. */
function hidesOurFence({ inspection: { gossip }, config, context }: FenceParts, suspicion: Suspicion): boolean {
  const { address, isAdmitted, isLiving, refusal } = suspicion;
  if (gossip === undefined || config.isLabelShared || isAdmitted || isLiving || refusal?.direction !== 'inbound')
    return false;
  const lastMs = Math.min(refusal.lastMs, gossip.labelledPingMs(address));
  const goesOn = lastMs - refusal.firstMs > CUT_OFF_MS.blamed && context.now() - lastMs < CUT_OFF_MS.calm;
  return goesOn && gossip.secondAddress(address)?.member === undefined;
}

async function askFence(fence: FenceParts, adoption: FenceAdoption, address: string): Promise<Answers> {
  const told = fence.ring.leader.fencesAt(address);
  const answer = told ?? (fence.env.adminPort === 0 ? undefined : await adoption.probes.askAdmin(address));
  if (answer?.outcome !== 'fences') return { fence: answer?.outcome ?? 'unknown' };
  const ours = answer.fences.find((one) => isOfRing(one, fence.config));
  // A ring of the same name in another cluster has a finding of its own.
  const isNamesake =
    told === undefined &&
    lacksListing(fence.context.admission(), address) &&
    ours?.installation !== fence.config.installation;
  if (ours === undefined || isNamesake) return { fence: 'foreign' };
  return { fence: 'ours', member: ours.member ?? undefined, told: toldBy(ours, fence, adoption) };
}

function toldBy(other: AnsweredFence, fence: FenceParts, adoption: FenceAdoption): Answers['told'] {
  const { refusals = [], stage, starting } = other;
  const gap = starting ? undefined : gapTo(stage, fence, adoption);
  if (gap !== undefined) return { cause: { code: 'stages_apart', ...gap }, isApp: gap.higher === stage };
  const refusal = refusals.find(({ address, isApp }) => isApp || adoption.own.has(address));
  if (refusal === undefined) return undefined;
  const { isApp, ...what } = refusal;
  return { cause: { code: 'refused', ...what, isTold: true }, isApp: !isApp };
}

/** Undefined unless this fence and one at the stage `other` lose each other's frames. */
export function gapTo(
  other: Stage,
  { labelModes }: FenceParts,
  { machine }: FenceAdoption,
): Record<'lower' | 'higher', Stage> | undefined {
  const own = machine.stage();
  const [lower, higher] = isBelow(own, other) ? [own, other] : [other, own];
  return !machine.starting() && wouldCut(lower, higher, labelModes) ? { lower, higher } : undefined;
}
