/** Measures the signals that come from the app's member table: `members` and `stability`. */

import type { AffectedPeer } from '../../../control/health/symptoms.ts';
import { isPresent } from '../../../control/ring/members.ts';
import { ABSENT_AFTER_MS, BRIEF_RETURN_MS } from '../../../core/gossip/history/kinds.ts';
import { possiblyForeignNames, type RingReading, whoAt } from '../reading.ts';
import { nameList, sentences } from '../words.ts';
import { activeFences, describePeers, GOOD, seenBy, whyGossipUnread } from './observations.ts';
import type { Measurement } from './signal.ts';

/**
 * A member keeps being suspected only if its last suspicion is this recent. `member_flapping` lasts longer, but a
 * repair such as a stage change clears it.
 */
const SUSPECTED_WITHIN_MS = 30_000;

/** How long a member's failure leaves `members` unknown, if no list says whether the member should still exist. */
export const FAILURE_UNEXPLAINED_MS = 300_000;
/** A replacement may join before the others have noticed the crash, which usually takes less than this. */
const DECLARED_DEAD_WITHIN_MS = 30_000;

export function measureMembers(reading: RingReading): Measurement {
  const whyUnread = whyGossipUnread(reading);
  if (whyUnread !== undefined) return { state: 'not_measured', text: whyUnread };
  if (activeFences(reading).length === 0)
    return { state: 'unknown', text: 'The app is not listening on its gossip port, so its member table is not known.' };
  const unwanted = measureUnwantedMembers(reading) ?? measureUnmergedMembers(reading);
  if (unwanted !== undefined) return unwanted;
  // `reading.missing` is newer than the last scan, and omits the members that advertise another address.
  const missing = new Set(reading.missing.map(({ address }) => address));
  const absent = seenBy(reading, ({ absent }) => absent).filter(({ address }) => missing.has(address));
  const lasting = absent.filter(({ sinceMs }) => reading.nowMs - sinceMs >= ABSENT_AFTER_MS);
  const reported = lasting.length > 0 ? lasting : absent;
  if (reported.length === 0)
    return measureUnlistedFailures(reading) ?? measureRepeatedJoins(reading) ?? measureReturns(reading);
  const described = describePeers(reading, reported);
  const text = `Not alive in the member table of ${nameList(reported.map(({ app }) => app))}: ${nameList(described.peers)}.`;
  return { state: lasting.length > 0 ? 'bad' : 'unknown', text, ...described };
}

function measureUnmergedMembers(reading: RingReading): Measurement | undefined {
  const foreign = possiblyForeignNames(reading);
  const unmerged = seenBy(reading, ({ unmerged }) => unmerged).filter(({ name }) => !foreign.has(name));
  if (unmerged.length === 0) return undefined;
  const described = describePeers(reading, unmerged);
  const apps = nameList(unmerged.map(({ app }) => app).sort());
  const text = `Gossip reports ${nameList(described.peers)} as alive, but the member table of ${apps} does not.`;
  return {
    state: 'bad',
    text,
    advice: `Check the log of ${apps} for gossip that the app refuses to merge.`,
    ...described,
  };
}

/**
 * Without DNS or a list of pods, a member that was declared dead without leaving may have been removed, or may be
 * running where the others cannot reach it. If as many new members have appeared since, it counts as replaced.
 */
function measureUnlistedFailures(reading: RingReading): Measurement | undefined {
  if (reading.lowest.config.sources.length > 0) return undefined;
  const foreign = possiblyForeignNames(reading);
  const present = reading.members.filter(isPresent).map(({ member }) => member);
  const taken = new Set(present.map(({ address }) => address));
  const failed = reading.members.flatMap(({ member, ownership, directEvidence }) => {
    const { name, address, state, firstSeenMs, stateSinceMs: sinceMs } = member;
    if (state !== 'dead' || reading.nowMs - sinceMs >= FAILURE_UNEXPLAINED_MS) return [];
    // A member that has sent our cluster label was ours, even if its address sends another label now.
    const wasForeign = (foreign.has(name) || ownership.isMisnamed) && !directEvidence?.ownMs;
    const isOurs = member.lastHeardMs !== undefined && !wasForeign && reading.lowest.admission.admits(address);
    return isOurs && !taken.has(address) ? { name, address, firstSeenMs, sinceMs } : [];
  });
  const lostMs = Math.min(
    ...failed.map(({ firstSeenMs, sinceMs }) => Math.max(firstSeenMs, sinceMs - DECLARED_DEAD_WITHIN_MS)),
  );
  const newcomers = present.filter(({ firstSeenMs }) => firstSeenMs > lostMs);
  if (failed.length <= newcomers.length) return undefined;
  const described = describePeers(reading, failed);
  const text = `Declared dead without leaving the ring: ${nameList(described.peers)}. Without admit.dns or admit.pods, the fence cannot tell a removed member from an unreachable one.`;
  return { state: 'unknown', text, ...described };
}

