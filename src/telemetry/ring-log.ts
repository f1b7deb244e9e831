/**
 * Logs what is wrong with the ring: merge findings when they appear and when they are gone, and peers that fell back or left DNS. The number of lines is
 * bounded, and what is beyond is counted in one line. The whole lists are at /api/v1/members and /api/v1/adoption.
 */
import { whoText } from '../adoption/readiness/readiness.ts';
import type { Listing } from '../policy/ring-pods.ts';
import { alarmText, type MergeAlarm, type MergeWarning, PARTING_TEXT, warningText } from '../ring/merged-rings.ts';
import type { Log } from './log.ts';

/** New findings of one kind that are logged at a time. If a whole cluster merges at once, its first members show who brought it. */
export const FINDING_LINES_MAX = 5;

/** The present findings of a fence. */
interface Findings {
  alarms(nowMs: number): readonly MergeAlarm[];
  warnings(nowMs: number): readonly MergeWarning[];
}

export interface MergeLog {
  /** Logs what changed since the last look. */
  look(findings: Findings, nowMs: number): void;
}

/** What tells one alarm from another, whichever fence found it. */
export function alarmKey({ name, address, port }: MergeAlarm): string {
  return JSON.stringify([name, address, port]);
}

export function warningKey({ kind, name, address, key }: MergeWarning): string {
  return JSON.stringify([kind, name, address, key]);
}

/** The log of one fence's findings. */
export function createMergeLog(fence: string, log: Pick<Log, 'info' | 'warn' | 'error'>): MergeLog {
  const alarms = createChanges<MergeAlarm>(
    alarmKey,
    (alarm) => log.error({ fence, finding: 'merge_alarm' }, alarmText(alarm)),
    (more) => log.error({ fence, finding: 'merge_alarm', more }, `RINGS MERGE: ${more} more members of other clusters`),
    (gone) => log.info({ fence, gone }, `${gone} merge alarms ended`),
  );
  const warnings = createChanges<MergeWarning>(
    warningKey,
    (warning) => log.warn({ fence, finding: 'merge_warning', kind: warning.kind }, warningText(warning)),
    (more) =>
      log.warn({ fence, finding: 'merge_warning', more }, `${more} more members or instances outside the rules`),
    (gone) => log.info({ fence, gone }, `${gone} merge warnings ended`),
  );
  let wasMerged = false;
  return {
    look(findings, nowMs) {
      const [certain, doubtful] = [findings.alarms(nowMs), findings.warnings(nowMs)];
      alarms(certain);
      warnings(doubtful);
      const isFromOtherRing = ({ broughtBy, fromOtherRing }: MergeWarning) =>
        broughtBy !== undefined || fromOtherRing === true;
      const isMerged = certain.length > 0 || doubtful.some(isFromOtherRing);
      // This line has no field `finding`, because people count merged members by that field.
      if (isMerged && !wasMerged) log.error({ fence }, PARTING_TEXT);
      wasMerged = isMerged;
    },
  };
}

/** Returns a function that compares each list of findings with the one before. The ring bounds the lists, and so what is kept here. */
function createChanges<Finding>(
  keyOf: (finding: Finding) => string,
  sayNew: (finding: Finding) => void,
  sayMore: (count: number) => void,
  sayGone: (count: number) => void,
): (current: readonly Finding[]) => void {
  let known = new Set<string>();
  return (current) => {
    const keys = current.map(keyOf);
    const fresh = current.filter((_, i) => !known.has(keys[i] ?? ''));
    for (const finding of fresh.slice(0, FINDING_LINES_MAX)) sayNew(finding);
    if (fresh.length > FINDING_LINES_MAX) sayMore(fresh.length - FINDING_LINES_MAX);
    const now = new Set(keys);
    const gone = [...known].filter((key) => !now.has(key)).length;
    if (gone > 0) sayGone(gone);
    known = now;
  };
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

/** The words of the line, `FALL-BACK: WHO sent the label …`, for one peer and for several. */
interface PeerWords {
  readonly title: string;
  readonly one: string;
  readonly many: string;
}

export const FELL_BACK: PeerWords = {
  title: 'FALL-BACK',
  one: 'sent the label and now sends frames without it',
  many: 'sent the label and now send frames without it',
};

/** For peers that are no longer listed as members. */
export const LEFT: Readonly<Record<Listing, PeerWords>> = {
  dns: {
    title: 'LEFT DNS',
    one: 'left DNS, and the app goes on sending to it; another may have the address by now',
    many: 'left DNS, and the app goes on sending to them',
  },
  pods: {
    title: 'POD GONE',
    one: 'is no pod of the ring any more, and the app goes on sending to it; another may have the address by now',
    many: 'are no pods of the ring any more, and the app goes on sending to them',
  },
  both: {
    title: 'NO LONGER LISTED',
    one: "left DNS or the ring's pods, and the app goes on sending to it; another may have the address by now",
    many: "left DNS or the ring's pods, and the app goes on sending to them",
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
