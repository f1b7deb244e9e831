/**
 * Decides whether a ring still needs its fences, and how its apps can take over with their own cluster label. The
 * status, the GossipRing and `ringfence check` all report this decision. Pure.
 */

import { groups } from '../../base/process/group-by.ts';
import type { MemberFacts } from '../../control/api/handover-facts.ts';
import type { LabelChange, LabelHandover } from '../../control/api/summaries.ts';
import { escapeText, shellWord } from '../../core/protocol/codec/text.ts';
import { nameList, sentences, some } from '../findings/words.ts';
import { healthOf, isSound } from '../verdict/decide.ts';
import { appWithoutSetting, labelChangeOf } from './app-settings.ts';
import { isHandedOver } from './decision-text.ts';
import { isPlainLabel, isUniqueLabel, newestLabelOf, uniqueLabelOf } from './target-label.ts';

export interface HandoverFacts {
  /** The ring's name, escaped. */
  readonly ring: string;
  /** The kind of the ring's verdict. */
  readonly verdict: string;
  readonly members: readonly MemberFacts[];
  /** The escaped names or addresses of the pods and members that are missing from `members`. */
  readonly unreported: readonly string[];
  /** When the fences switch to a cluster label that all apps set. */
  readonly adoptsLabel: 'at_any_stage' | 'at_observe' | 'never';
  /** Any text that differs between two rings of the same name in different clusters. */
  readonly seed: string;
  /** The Kubernetes labels of each member's pod. Empty if they are unknown. */
  readonly podLabels: readonly Readonly<Record<string, string>>[];
  /** Returns the escaped names of the other rings that are known to use this cluster label. */
  othersWith(label: string): readonly string[];
}

/** The members, grouped by how far they are from using `label` without a fence. */
interface Progress {
  /** Undefined if no app sets a cluster label. */
  readonly label: string | undefined;
  readonly gossiping: readonly MemberFacts[];
  readonly idle: readonly MemberFacts[];
  readonly unknown: readonly MemberFacts[];
  readonly otherLabel: readonly MemberFacts[];
  readonly unverified: readonly MemberFacts[];
  readonly unconfirmed: readonly MemberFacts[];
  readonly done: readonly MemberFacts[];
}

interface Outcome extends Pick<LabelHandover, 'summary' | 'reasons' | 'change' | 'sharedWith'> {
  readonly state: 'unsupported' | 'needed' | 'available' | 'in_progress' | 'idle_pods' | 'removable';
}

const SHARERS_MAX = 10;
const NOT_HEALTHY = 'The ring is not known to be healthy.';

export function decideHandover(facts: HandoverFacts): LabelHandover {
  const progress = progressOf(facts);
  const { label, done, gossiping } = progress;
  const outcome = label === undefined ? beforeRollout(facts, progress) : withAppLabel(facts, progress, label);
  const total = gossiping.length + facts.unreported.length;
  return { ...outcome, isHandedOver: isHandedOver(outcome), done: done.length, total };
}

function progressOf({ members }: HandoverFacts): Progress {
  const gossiping = members.filter(({ isIdle }) => !isIdle);
  const detectable = gossiping.filter(({ whyUndetectable }) => whyUndetectable === undefined);
  const known = detectable.filter(({ appLabel }) => appLabel !== undefined);
  const label = newestLabelOf(
    known.map(({ appLabel }) => textOf(appLabel)),
    members.map(({ ringLabel }) => textOf(ringLabel)),
  );
  const sending = known.filter(({ appLabel }) => textOf(appLabel) === label);
  return {
    label,
    gossiping,
    idle: members.filter(({ isIdle }) => isIdle),
    unknown: detectable.filter(({ appLabel }) => appLabel === undefined),
    otherLabel: known.filter(({ appLabel }) => textOf(appLabel) !== label),
    unverified: sending.filter(({ verifiesLabel }) => verifiesLabel === false),
    unconfirmed: sending.filter(({ verifiesLabel }) => verifiesLabel === undefined),
    done: sending.filter(({ verifiesLabel }) => verifiesLabel === true),
  };
}

