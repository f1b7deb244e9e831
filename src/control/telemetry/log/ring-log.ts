/**
 * Logs ring problems. A merge finding is logged when it appears and when it clears. A peer is logged if it stopped
 * sending the cluster label, or if DNS stopped listing it. The number of lines is limited, and one extra line counts
 * the problems that were left out. The full lists are at /api/v1/members and /api/v1/adoption.
 */

import type { MergeAlarm } from '../../../core/gossip/merge/alarms.ts';
import { alarmText, PART_RINGS_TEXT, warningText } from '../../../core/gossip/merge/texts.ts';
import type { MergeWarning } from '../../../core/gossip/merge/warnings.ts';
import type { Listing } from '../../../core/policy/source.ts';
import { whoText } from '../../adoption/readiness/texts.ts';
import type { Log } from './log.ts';

/**
 * How many new findings of one kind are logged at a time. If a whole ring merges at once, the first few members are
 * enough to show which peer caused the merge.
 */
export const FINDING_LINES_MAX = 5;

/** An alarm reports a confirmed merge, and a warning a suspected one. */
export interface MergeFindings {
  alarms(nowMs: number): readonly MergeAlarm[];
  warnings(nowMs: number): readonly MergeWarning[];
}

export interface MergeLog {
  /** Logs the changes since the previous call for this fence. */
  logChanges(fence: string, findings: MergeFindings, nowMs: number): void;
}

/** A fence that has not reported for this long is assumed to have been removed with its pod. */
export const FENCE_GONE_MS = 60_000;

/** A fence's findings at its last report, keyed by alarmKey and warningKey. */
interface FindingsSnapshot {
  readonly ring: string;
  readonly atMs: number;
  readonly alarms: ReadonlyMap<string, MergeAlarm>;
  readonly warnings: ReadonlyMap<string, MergeWarning>;
  readonly isMerged: boolean;
}

/** Returns a key that identifies an alarm, whichever fence raised it. */
export function alarmKey({ name, address, port }: MergeAlarm): string {
  return JSON.stringify([name, address, port]);
}

export function warningKey({ kind, name, address, key }: MergeWarning): string {
  return JSON.stringify([kind, name, address, key]);
}

type Levels = Pick<Log, 'info' | 'warn' | 'error'>;

/**
 * Logs the findings of all fences in this process. `ringOf` groups the fences by ring. Several fences of a ring may
 * report the same finding. The log gets one line when the first fence reports it, and another when the last fence stops
 * reporting it.
 */
export function createMergeLog(log: Levels, ringOf = (fence: string) => fence): MergeLog {
  const snapshots = new Map<string, FindingsSnapshot>();
  return {
    logChanges(fence, findings, nowMs) {
      const now = takeSnapshot(ringOf(fence), findings, nowMs);
      const before = snapshots.get(fence);
      snapshots.delete(fence);
      for (const [name, { atMs }] of snapshots) if (nowMs - atMs > FENCE_GONE_MS) snapshots.delete(name);
      const others = [...snapshots.values()].filter(({ ring }) => ring === now.ring);
      snapshots.set(fence, now);
      const compareBy = <Item>(pick: (snapshot: FindingsSnapshot) => ReadonlyMap<string, Item>) =>
        compare(pick(now), before && pick(before), others.map(pick));
      const alarms = compareBy((snapshot) => snapshot.alarms);
      const warnings = compareBy((snapshot) => snapshot.warnings);
      logAlarms(log, fence, alarms);
      logWarnings(log, fence, warnings);
      // Log once per ring how to separate the rings. This line has no `finding` field, because users count merged
      // members by the lines that have one.
      if (now.isMerged && ![before, ...others].some((one) => one?.isMerged)) log.error({ fence }, PART_RINGS_TEXT);
    },
  };
}

/** The number of findings is already limited, so these maps need no limit of their own. */
function takeSnapshot(ring: string, findings: MergeFindings, atMs: number): FindingsSnapshot {
  const alarms = findings.alarms(atMs);
  const warnings = findings.warnings(atMs);
  const isFromOtherRing = ({ broughtBy, fromOtherRing }: MergeWarning) =>
    broughtBy !== undefined || fromOtherRing === true;
  return {
    ring,
    atMs,
    alarms: new Map(alarms.map((one) => [alarmKey(one), one])),
    warnings: new Map(warnings.map((one) => [warningKey(one), one])),
    isMerged: alarms.length > 0 || warnings.some(isFromOtherRing),
  };
}

interface Changes<Item> {
  /** The new findings that are logged individually, one per line. */
  readonly shown: readonly Item[];
  readonly more: number;
  readonly gone: number;
}

/**
 * Returns the findings that a fence has gained and lost since `before`. `others` holds the findings of the ring's other
 * fences. If another fence also reports a finding, nothing has changed for the ring as a whole, so that finding is
 * ignored.
 */
