/** Builds the response of `/api/v1/members`: the ring according to its gossip. Text from the network is escaped. */

import type { Clock } from '../../base/process/clock.ts';
import type {
  GossipMember,
  MembersResponse,
  ShownAlarm,
  ShownGossip,
  ShownInstance,
  ShownKvKey,
  ShownMention,
  ShownSighting,
  ShownWarning,
} from '../../control/api/members.ts';
import type { Bounded } from '../../control/api/overview.ts';
import { currentGossip } from '../../control/fence/current-gossip.ts';
import { mergeAlarmsOf, mergeWarningsOf } from '../../control/fence/merge-findings.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { type ClassifiedMember, classifiedMembers } from '../../control/ring/members.ts';
import type { KvInstance, KvKey } from '../../core/gossip/instances.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import type { MergeAlarm } from '../../core/gossip/merge/alarms.ts';
import type { ForeignTuple } from '../../core/gossip/merge/foreign-members.ts';
import type { Mention } from '../../core/gossip/merge/foreign-table.ts';
import { alarmText, mentionText, warningText } from '../../core/gossip/merge/texts.ts';
import type { MergeWarning } from '../../core/gossip/merge/warnings.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeBytes, escapeText } from '../../core/protocol/codec/text.ts';
import { decodeNodeMeta } from '../../core/protocol/dskit.ts';
import { NODE_META_MAX_BYTES } from '../../core/protocol/limits.ts';
import { bounded, compareText } from '../findings/words.ts';
import { time, timeOrNull } from './http.ts';

/** The default and maximum number of rows in each list that `/api/v1/members` returns for a fence. */
export const MEMBERS_LIMIT = { fallback: 1_000, max: 10_000 } as const;

/**
 * Returns each fence's view of its ring, with at most `limit` rows per list. If a fence does not inspect gossip, its
 * entry has `ring: null`.
 */
export function membersOf(fences: readonly FenceState[], limit: number): MembersResponse {
  return { fences: fences.map((fence) => ({ name: fence.config.name, ring: ringOf(fence, limit) })) };
}

function ringOf(fence: FenceState, limit: number): ShownGossip | null {
  const { gossip } = fence.inspection;
  if (gossip === undefined) return null;
  const nowMs = fence.context.now();
  const list = <Row, Shown>(rows: readonly Row[], show: (row: Row, clock: Clock) => Shown): Bounded<Shown> =>
    bounded(rows, limit, (row) => show(row, fence.env.clock));
  const { keys, instances } = currentGossip(fence)?.instances(nowMs) ?? { keys: [], instances: [] };
  return {
    canTellMerges: gossip.canTellMerges(),
    warmingUp: gossip.warmingUp(nowMs),
    members: list(classifiedMembers(fence).sort(liveFirst), showMember),
    foreign: list(
      gossip.foreignTuples(nowMs).sort((a, b) => b.lastMs - a.lastMs),
      showForeign,
    ),
    kvKeys: list(keys, showKey),
    instances: list(instances, showInstance),
    alarms: list(mergeAlarmsOf(fence, nowMs), showAlarm),
    warnings: list(mergeWarningsOf(fence, nowMs), showWarning),
  };
}

function liveFirst({ member: a }: ClassifiedMember, { member: b }: ClassifiedMember): number {
  return Number(isAliveOrSuspect(b)) - Number(isAliveOrSuspect(a)) || compareText(a.name, b.name);
}

function showMember({ member, directEvidence, belongs, evidence }: ClassifiedMember, clock: Clock): GossipMember {
  const { protocol, delegate, meta, labelState, sealForm, fenced, outside, foreignLabel } = member;
  const nodeMeta = decodeNodeMeta(meta);
  return {
    name: escapeText(member.name),
    address: member.address,
    port: member.port,
    state: member.state,
    stateSince: time(clock, member.stateSinceMs),
    incarnation: member.incarnation,
    protocol: protocol ?? null,
    delegate: delegate ?? null,
    meta: escapeBytes(meta, NODE_META_MAX_BYTES),
    zone: nodeMeta === undefined ? null : escapeText(nodeMeta.zone),
    role: nodeMeta?.role ?? null,
    firstSeen: time(clock, member.firstSeenMs),
    lastSeen: time(clock, member.lastSeenMs),
    lastHeard: timeOrNull(clock, member.lastHeardMs),
    labelState: labelState ?? null,
    sealForm: sealForm ?? null,
    app: member.app,
    fenced: directEvidence?.fence?.outcome === 'fence' || fenced || null,
    outside: outside ?? null,
    foreignLabel: foreignLabel === undefined ? null : escapeBytes(foreignLabel),
    belongs,
    evidence,
  };
}

function showForeign(sighting: ForeignTuple, clock: Clock): ShownSighting {
  const { name, address, port, label, firstMs, lastMs, broughtBy, own, mayBeOwnPod } = sighting;
  return {
    name: escapeText(name),
    address,
    port,
    label: escapeBytes(label),
    own: own || mayBeOwnPod,
    firstSeen: time(clock, firstMs),
    lastSeen: time(clock, lastMs),
    broughtBy: showMention(broughtBy, clock),
  };
}

function showMention(mention: Mention, clock: Clock): ShownMention {
  const { atMs, message, by, peer, direction, transport, kind, answer, rejected } = mention;
  return {
    at: time(clock, atMs),
    text: mentionText(mention),
    message,
    by,
    peer: formatEndpoint(peer),
    direction,
    transport,
    kind,
    answer,
    rejected,
  };
}

function showKey({ key, codec, bytes, deleted, firstSeenMs, lastSeenMs, unreadable }: KvKey, clock: Clock): ShownKvKey {
  return {
    key: escapeText(key),
    codec: escapeText(codec),
    bytes,
    deleted,
    unreadable,
    firstSeen: time(clock, firstSeenMs),
    lastSeen: time(clock, lastSeenMs),
  };
}

function showInstance(instance: KvInstance, clock: Clock): ShownInstance {
  const { key, id, address, zone, state, timestamp, tokens, firstSeenMs, lastSeenMs, outside } = instance;
  return {
    key: escapeText(key),
    id: escapeText(id),
    address: escapeText(address),
    zone: escapeText(zone),
    state,
    heartbeat: timestamp,
    tokens,
    outside: outside ?? null,
    firstSeen: time(clock, firstSeenMs),
    lastSeen: time(clock, lastSeenMs),
  };
}

function showAlarm(alarm: MergeAlarm, clock: Clock): ShownAlarm {
  const { name, address, port, atMs, broughtBy, foreign, lastOwnMs } = alarm;
  return {
    text: alarmText(alarm),
    name: escapeText(name),
    address,
    port,
    since: time(clock, atMs),
    lastSeen: time(clock, lastOwnMs),
    label: escapeBytes(foreign.label),
    broughtBy: showMention(broughtBy, clock),
    foreignSighting: showMention(foreign.broughtBy, clock),
  };
}

function showWarning(warning: MergeWarning, clock: Clock): ShownWarning {
  const { kind, outside, name, address, key, leaving, sinceMs, broughtBy } = warning;
  return {
    text: warningText(warning),
    kind,
    outside: outside ?? null,
    name: escapeText(name),
    address: escapeText(address),
    key: key === undefined ? null : escapeText(key),
    leaving,
    broughtBy: broughtBy === undefined ? null : formatEndpoint(broughtBy),
    since: time(clock, sinceMs),
  };
}
