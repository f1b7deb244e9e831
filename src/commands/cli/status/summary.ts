/**
 * The default form of `ringfence status`, which fits on one screen: the rings that most need attention, a short table,
 * and warnings. All verdicts and their text come from the server's overview. Every list is truncated, and points to
 * where the rest can be found.
 */

import { groups } from '../../../base/process/group-by.ts';
import { type Block, firstOf, paragraph } from '../../../base/terminal/layout.ts';
import { table } from '../../../base/terminal/table.ts';
import { clipped, count, namesText, type Text, toned } from '../../../base/terminal/text.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import type { DowntimeOverview, MemberRow, RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { isBroken, isSound, worstFirst } from '../../../report/verdict/decide.ts';
import { findingsAt, findingText } from '../client/findings.ts';
import { handoverCell } from '../client/handover.ts';
import { belongsText, shortOf } from '../client/overview.ts';
import { signalCell } from '../client/signals.ts';
import { NAME_SHOWN_MAX_CHARS, readinessTone } from './findings.ts';
import { READINESS, ringLines, type ShownRing } from './ring-summary.ts';

/** The maximum number of rings that get a paragraph. The others have only a row in the table. */
const PARAGRAPHS_MAX = 3;
const RING_ROWS_MAX = 12;
const NOTES_MAX = 5;

interface SummaryOptions {
  /** The overall verdict. It is already printed at the top of the output, so the summary does not repeat it. */
  readonly verdict: Verdict | undefined;
  /** The maximum number of rows in the member table, which replaces the ring table if there is only one ring. */
  readonly membersMax: number;
}

export function summaryParts(all: readonly ShownRing[], { verdict, membersMax }: SummaryOptions): Block[][] {
  const rings = all.toSorted(mostUrgentFirst);
  const [first, second] = rings;
  if (first === undefined) return [];
  if (second === undefined)
    return [ringLines(first, verdict, true), memberTable(first.ring, membersMax), noteLines(rings)];
  // Skip a ring if its paragraph has only the heading, because there is nothing to report.
  const paragraphs = rings.map((ring) => ringLines(ring, verdict, false)).filter((lines) => lines.length > 1);
  return [...paragraphs.slice(0, PARAGRAPHS_MAX), ringTable(rings), noteLines(rings)];
}

function urgencyOf({ verdict, merge, problems, ladder }: RingOverview): number {
  const findings = [
    ladder.advice.kind === 'unknown',
    ladder.advice.kind === 'unsafe',
    !isSound(verdict),
    problems.length > 0,
    merge !== null,
  ];
  return findings.lastIndexOf(true);
}

function mostUrgentFirst({ ring: a }: ShownRing, { ring: b }: ShownRing): number {
  const ofBroken = isBroken(a.verdict) || isBroken(b.verdict) ? worstFirst(a.verdict, b.verdict) : 0;
  return ofBroken || urgencyOf(b) - urgencyOf(a);
}

/** Formats a warning that a fence was recently down. `node` names its node in a report that covers several nodes. */
export function awayLines(away: DowntimeOverview | null | undefined, nowMs: number, node?: string): Block[] {
  if (away === null || away === undefined) return [];
  const ago = agoText(away.until, nowMs);
  const where = node === undefined ? '' : ` on ${node}`;
  return [paragraph('', [toned('warn', 'FENCE DOWNTIME'), `${where}: ${away.head}, until ${ago}. ${away.text}`], 2)];
}

function agoText(time: string, nowMs: number): string {
  const seconds = Math.max(0, Math.round((nowMs - Date.parse(time)) / 1_000));
  return seconds < 120 ? `${seconds} s ago` : `${Math.round(seconds / 60)} min ago`;
}

function ringTable(rings: readonly ShownRing[]): Block[] {
  const rows = rings.map(({ ring }) => [
    ring.cluster,
    shortOf(ring.verdict),
    signalCell(ring),
    ring.ladder.stage,
    nextCell(ring),
    ring.problems.length === 0 ? '' : toned('bad', `${ring.problems.length}`),
  ]);
  const heads = ['RING', 'VERDICT', 'SIGNALS', 'STAGE', 'NEXT', 'PROBLEMS'];
  const more = rings.length - RING_ROWS_MAX;
  return [
    table({ heads, keys: ['RING', 'VERDICT'], rows: rows.slice(0, RING_ROWS_MAX) }),
    ...(more > 0 ? [`  and ${count(more, 'more ring')}; see --verbose`] : []),
    toned('dim', '  Add --ring NAME to show one ring with its members.'),
  ];
}

const REPAIRS: Readonly<Record<string, string>> = {
  cut_off: 'reconnect the member',
  wrong_address: 'correct the address',
  never_met: 'configure peers',
  split: 'rejoin',
};

function nextCell(ring: RingOverview): Text {
  const { merge, problems, verdict } = ring;
  const { next, advice } = ring.ladder;
  if (merge !== null && verdict.code !== 'cut_off')
    return toned('bad', merge.certain ? 'separate the rings' : 'check the warning');
  if (isBroken(verdict)) return toned('bad', REPAIRS[verdict.code ?? ''] ?? 'check the verdict');
  if (next === null) return handoverCell(ring);
  if (advice.kind === 'safe' && (problems.length > 0 || !isSound(verdict))) return next.to;
  return toned(readinessTone(advice.kind), `${next.to}: ${READINESS[advice.kind]}`);
}

/**
 * The server has already sorted the rows. Foreign members, members that may be foreign, and members that block the next
 * stage change come first.
 */
function memberTable({ members }: RingOverview, rowsMax: number): Block[] {
  // A single further member takes no more space than the line that would count it.
  const shown = members.total === rowsMax + 1 ? members.total : rowsMax;
  const rows = members.rows.slice(0, shown).map(memberRow);
  if (rows.length === 0) return [];
  const more = members.total - rows.length;
  const heads = ['MEMBER', 'ADDRESS', 'STATE', 'BELONGS', 'FENCE'];
  return [
    table({ heads, keys: heads.filter((head) => head !== 'ADDRESS'), rows }),
    ...(more > 0 ? [`  and ${count(more, 'more member')}; see --fleet --verbose`] : []),
  ];
}

function memberRow(member: MemberRow): Text[] {
  const { name, state, belongs } = member;
  return [
    clipped(name, NAME_SHOWN_MAX_CHARS),
    formatEndpoint(member),
    toned(state === 'alive' ? undefined : 'warn', state),
    belongsText(belongs),
    fenceCell(member),
  ];
}

/** In a large ring, each fence is polled only every few minutes, so an old response is shown with its age. */
function fenceCell({ fence, fenceHeard = null }: MemberRow): string {
  const isOld = fence !== 'unknown' && fenceHeard !== null && fenceHeard !== 'lately';
  return isOld ? `${fence}, ${agoText(fenceHeard, Date.now())}` : fence;
}

/**
 * Lists each warning once. If a warning affects only some rings, its line names those rings. Findings that are only
 * informational are left for --verbose.
 */
function noteLines(rings: readonly ShownRing[]): Block[] {
  const noted = rings.flatMap(({ ring, fences }) =>
    fences.length === 0 ? [] : findingsAt(ring, 'warning').map((finding) => ({ ...finding, ring: ring.cluster })),
  );
  const lines = groups(noted, ({ text }) => text).map((rows) => {
    const where = rows.length === rings.length ? '' : ` (${namesText(rows.map(({ ring }) => ring))})`;
    return paragraph('', [toned('dim', `Note${where}: `), findingText(rows[0])], 2);
  });
  return firstOf(lines, NOTES_MAX, (more) => `and ${count(more, 'more note')}; see --verbose`);
}
