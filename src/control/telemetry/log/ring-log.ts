/**
 * Logs what is wrong with the ring: merge findings when they appear and when they are gone, and peers that fell back or left DNS. The number of lines is
 * bounded, and what is beyond is counted in one line. The whole lists are at /api/v1/members and /api/v1/adoption.
 */

import type { MergeAlarm } from '../../../core/gossip/merge/alarms.ts';
import { alarmText, PART_RINGS_TEXT, warningText } from '../../../core/gossip/merge/texts.ts';
import type { MergeWarning } from '../../../core/gossip/merge/warnings.ts';
import type { Listing } from '../../../core/policy/source.ts';
import { whoText } from '../../adoption/readiness/texts.ts';
import type { Log } from './log.ts';

/** New findings of one kind that are logged at a time. If a whole cluster merges at once, its first members show who brought it. */
export const FINDING_LINES_MAX = 5;

/** The present findings of a fence. */
export interface MergeFindings {
  alarms(nowMs: number): readonly MergeAlarm[];
  warnings(nowMs: number): readonly MergeWarning[];
}

export interface MergeLog {
  /** Logs what changed since the fence's last look. */
  look(fence: string, findings: MergeFindings, nowMs: number): void;
}

/** A fence that has not looked for so long has gone with its pod, ms. */
export const FENCE_GONE_MS = 60_000;

/** What a fence found at its last look, by alarmKey and warningKey. */
interface Look {
  readonly ring: string;
  readonly atMs: number;
  readonly alarms: ReadonlyMap<string, MergeAlarm>;
  readonly warnings: ReadonlyMap<string, MergeWarning>;
  readonly isMerged: boolean;
}

/** What tells one alarm from another, whichever fence found it. */
export function alarmKey({ name, address, port }: MergeAlarm): string {
  return JSON.stringify([name, address, port]);
}

export function warningKey({ kind, name, address, key }: MergeWarning): string {
  return JSON.stringify([kind, name, address, key]);
}

type Levels = Pick<Log, 'info' | 'warn' | 'error'>;

/** The log of a process's findings. Among fences with the same `ringOf`, a finding is logged when the first has it and when the last has lost it. */
export function createMergeLog(log: Levels, ringOf = (fence: string) => fence): MergeLog {
  const looks = new Map<string, Look>();
  return {
    look(fence, findings, nowMs) {
      const now = takeLook(ringOf(fence), findings, nowMs);
      const before = looks.get(fence);
      looks.delete(fence);
      for (const [name, { atMs }] of looks) if (nowMs - atMs > FENCE_GONE_MS) looks.delete(name);
      const others = [...looks.values()].filter(({ ring }) => ring === now.ring);
      looks.set(fence, now);
      logAlarms(
        log,
        fence,
        compare(
          now.alarms,
          before?.alarms,
          others.map(({ alarms }) => alarms),
        ),
      );
      logWarnings(
        log,
        fence,
        compare(
          now.warnings,
          before?.warnings,
          others.map(({ warnings }) => warnings),
        ),
      );
      // This line has no field `finding`, because people count merged members by that field.
      if (now.isMerged && ![before, ...others].some((one) => one?.isMerged)) log.error({ fence }, PART_RINGS_TEXT);
    },
  };
}

/** The ring bounds its findings, and so what is kept here. */
function takeLook(ring: string, findings: MergeFindings, atMs: number): Look {
  const [alarms, warnings] = [findings.alarms(atMs), findings.warnings(atMs)];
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

interface Changes<Finding> {
  /** New findings that get a line each. */
  readonly shown: readonly Finding[];
  readonly more: number;
  readonly gone: number;
}

/** What a fence has gained and lost, apart from what `others` have. */
function compare<Finding>(
  now: ReadonlyMap<string, Finding>,
  before: typeof now | undefined,
  others: readonly (typeof now)[],
): Changes<Finding> {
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
  if (more > 0) log.warn({ ...fields, more }, `${more} more members or instances may belong to another cluster`);
  if (gone > 0) log.info({ fence, gone }, `${gone} merge ${gone === 1 ? 'warning' : 'warnings'} cleared`);
}

/** Peers that are logged at a time. If a whole cluster is rolled back, its first members show it. */
export const PEER_LINES_MAX = 5;
/** The least time between two lines about one peer, ms. */
export const PEER_LINE_EVERY_MS = 60_000;
/** Peers that are remembered as logged: more than fall back at once in any known ring. */
const REMEMBERED_MAX = 10_000;

interface PeerLog {
  /** Logs the `peers` that are new, and again those that go on. */
  look(peers: readonly LoggedPeer[], nowMs: number): void;
}

interface LoggedPeer {
  readonly name: string | undefined;
  readonly address: string;
  /** When it was last seen to do it. */
  readonly lastMs: number;
}

/** The words of the line, `LABEL LOST: WHO stopped sending …`, for one peer and for several. */
interface PeerWords {
  readonly title: string;
  readonly one: string;
  readonly many: string;
}

export const FELL_BACK: PeerWords = {
  title: 'LABEL LOST',
  one: 'stopped sending the cluster label, and now sends unlabelled gossip',
  many: 'stopped sending the cluster label, and now send unlabelled gossip',
};

/** For peers that are no longer listed as members. */
export const LEFT: Readonly<Record<Listing, PeerWords>> = {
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

/** When a peer was last logged, and when its latest frame at that time had come. */
interface Told {
  readonly atMs: number;
  readonly lastMs: number;
}

/** Logs peers that fell back or left DNS: each at most once a minute. */
export function createPeerLog(fence: string, words: () => PeerWords, say: Log['warn']): PeerLog {
  const told = new Map<string, Told>();
  return {
    look(peers, nowMs) {
      const { title, one, many } = words();
      const due = peers.filter(({ address, lastMs }) => {
        const known = told.get(address);
        return known === undefined || (lastMs > known.lastMs && nowMs - known.atMs >= PEER_LINE_EVERY_MS);
      });
      for (const { address, lastMs } of due) {
        told.delete(address);
        told.set(address, { atMs: nowMs, lastMs });
      }
      for (const peer of due.slice(0, PEER_LINES_MAX)) {
        say({ fence, peer: peer.address }, `${title}: ${whoText(peer)} ${one}`);
      }
      const more = due.length - PEER_LINES_MAX;
      if (more > 0) say({ fence, more }, `${title}: ${more} more peers ${many}`);
      forget(told, new Set(peers.map(({ address }) => address)), nowMs);
    },
  };
}

/** Forgets peers that are no longer reported, a minute after their line. If there are too many, forgets those that were logged longest ago. */
function forget(told: Map<string, Told>, current: ReadonlySet<string>, nowMs: number): void {
  for (const [address, { atMs }] of told) {
    const over = !current.has(address) && nowMs - atMs >= PEER_LINE_EVERY_MS;
    if (over || told.size > REMEMBERED_MAX) told.delete(address);
  }
}
