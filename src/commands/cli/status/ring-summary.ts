/** Formats one ring for the default `ringfence status`: what needs attention, and then what to do next. */

import { oneLine } from '../../../base/process/exit.ts';
import { type Block, field, firstOf } from '../../../base/terminal/layout.ts';
import { count, namesText, type Text, toned } from '../../../base/terminal/text.ts';
import type { FenceStatus } from '../../../control/api/status.ts';
import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import type {
  Arrival,
  Merge,
  NextStep,
  RingOverview,
  UnknownPeer,
  Verdict,
} from '../../../report/admin/overview/model.ts';
import { needsAttention, textBesideSignals } from '../../../report/page/signal-text.ts';
import { isSound } from '../../../report/verdict/decide.ts';
import { problemsBesidePods } from '../client/findings.ts';
import { handoverLines } from '../client/handover.ts';
import { obstacleText } from '../client/obstacles.ts';
import { remedyStepLines, sentenceOf } from '../client/overview.ts';
import { signalFields, signalsOf } from '../client/signals.ts';
import { answerText } from './fence.ts';
import { isSaid, readinessTone } from './findings.ts';

const NAME_WIDTH = 9;
/**
 * The maximum number of lines of each kind: alarms, warnings, problems, reasons that block the next stage change, and
 * notes about that change.
 */
const LINES_MAX = 3;

export const READINESS: Readonly<Record<string, string>> = { safe: 'safe', unsafe: 'NOT SAFE', unknown: 'unknown' };

export interface ShownRing {
  readonly ring: RingOverview;
  /**
   * The status of each fence of this ring that the command's flags select. Empty with `--fleet`, which does not request
   * the status of individual fences.
   */
  readonly fences: readonly FenceStatus[];
  /** The text that follows the ring's name and stage in the heading. */
  readonly subtitle: Text;
  /**
   * The command-line flags that show the ring in full, with every note and every reason that blocks its next stage
   * change.
   */
  readonly detailFlags: string;
  /**
   * Set if the fences' problems were already printed. A gateway's status lists them by pod, before it lists the rings.
   */
  readonly areProblemsListed?: boolean;
  /** Whether to name the good signals too, and to show a healthy verdict. */
  readonly isVerbose?: boolean;
}

/**
 * Formats one ring. `said` is the verdict that was already printed at the top of the output. `isOnly` means that no
 * other ring is shown, which leaves space for the notes about the next stage change.
 */
export function ringLines(shown: ShownRing, said: Verdict | undefined, isOnly: boolean): Block[] {
  const { ring, fences, subtitle, areProblemsListed = false, isVerbose = false } = shown;
  const { verdict, merge, ladder } = ring;
  const hasAlarms = fences.some((fence) => (fence.ring?.mergeAlarms.total ?? 0) > 0);
  const isInDoubt = hasAlarms || !isSound(verdict);
  const needsVerdict =
    isVerbose || isInDoubt || verdict.lastMerge !== undefined || verdict.isRingfenceRuledOut === true;
  const problems = areProblemsListed ? problemsBesidePods(ring) : ring.problems;
  // Beside other rings, the table sums up a healthy ring's signals.
  const showsSignals = isOnly || signalsOf(ring).some(needsAttention);
  return [
    [toned('strong', `${ring.cluster}: ${ladder.stage}`), '; ', subtitle],
    ...(needsVerdict && !isSaid(verdict, said) ? [line('verdict', sentenceOf(verdict))] : []),
    ...(showsSignals
      ? signalFields(ring, NAME_WIDTH, { shown: printedText(shown, needsVerdict || isSaid(verdict, said)), isVerbose })
      : []),
    ...(merge === null ? [] : mergeLines(merge)),
    ...bounded(problems.map((text) => line(toned('bad', 'PROBLEM'), text))),
    ...(isOnly ? dnsLines(shown) : []),
    ...memberLines(shown),
    ...deniedLines(ring),
    ...nextLines(shown, isInDoubt || ring.problems.length > 0, isOnly),
    // Beside other rings, the table sums up the handover. A ring with a problem has more urgent advice.
    ...(isOnly && !isInDoubt ? handoverLines(ring, ladder.stage, NAME_WIDTH) : []),
  ];
}

/** Returns the texts that the summary prints about a ring. Without the fences' status, it prints no warnings. */
function printedText({ ring, fences, isVerbose }: ShownRing, showsVerdict: boolean): string {
  if (!showsVerdict) return ring.problems.join(' ');
  return fences.length > 0 || isVerbose ? textBesideSignals(ring) : [ring.verdict.text, ...ring.problems].join(' ');
}

function line(name: Text, text: Text): Block {
  return field(name, text, NAME_WIDTH);
}

function bounded(lines: readonly Block[], total = lines.length, flags = '--verbose'): Block[] {
  return firstOf(lines, LINES_MAX, (more) => line('', `and ${more} more; see ${flags}`), total);
}

function dnsLines({ fences: [fence] }: ShownRing): Block[] {
  const resolved = (fence?.adoption.dns ?? []).filter(({ origin }) => origin !== undefined);
  return bounded(resolved.map((source) => line('DNS', answerText(source))));
}

function mergeLines({ arrivals, warnings }: Merge): Block[] {
  return [
    ...bounded(arrivals.rows.map(alarmLine), arrivals.total),
    ...bounded(
      warnings.rows.map((text) => line(toned('warn', 'warning'), text)),
      warnings.total,
    ),
  ];
}

function alarmLine({ cluster, members, at, text }: Arrival): Block {
  const names = members.rows.map(({ name }) => name).sort();
  const time = `${at.slice(0, 19).replace('T', ' ')} UTC`;
  return line(
    toned('bad', 'ALARM'),
    `${namesText(names, { total: members.total })} joined from ${cluster} at ${time}. ${text}`,
  );
}