function compare<Item>(
  now: ReadonlyMap<string, Item>,
  before: typeof now | undefined,
  others: readonly (typeof now)[],
): Changes<Item> {
  const isElsewhere = (key: string) => others.some((other) => other.has(key));
  const fresh = [...now].filter(([key]) => !before?.has(key) && !isElsewhere(key)).map(([, finding]) => finding);
  const gone = [...(before?.keys() ?? [])].filter((key) => !now.has(key) && !isElsewhere(key)).length;
  const shown = fresh.slice(0, FINDING_LINES_MAX);
  return { shown, more: fresh.length - shown.length, gone };
}

function logAlarms(log: Levels, fence: string, { shown, more, gone }: Changes<MergeAlarm>): void {
  const fields = { fence, finding: 'merge_alarm' };
  for (const alarm of shown) log.error(fields, alarmText(alarm));
  if (more > 0) log.error({ ...fields, more }, `RINGS MERGED: ${more} more members belong to other clusters`);
  if (gone > 0) log.info({ fence, gone }, `${gone} merge ${gone === 1 ? 'alarm' : 'alarms'} cleared`);
}

function logWarnings(log: Levels, fence: string, { shown, more, gone }: Changes<MergeWarning>): void {
  const fields = { fence, finding: 'merge_warning' };
  for (const warning of shown) log.warn({ ...fields, kind: warning.kind }, warningText(warning));
  if (more > 0)
    log.warn({ ...fields, more }, `${more} more members or hash ring instances may belong to another cluster`);
  if (gone > 0) log.info({ fence, gone }, `${gone} merge ${gone === 1 ? 'warning' : 'warnings'} cleared`);
}

/**
 * How many peers are logged at a time. A rollback can make a whole ring stop sending the cluster label, and the first
 * few members are enough to show that.
 */
export const PEER_LINES_MAX = 5;
export const PEER_LINE_EVERY_MS = 60_000;
/** How many reported peers are remembered. The limit exceeds the size of any known ring. */
const REMEMBERED_MAX = 10_000;

interface PeerLog {
  /** Logs the peers that have not been logged yet. Logs a peer again if its problem continues. */
  logChanges(peers: readonly LoggedPeer[], nowMs: number): void;
}

interface LoggedPeer {
  readonly name: string | undefined;
  readonly address: string;
  /** When the problem was last seen. */
  readonly lastMs: number;
}

/** The wording of a line such as `LABEL LOST: ingester-1 stopped sending`, for one peer and for many. */
interface PeerWords {
  readonly title: string;
  readonly one: string;
  readonly many: string;
}

export const LABEL_LOST_WORDS: PeerWords = {
  title: 'LABEL LOST',
  one: 'stopped sending the cluster label, and now sends unlabelled gossip',
  many: 'stopped sending the cluster label, and now send unlabelled gossip',
};

/** The wording for peers that the app still sends to, although DNS or the API server no longer lists them. */
export const STALE_DESTINATION_WORDS: Readonly<Record<Listing, PeerWords>> = {
  dns: {
    title: 'STALE DESTINATION',
    one: 'is no longer in DNS, but the app still sends to it; the address may have been reassigned',
    many: 'are no longer in DNS, but the app still sends to them',
  },
  pods: {
    title: 'STALE DESTINATION',
    one: 'is no longer a pod of the ring, but the app still sends to it; another pod may have the address now',
    many: 'are no longer pods of the ring, but the app still sends to them',
  },
  both: {
    title: 'STALE DESTINATION',
    one: 'is no longer in DNS or the pod list, but the app still sends to it; the address may have been reassigned',
    many: 'are no longer in DNS or the pod list, but the app still sends to them',
  },
};

/** When a peer was last logged, and its `lastMs` at that time. */
interface LoggedAt {
  readonly atMs: number;
  readonly lastMs: number;
}

/**
 * Logs peers that stopped sending the cluster label, or that DNS no longer lists. Each peer is logged at most once a
 * minute.
 */
export function createPeerLog(fence: string, words: () => PeerWords, write: Log['warn']): PeerLog {
  const logged = new Map<string, LoggedAt>();
  return {
    logChanges(peers, nowMs) {
      const { title, one, many } = words();
      const due = peers.filter(({ address, lastMs }) => {
        const known = logged.get(address);
        return known === undefined || (lastMs > known.lastMs && nowMs - known.atMs >= PEER_LINE_EVERY_MS);
      });
      for (const { address, lastMs } of due) {
        logged.delete(address);
        logged.set(address, { atMs: nowMs, lastMs });
      }
      for (const peer of due.slice(0, PEER_LINES_MAX)) {
        write({ fence, peer: peer.address }, `${title}: ${whoText(peer)} ${one}`);
      }
      const more = due.length - PEER_LINES_MAX;
      if (more > 0) write({ fence, more }, `${title}: ${more} more peers ${many}`);
      forget(logged, new Set(peers.map(({ address }) => address)), nowMs);
    },
  };
}

function forget(logged: Map<string, LoggedAt>, current: ReadonlySet<string>, nowMs: number): void {
  for (const [address, { atMs }] of logged) {
    const over = !current.has(address) && nowMs - atMs >= PEER_LINE_EVERY_MS;
    if (over || logged.size > REMEMBERED_MAX) logged.delete(address);
  }
}