/** Only the app knows whether its latest join has succeeded, so this leaves the signal unknown. */
function measureRepeatedJoins(reading: RingReading): Measurement | undefined {
  const repeatedJoins = seenBy(reading, ({ repeatedJoins }) => repeatedJoins);
  if (repeatedJoins.length === 0) return undefined;
  const described = describePeers(reading, repeatedJoins);
  const apps = nameList(repeatedJoins.map(({ app }) => app).sort());
  const text = `Joins from ${apps} to ${nameList(described.peers)} keep being repeated, so they may be failing. Check the app's log.`;
  return { state: 'unknown', text, ...described };
}

/** A member that can be heard but not reached refutes its death now and then, and is declared dead again. */
function measureReturns(reading: RingReading): Measurement {
  const returned = seenBy(reading, ({ justReturned }) => justReturned);
  if (returned.length === 0) return GOOD;
  const described = describePeers(reading, returned);
  const text = `Alive again after a long absence, but for less than ${BRIEF_RETURN_MS / 1_000} s so far: ${nameList(described.peers)}.`;
  return { state: 'unknown', text, ...described };
}

/**
 * Two rings without cluster labels or fences give no proof of a merge. So a member also counts if it has stayed off the
 * allowlist for longer than DNS or the API server takes to list a new one, and nothing shows that it is ours.
 */
function measureUnwantedMembers(reading: RingReading): Measurement | undefined {
  const { members, warnings, nowMs } = reading;
  const warned = new Set(
    warnings.flatMap(({ kind, name, sinceMs }) =>
      kind === 'member' && nowMs - sinceMs >= ABSENT_AFTER_MS ? name : [],
    ),
  );
  const foreign: AffectedPeer[] = [];
  const unlisted: AffectedPeer[] = [];
  for (const { member, ownership, directEvidence } of members.filter(isPresent)) {
    const peer = { name: member.name, address: member.address, sinceMs: member.firstSeenMs };
    const seemsOurs = member.app || directEvidence?.hasRecentOwnLabel || directEvidence?.fence?.outcome === 'fence';
    if (ownership.is === 'foreign') foreign.push(peer);
    else if (warned.has(member.name) && !seemsOurs) unlisted.push(peer);
  }
  if (foreign.length + unlisted.length === 0) return undefined;
  const text = sentences(
    foreign.length > 0 && `The ring has foreign members: ${nameList(whoAt(reading, foreign))}.`,
    unlisted.length > 0 && `The ring has members that are not on the allowlist: ${nameList(whoAt(reading, unlisted))}.`,
  );
  return { state: 'bad', text, ...describePeers(reading, [...foreign, ...unlisted]) };
}

export function measureStability(reading: RingReading): Measurement {
  const whyUnread = whyGossipUnread(reading);
  if (whyUnread !== undefined) return { state: 'not_measured', text: whyUnread };
  const foreign = possiblyForeignNames(reading);
  const flapping = activeFences(reading)
    .flatMap(({ symptoms }) => symptoms.flapping)
    .filter(({ lastMs }) => reading.nowMs - lastMs <= SUSPECTED_WITHIN_MS);
  const recurring = seenBy(reading, ({ recurringAbsences }) => recurringAbsences);
  const suspected = [...flapping, ...recurring].filter(({ name = '' }) => !foreign.has(name));
  if (suspected.length === 0) return measureAppSuspicions(reading, foreign);
  const described = describePeers(reading, suspected);
  return { state: 'bad', text: `Other members keep marking ${nameList(described.peers)} as suspect.`, ...described };
}

/** Members that are restarted one by one without leaving look the same, so this leaves the signal unknown. */
function measureAppSuspicions(reading: RingReading, foreign: ReadonlySet<string>): Measurement {
  const accused = seenBy(reading, ({ wronglySuspected }) => wronglySuspected).filter(
    ({ name = '' }) => !foreign.has(name),
  );
  if (accused.length === 0) return GOOD;
  const described = describePeers(reading, accused);
  const apps = nameList(accused.map(({ app }) => app).sort());
  const text = `${apps} repeatedly suspected members that are running: ${nameList(described.peers)}. Check that it receives gossip, and that it has enough CPU.`;
  return { state: 'unknown', text, ...described };
}