/** Members of this ring that have no fence, or have stopped sending the label. */
function memberLines({ ring, fences }: ShownRing): Block[] {
  const unfenced = ring.members.rows
    .filter((member) => member.fence === 'none' && member.belongs !== 'foreign' && isAliveOrSuspect(member))
    .map(({ name }) => name);
  // Another ring's member may have taken over the address.
  const reused = new Set(ring.outsiders.rows.flatMap(({ address, cluster }) => (cluster ? address : [])));
  const fellBack = fences
    .flatMap(({ adoption }) => adoption.fallbacks)
    .filter(({ address }) => !reused.has(address))
    .map(({ name, address }) => oneLine(name ?? address));
  const names = namesText([...new Set(fellBack)].sort());
  return [
    ...(unfenced.length === 0
      ? []
      : [line(toned('warn', 'no fence'), `No fence responds for ${namesText(unfenced)}.`)]),
    ...(names === ''
      ? []
      : [line(toned('bad', 'NO LABEL'), `${names} sent the cluster label earlier, but then sent gossip without it.`)]),
  ];
}

function deniedLines({ outsiders, knocks, ladder, merge }: RingOverview): Block[] {
  if (outsiders.total === 0) return [];
  const who = ({ name, address, cluster }: UnknownPeer) =>
    `${name === null ? '' : `${name} `}${address} (${cluster === null ? 'no label' : `member of ${cluster}`})`;
  const senders = `Traffic from ${namesText(outsiders.rows.map(who), { total: outsiders.total })}`;
  if (outsiders.rows.every(({ letIn }) => letIn === 0)) return [line('rejected', `${senders}.`)];
  if (knocks.kind === 'let_in' && ladder.stage === 'observe') {
    const outcome = 'Some of this traffic was allowed, because observe does not filter.';
    // A merged ring has its own repair, and accept may be unsafe for it.
    const advice = merge === null ? ' Advance to accept to reject it.' : '';
    return [line(toned('warn', 'allowed'), `${senders}. ${outcome}${advice}`)];
  }
  const outcome = knocks.kind === 'let_in' ? 'allowed' : 'rejected';
  return [line(outcome, `${senders}. Some of this traffic was allowed by a stage below enforce.`)];
}

/**
 * Formats the advice on what to do next. `isTroubled` means that the output has already reported a problem. In that
 * case the advice must not suggest that the ring is healthy, even if the next stage change is safe.
 */
function nextLines(shown: ShownRing, isTroubled: boolean, isOnly: boolean): Block[] {
  const { ring, fences, detailFlags } = shown;
  const { next, advice } = ring.ladder;
  if (ring.merge !== null) return remedyLines(shown, ring.merge);
  // The finding says how to end the split. Until then, no stage is safe.
  if (ring.verdict.code === 'labels_differ') return [];
  if (next === null) return ring.ladder.stage === 'enforce' ? [] : [line('next', sentenceOf(advice))];
  const [waitsFor] = fences.flatMap(({ adoption }) => adoption.waitsFor ?? []).map(oneLine);
  const isDue = advice.kind === 'safe' && !next.auto;
  const { lead, command } = next.viaGossipRing ?? next;
  const notes = next.notes.map((note) => line('', [toned('dim', 'note: '), note]));
  return [
    line('next', [stepText(next, advice.kind, isTroubled), isDue ? [` ${lead} `, toned('command', command)] : '']),
    ...obstacleLines(next, detailFlags),
    ...(isOnly ? bounded(notes, notes.length, detailFlags) : notesPointer(next, detailFlags)),
    ...(next.auto
      ? [line('auto', waitsFor === undefined ? 'advances automatically' : `waiting to enter ${waitsFor}`)]
      : []),
  ];
}

function notesPointer({ to, notes }: NextStep, flags: string): Block[] {
  return notes.length === 0
    ? []
    : [
        line(
          '',
          `The safety check for ${to} has ${count(notes.length, 'note')} (not blocking). For details, add ${flags}`,
        ),
      ];
}

function stepText({ to, wait }: NextStep, readiness: string, isTroubled: boolean): Text {
  if (readiness === 'safe' && isTroubled)
    return `Check the findings above. Advancing to ${to} would not cut off any of your members.`;
  const what = readiness === 'unknown' ? 'not known to be safe' : READINESS[readiness];
  return toned(readinessTone(readiness), `${to} is ${what}${wait === undefined ? '' : ` yet (${wait})`}.`);
}

function obstacleLines({ against }: NextStep, flags: string): Block[] {
  const lines = against.rows.map((obstacle) => {
    const doubt = obstacle.mayBeForeign ? ' (it may be foreign)' : '';
    const cuts = (obstacle.name ?? obstacle.address) === null ? 'would cut off a member: ' : 'would cut off ';
    return line('', [obstacle.cuts ? toned('bad', cuts) : toned('warn', 'unknown: '), obstacleText(obstacle), doubt]);
  });
  return bounded(lines, against.total, flags);
}

/**
 * Formats the advice for a ring that has merged with another: separate the rings. The ring's next stage change is
 * mentioned only if something blocks it.
 */
function remedyLines({ ring: { ladder }, detailFlags }: ShownRing, { remedy }: Merge): Block[] {
  const lines = [
    line('next', [toned('strong', `${remedy.head}.`), ` ${remedy.text}`]),
    ...remedyStepLines(remedy, NAME_WIDTH + 3),
  ];
  const { next, advice } = ladder;
  if (next === null) return lines;
  return [
    ...lines,
    ...(advice.kind === 'safe' ? [] : [line('', stepText(next, advice.kind, true))]),
    ...obstacleLines(next, detailFlags),
    ...notesPointer(next, detailFlags),
  ];
}
