/**
 * Collects the ring problems that one fence can see, but that neither foreign members nor fences cause. Examples are
 * dead hash ring instances, wrong advertised addresses, and other protocols on the gossip port.
 */

import { wallAheadMs } from '../../base/process/clock.ts';
import { groups } from '../../base/process/group-by.ts';
import { instanceIds } from '../../core/gossip/gossip.ts';
import { hashRingRows } from '../../core/gossip/hash-ring-table.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import { keysWithHeartbeats, unusedKeys } from '../../core/gossip/unused-keys.ts';
import { isHostLocal, type WrongAddress } from '../../core/gossip/wrong-addresses.ts';
import { isWithinWindow, knowsMembers } from '../adoption/readiness/situation.ts';
import { currentGossip } from '../fence/current-gossip.ts';
import type { FenceState } from '../fence/state.ts';
import { REJECTION_ROWS_MAX } from '../telemetry/recent-rejections.ts';
import { isStale, type ListedHashRing, type ListedInstance, withoutMember } from './orphans.ts';

/** A hash ring instance with an overdue heartbeat and no matching member. Its strings are not escaped. */
export interface Orphan extends ListedInstance {
  readonly ring: ListedHashRing;
  /** The time since the instance last had a memberlist member or last sent a heartbeat, whichever happened later. */
  readonly silentMs: number;
}

/**
 * How long gossip may take to report that a hash ring instance has left, after the instance's member has left. If the
 * instance is still listed after this time, it was left behind.
 */
const LEAVE_PROPAGATION_MS = 15_000;

export function orphansOf({ inspection: { gossip }, adoption, context, env }: FenceState): Orphan[] {
  const situation = adoption.evidence.situation();
  const nowMs = context.now();
  const aheadMs = wallAheadMs(env.clock);
  const wallMs = nowMs + aheadMs;
  const instances = gossip?.instances(nowMs).instances.filter(({ state }) => state !== 'LEFT') ?? [];
  const isOverdue = ({ latestTimestamp }: (typeof instances)[number]) =>
    isStale({ heartbeatS: latestTimestamp }, wallMs / 1_000);
  if (gossip === undefined || !instances.some(isOverdue) || !knowsMembers(situation)) return [];
  const members = gossip.members(nowMs);
  const present = members.filter((member) => isAliveOrSuspect(member) && !member.isFormer);
  const gone = members.filter((member) => !isAliveOrSuspect(member));
  const keysInUse = keysWithHeartbeats(instances, wallMs);
  const unused = unusedKeys(instances, wallMs);
  return groups(instances, ({ key }) => key).flatMap((same) => {
    const [{ key }] = same;
    if (unused.has(key)) return [];
    const listed = same.map((one) => ({ ...one, heartbeatS: one.latestTimestamp, isLeaving: one.state === 'LEAVING' }));
    const ring = { key, instances: listed, rows: hashRingRows(key, keysInUse) };
    return withoutMember(listed, present, wallMs / 1_000)
      .filter(isOverdue)
      .flatMap((one) => {
        const sinceMs = gone
          .filter(({ name, address }) => address === one.ip || instanceIds(name).includes(one.id))
          .reduce(
            (ms, { stateSinceMs }) => Math.max(ms, stateSinceMs),
            Math.max(one.firstSeenMs, one.heartbeatS * 1_000 - aheadMs),
          );
        const isStillListed =
          one.lastSeenMs - sinceMs >= LEAVE_PROPAGATION_MS && isWithinWindow(one.lastSeenMs, situation);
        return isStillListed ? { ...one, ring, silentMs: nowMs - sinceMs } : [];
      });
  });
}

/** Returns the members that may advertise a wrong address, including the fence's own app. */
export function wrongAddressesOf(fence: FenceState, nowMs: number): readonly WrongAddress[] {
  const { adoption } = fence;
  const gossip = currentGossip(fence);
  const ofOthers = gossip?.wrongAddresses.all(nowMs) ?? [];
  const name = gossip?.wrongAddresses.appName();
  const advertised = gossip?.appAddress();
  if (name === undefined || advertised === undefined) return ofOthers;
  // If several members advertise one address, it may be right for one of them, unless it is not on the allowlist.
  const isShared =
    ofOthers.some((other) => other.advertised === advertised) && gossip?.member(name)?.outside === 'address';
  const hasRemoteMembers = () => adoption.evidence.evidence().some(({ address }) => !isHostLocal(address));
  const isCertain = isShared || (isHostLocal(advertised) && hasRemoteMembers());
  const isBehindNat = !isHostLocal(advertised) && !adoption.own.has(advertised);
  return isCertain || isBehindNat ? [{ name, advertised, sendsFrom: [], isCertain }, ...ofOthers] : ofOthers;
}

/**
 * Detects an app that uses its peers' gossip port for another protocol, and returns an excerpt of that traffic. Returns
 * undefined if the fence has ever seen gossip. Only outbound connections count, because anyone can connect to the app.
 */
export function otherProtocolOf({
  inspection: { gossip },
  rejections,
  adoption,
  path,
}: FenceState): string | undefined {
  if (gossip?.size() !== 0 || gossip.heardMs() > 0) return undefined;
  const row = rejections
    .rejections(REJECTION_ROWS_MAX)
    .find(
      ({ direction, reason, excerpt }) =>
        direction === 'outbound' && reason === 'stream_unknown_type' && excerpt !== '',
    );
  // The app counts as still using the other protocol if the fence saw it recently, or if any outbound connection is
  // still open. Open connections count because the fence reports each only once, and an HTTP/2 connection can last for
  // days.
  const goesOn =
    row !== undefined &&
    (path.counts().streamsOutbound > 0 || isWithinWindow(row.lastMs, adoption.evidence.situation()));
  return goesOn ? row.excerpt : undefined;
}
