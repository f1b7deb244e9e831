/**
 * Summarises the senders of frames that were rejected in the last hour, or that would have been rejected at `accept`.
 * The API calls such a frame a "knock".
 */

import type { Clock } from '../../../base/process/clock.ts';
import { groups } from '../../../base/process/group-by.ts';
import { trafficText } from '../../../control/adoption/readiness/texts.ts';
import { combinedMatch, type MatchedSender, mayBeOwnSender } from '../../../control/fence/own-senders.ts';
import { type ClassifiedMember, isBehindOtherFence, isPresent } from '../../../control/ring/members.ts';
import {
  FOREIGN_TRAFFIC_WINDOW_MS,
  isForeignTraffic,
  type RejectedSender,
} from '../../../control/telemetry/foreign-traffic-counts.ts';
import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { escapeBytes } from '../../../core/protocol/codec/text.ts';
import type { RingReading } from '../../findings/reading.ts';
import { foreignMembersIn, suspectedMemberNames } from '../../findings/reading.ts';
import {
  andList,
  bounded,
  compareText,
  figure,
  NAMED_MAX,
  nameList,
  sentences,
  shortName,
  some,
  sum,
} from '../../findings/words.ts';
import { time } from '../http.ts';
import type { ForeignTraffic, RingOverview } from './model.ts';

const OUTSIDERS_MAX = 100;
const CLUSTERS_MAX = 20;

/** The summed counts of several senders. */
type Total = Pick<RejectedSender, 'rejected' | 'letIn' | 'lastMs'>;

interface Cluster extends Total {
  /** The senders' cluster label. Empty for senders without one. */
  readonly label: string;
  readonly members: number;
}

export function foreignTrafficOf(ring: RingReading): Pick<RingOverview, 'knocks' | 'outsiders' | 'outsideClusters'> {
  const alive = ring.members.filter(({ member }) => isAliveOrSuspect(member));
  const inside = new Map(alive.map((one) => [one.member.address, otherRingOf(one, ring)]));
  const senders = joinKnockers(ring, inside);
  const knockers = senders.filter((sender) => !mayBeOwnSender(sender));
  const isInside = ({ address, label }: RejectedSender) => inside.get(address) === label;
  const isMember = (knocker: RejectedSender) => knocker.label === '' && isInside(knocker);
  const outsiders = knockers.filter((knocker) => !isInside(knocker));
  const outside = clustersOf(knockers.filter((knocker) => !isMember(knocker)));
  return {
    knocks: answerOf(ring, outside, knockers.filter(isMember), senders.filter(mayBeOwnSender)),
    outsiders: bounded(outsiders, OUTSIDERS_MAX, (row) => ({
      name: ring.foreignName(row.address, row.label),
      address: row.address,
      ...showTotal(row, ring.clock),
    })),
    outsideClusters: bounded(clustersOf(outsiders), CLUSTERS_MAX, (row) => ({
      ...showTotal(row, ring.clock),
      members: row.members,
    })),
  };
}

/** Returns the label or name of the ring that a foreign member belongs to, and an empty string for other members. */
function otherRingOf({ member, ownership }: ClassifiedMember, { otherRingAt }: RingReading): string {
  if (member.foreignLabel) return escapeBytes(member.foreignLabel);
  return ownership.is === 'foreign' ? (otherRingAt(member.address) ?? '') : '';
}

function showTotal({ label, rejected, letIn, lastMs }: RejectedSender | Cluster, clock: Clock) {
  return { cluster: label || null, rejected, letIn, last: time(clock, lastMs) };
}

/**
 * Merges the fences' rows into one row per address and cluster label. If an address is known to belong to a cluster,
 * its unlabelled frames count towards that cluster.
 */
function joinKnockers({ fences, otherRingAt }: RingReading, inside: ReadonlyMap<string, string>): MatchedSender[] {
  const all = fences.flatMap(({ foreignTraffic }) => foreignTraffic.senders);
  const labels = new Map(all.filter(({ label }) => label !== '').map(({ address, label }) => [address, label]));
  const labelOf = ({ address, label }: RejectedSender) =>
    label || (inside.get(address) ?? labels.get(address) ?? otherRingAt(address) ?? '');
  return groups(all, (row) => `${row.address} ${labelOf(row)}`)
    .map((rows) => ({
      address: rows[0].address,
      label: labelOf(rows[0]),
      podMatch: combinedMatch(rows.map(({ podMatch }) => podMatch)),
      ...totalOf(rows),
    }))
    .sort((a, b) => compareText(a.label, b.label) || compareText(a.address, b.address));
}

function totalOf(rows: readonly Total[]): Total {
  return {
    rejected: sum(rows, ({ rejected }) => rejected),
    letIn: sum(rows, ({ letIn }) => letIn),
    lastMs: rows.reduce((latest, { lastMs }) => Math.max(latest, lastMs), 0),
  };
}

/** Groups the senders by label, most traffic first. */
function clustersOf(knockers: readonly RejectedSender[]): Cluster[] {
  return groups(knockers, ({ label }) => label)
    .map((rows) => ({ label: rows[0].label, members: rows.length, ...totalOf(rows) }))
    .sort((a, b) => b.rejected + b.letIn - (a.rejected + a.letIn));
}

/**
 * Builds the summary of foreign traffic. `members` lists the ring's alive members whose frames were rejected for having
 * no cluster label. They may really belong to this ring, so the summary does not call them foreign. `pods` lists the
 * ring's own pods that sent a different cluster label.
 */