function beforeRollout(facts: HandoverFacts, { gossiping }: Progress): Outcome {
  const app = gossiping.some(({ isSerf }) => isSerf) ? 'Serf and Consul' : appWithoutSetting(facts.podLabels);
  if (app !== undefined) {
    const summary = `The ring needs its fences, because ${app} cannot set a cluster label.`;
    return { state: 'unsupported', summary, reasons: [] };
  }
  const reasons = unmetPrerequisites(facts);
  if (reasons.length > 0) {
    return { state: 'needed', summary: "Keep the fences, and do not change the apps' cluster label yet.", reasons };
  }
  const summary = 'Optional: set a cluster label in the apps, in one ordinary rollout. You can then remove the fences.';
  return { state: 'available', summary, reasons, change: recommendedChange(facts) };
}

function withAppLabel(facts: HandoverFacts, progress: Progress, label: string): Outcome {
  const { gossiping, done, otherLabel } = progress;
  const sharers = facts.othersWith(label);
  const peers = [...new Set(done.flatMap(({ unstoppedPeers = [] }) => unstoppedPeers))]
    .sort()
    .map((one) => escapeText(one));
  const mayChange = unmetPrerequisites(facts).length === 0;
  const counted = `${done.length} of ${some(gossiping.length + facts.unreported.length, 'member')}`;
  const summary = `The ring still needs its fences. The cluster label ${quoted(label)} is set and verified by ${counted}.`;
  const reasons = [...missingEvidence(facts), ...unfinishedMembers(progress)];
  if (sharers.length > 0 || peers.length > 0) {
    // The addresses usually belong to those rings.
    const sharedWith = (sharers.length > 0 ? sharers : peers).slice(0, SHARERS_MAX);
    const shared =
      sharers.length > 0
        ? `Only the fences separate this ring from other rings with the same label: ${nameList(sharers)}.`
        : `Only the fences separate this ring from peers that send or accept the same label: ${nameList(peers)}.`;
    // If the other ring has copied this ring's unique label, then the other ring must change.
    const change = mayChange && !isUniqueLabel(label, facts.ring) ? recommendedChange(facts) : undefined;
    return { state: 'needed', summary, reasons: [shared, ...reasons], change, sharedWith };
  }
  if (otherLabel.length > 0) {
    const change = mayChange && isPlainLabel(label) ? labelChangeOf(label, facts.podLabels) : undefined;
    return { state: 'in_progress', summary, reasons, change };
  }
  if (reasons.length === 0) reasons.push(...whyFencesMatter(facts, label));
  return reasons.length > 0 ? { state: 'needed', summary, reasons } : afterRollout(facts, progress, label);
}

function afterRollout(facts: HandoverFacts, { idle }: Progress, label: string): Outcome {
  const isUnique = isUniqueLabel(label, facts.ring);
  const finished = sentences(
    `Every ${idle.length > 0 ? 'gossiping ' : ''}member sets and verifies the cluster label ${quoted(label)}.`,
    !isUnique && 'Ringfence cannot see other clusters, so check that no ring there has the same label.',
  );
  const offersUnique = !isUnique && facts.adoptsLabel !== 'never' && unmetPrerequisites(facts).length === 0;
  const change = offersUnique
    ? recommendedChange(facts, 'If a ring in another cluster has the same label, change it first.')
    : undefined;
  if (idle.length === 0) {
    return { state: 'removable', summary: `The ring no longer needs its fences. ${finished}`, reasons: [], change };
  }
  const unchecked = `The label of an idle pod cannot be checked: ${namesOf(idle)}. If these pods were restarted with the same label, you can remove the fences.`;
  return {
    state: 'idle_pods',
    summary: `Only idle pods may still need their fences. ${finished}`,
    reasons: [unchecked],
    change,
  };
}