function answerOf(
  ring: RingReading,
  outside: readonly Cluster[],
  members: readonly RejectedSender[],
  pods: readonly MatchedSender[],
): ForeignTraffic {
  const { rejected, letIn } = totalOf([...outside, ...members, ...pods]);
  if (rejected + letIn === 0) return nobody(ring);
  const isObserving = ring.lowest.stage === 'observe';
  const isLetIn = letIn > 0 && (rejected === 0 || isObserving);
  const outcome = isLetIn ? 'allowed' : 'rejected';
  const labels = outside.map(({ label }) => label).filter((label) => label !== '');
  const who = andList([...outsidersText(outside), ...membersText(ring, members), ...podsText(pods)]);
  const name = labels.length > 0 ? nameList(labels) : who;
  const atLeast = ring.fences.every(({ foreignTraffic }) => foreignTraffic.isComplete) ? '' : 'at least ';
  const traffic = `${atLeast}${trafficText(rejected + letIn, figure)} from ${who} ${periodOf(ring)}`;
  const why = isObserving ? 'because observe does not filter' : 'while the ring was at observe';
  const allowed =
    rejected === 0
      ? `Allowed ${traffic}, ${why}.`
      : `Received ${traffic}. Allowed ${figure(letIn)} of the total ${why}.`;
  return {
    kind: isLetIn ? 'let_in' : 'rejected',
    head: `Traffic from ${name} was ${outcome}`,
    text: letIn === 0 ? `Rejected ${traffic}.` : allowed,
    short: `${name}, ${outcome}`,
  };
}

/** A merge puts foreign members into the member list too, so only confirmed members are said to be of this ring. */
function membersText({ members }: RingReading, senders: readonly RejectedSender[]): string[] {
  const confirmed = members.filter(({ member, belongs }) => belongs === 'own' && isAliveOrSuspect(member));
  const addresses = new Set(confirmed.map(({ member }) => member.address));
  const own = senders.filter(({ address }) => addresses.has(address)).length;
  const unconfirmed = senders.length - own;
  return [
    ...(own === 0 ? [] : [`${some(own, 'member')} of this ring`]),
    ...(unconfirmed === 0 ? [] : [some(unconfirmed, 'unconfirmed member')]),
  ];
}

function podsText(senders: readonly MatchedSender[]): string[] {
  const own = senders.filter(({ podMatch }) => podMatch === 'own').length;
  const pending = senders.length - own;
  const phrases: string[] = [];
  if (own > 0) phrases.push(`${some(own, 'member')} of this ring with a different cluster label`);
  if (pending > 0) phrases.push(some(pending, 'unidentified sender'));
  return phrases;
}

/**
 * Whether the ring has members that may be foreign. Their unlabelled gossip can pass as the ring's own, so a count of
 * zero does not show that there is no foreign traffic.
 */
function hasDoubtfulMembers(ring: RingReading): boolean {
  const suspected = new Set(suspectedMemberNames(ring));
  const hasAllowlist = ring.lowest.admission.hasRules;
  // At `enforce`, unlabelled gossip is rejected and counted, whoever sends it.
  const allowsAnyone = !hasAllowlist && ring.lowest.stage !== 'enforce';
  return ring.members.filter(isPresent).some((one) => {
    const { is } = one.ownership;
    if (is === 'foreign' || is === 'outside' || (is === 'unknown' && allowsAnyone)) return true;
    return suspected.has(one.member.name) || ring.disputed.has(one) || isBehindOtherFence(one);
  });
}

function nobody(ring: RingReading): ForeignTraffic {
  if (foreignMembersIn(ring).length > 0) {
    const head = 'No senders rejected';
    return {
      kind: 'none',
      head,
      text: `Foreign members are in the ring, and none of their traffic was rejected here ${periodOf(ring)}.`,
      short: head,
    };
  }
  const others = ring.fences
    .flatMap(({ rejections }) => rejections)
    .filter(
      (row) =>
        !isForeignTraffic(row) &&
        row.wouldRejectAt === undefined &&
        ring.nowMs - row.lastMs <= FOREIGN_TRAFFIC_WINDOW_MS,
    );
  // A member may connect to an address that now belongs to another ring. The member's own fence blocks that attempt, so
  // no fence records it as rejected inbound traffic. Mention such attempts here, so that the user still sees them.
  const dialled = others
    .filter(({ reason }) => reason === 'peer_not_admitted' || reason === 'peer_foreign')
    .map(({ peer: { address } }) => ring.otherRingAt(address) ?? address);
  const details = sentences(
    dialled.length > 0 && `Gossip from this ring to ${nameList(dialled.sort())} was blocked.`,
    others.length > dialled.length && 'Some traffic was rejected for other reasons.',
  );
  if (hasDoubtfulMembers(ring)) {
    const text = sentences('Some members may be foreign, and their gossip may look like that of this ring.', details);
    return { kind: 'none', head: 'Foreign traffic cannot be ruled out', text, short: 'Unknown' };
  }
  const text = sentences(`No unexpected senders ${periodOf(ring)}.`, details);
  return { kind: 'none', head: 'No unexpected senders', text, short: 'None' };
}

/** Returns phrases such as "3 members of tempo.dev" and "2 unlabelled senders". */
function outsidersText(outside: readonly Cluster[]): string[] {
  const labelled = outside.filter(({ label }) => label !== '');
  const bare = outside.filter(({ label }) => label === '');
  return [
    ...(labelled.length > NAMED_MAX
      ? [
          `${some(
            sum(labelled, ({ members }) => members),
            'member',
          )} of ${figure(labelled.length)} other clusters`,
        ]
      : labelled.map(({ label, members }) => `${some(members, 'member')} of ${shortName(label)}`)),
    ...bare.map(({ members }) => some(members, 'unlabelled sender')),
  ];
}

function periodOf({ nowMs, startedMs }: RingReading): string {
  return nowMs - startedMs >= FOREIGN_TRAFFIC_WINDOW_MS ? 'in the last hour' : 'since startup';
}