/** Returns why a change of the apps' cluster label might split the ring. */
function unmetPrerequisites(facts: HandoverFacts): string[] {
  const { members, verdict } = facts;
  const reasons = missingEvidence(facts);
  if (members.some(({ stage }) => stage !== 'enforce')) reasons.push('Advance the ring to enforce first.');
  if (!isSound({ kind: verdict })) reasons.push(NOT_HEALTHY);
  return reasons;
}

function missingEvidence({ members, unreported }: HandoverFacts): string[] {
  const undetectable = members.filter(({ whyUndetectable }) => whyUndetectable !== undefined);
  const reasons = groups(undetectable, ({ whyUndetectable = '' }) => whyUndetectable).map(
    (same) => `The label of ${namesOf(same)} cannot be checked, because ${same[0].whyUndetectable}.`,
  );
  if (unreported.length > 0) {
    reasons.push(`No report for ${nameList(unreported.toSorted())}. A fence is missing or does not respond.`);
  } else if (members.every(({ isIdle }) => isIdle)) reasons.push('No member gossips.');
  return reasons;
}

function unfinishedMembers({ otherLabel, unverified, unconfirmed, unknown }: Progress): string[] {
  const reasons: string[] = [];
  if (otherLabel.length > 0) reasons.push(`The label is not set yet in ${namesOf(otherLabel)}.`);
  if (unverified.length > 0) {
    reasons.push(
      `The label is sent but not verified by ${namesOf(unverified)}. Set cluster_label_verification_disabled to false.`,
    );
  }
  if (unconfirmed.length > 0) {
    reasons.push(`Label verification is not confirmed for ${namesOf(unconfirmed)}. An app is down or slow to respond.`);
  }
  if (unknown.length > 0) reasons.push(`No gossip has shown the label of ${namesOf(unknown)} yet.`);
  return reasons;
}

/** Returns why the fences cannot be removed although every gossiping member sets and verifies `label`. */
function whyFencesMatter({ ring, members, adoptsLabel, verdict }: HandoverFacts, label: string): string[] {
  const unchecked = members.filter(({ isIdle, unstoppedPeers }) => !isIdle && unstoppedPeers === undefined);
  if (unchecked.length > 0)
    return [
      `The fences of ${namesOf(unchecked)} are still checking whether the label alone would block the peers they reject.`,
    ];
  // A fence above `observe` rejects a member that has lost its fence, unless that member sends the fence's own label.
  const translating = members.find(({ stage, ringLabel }) => stage !== 'observe' && textOf(ringLabel) !== label);
  if (translating === undefined) return healthOf({ verdict: { kind: verdict } }) === 'healthy' ? [] : [NOT_HEALTHY];
  const remedy =
    adoptsLabel === 'at_any_stage'
      ? "Wait for them to switch to the apps' label."
      : `To finish, turn off filtering on all fences at once: ringfence stage observe --fleet --force --ring ${shellWord(ring)}`;
  return [`The fences still translate the label to ${quoted(textOf(translating.ringLabel))}. ${remedy}`];
}

/** `lead` is a sentence that says when the change is needed. */
function recommendedChange(facts: HandoverFacts, lead: string | false = false): LabelChange {
  const current = textOf(facts.members[0]?.ringLabel);
  // Fences that keep their label would have to translate any other label for as long as they run.
  const keepsLabel = facts.adoptsLabel === 'never' && isPlainLabel(current) && facts.othersWith(current).length === 0;
  const change = labelChangeOf(keepsLabel ? current : uniqueLabelOf(facts.ring, facts.seed), facts.podLabels);
  const advice = keepsLabel
    ? "The label is the ring's configured name. Check that no ring in another cluster has it."
    : 'The label is unique, so do not copy it to another cluster.';
  return { ...change, text: sentences(lead, change.text, advice) };
}

function quoted(label: string): string {
  return `"${escapeText(label)}"`;
}

function textOf(hex = ''): string {
  return Buffer.from(hex, 'hex').toString();
}

function namesOf(members: readonly MemberFacts[]): string {
  return nameList(members.map(({ name }) => name).sort());
}
