/**
 * Formats one fence for `ringfence status --verbose`: its problems, the next step, and then counters, settings and
 * notes.
 */

import { oneLine } from '../../../base/process/exit.ts';
import { type Block, field } from '../../../base/terminal/layout.ts';
import { count, type Text, type Tone, toned } from '../../../base/terminal/text.ts';
import type { AdoptionStep } from '../../../control/api/adoption.ts';
import type { LabelFallback, ReportedSource } from '../../../control/api/peer-parts.ts';
import { UNREADABLE } from '../../../control/api/read.ts';
import type { AdoptionStatus, FenceStatus } from '../../../control/api/status.ts';
import type { RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import type { Level } from '../../../report/findings/row.ts';
import { findingsAt, findingText } from '../client/findings.ts';
import { handoverLines } from '../client/handover.ts';
import { nameAndAddress } from '../client/obstacles.ts';
import { signalFields } from '../client/signals.ts';
import { belongingLines, readinessTone, stepLines } from './findings.ts';

const NAME_WIDTH = 14;

/** Information about the fence from other API endpoints, if they responded. */
interface Context {
  /** The next stage change, with everything that blocks it. /api/v1/status lists only the first few blockers. */
  readonly step: AdoptionStep | undefined;
  readonly ring: RingOverview | undefined;
  /** The verdict at the top of the output. */
  readonly verdict: Verdict | undefined;
}

export function fenceLines(fence: FenceStatus, { step, ring, verdict }: Context): Block[] {
  const ceiling = fence.ceiling === null ? '' : ` (highest possible stage: ${fence.ceiling})`;
  const noteLines = (level: Level) => findingsAt(fence, level).map((one) => row('note', findingText(one)));
  return [
    [toned('strong', `${fence.name}: ${fence.stage}`), `${ceiling}, `, stateText(fence)],
    row('cluster', fence.cluster),
    ...fence.notReady.map((reason) => row(fence.app.idle ? 'idle' : toned('bad', 'not ready'), reason)),
    ...belongingLines(ring, verdict, NAME_WIDTH),
    ...signalFields(ring, NAME_WIDTH, { shown: [ring?.verdict.text, ...fence.notes].join(' '), isVerbose: true }),
    ...mergeLines(fence, true),
    ...noteLines('problem'),
    ...noteLines('warning'),
    ...fence.foreignLabels.map((one) =>
      row(toned('warn', 'foreign label'), `${one.label} (seen ${count(one.count, 'time')})`),
    ),
    ...adoptionLines(fence.adoption, step, ring),
    ...(ring === undefined ? [] : handoverLines(ring, ring.ladder.stage, NAME_WIDTH)),
    ...figureLines(fence),
    ...kernelFallbackLines(fence),
    ...mergeLines(fence, false),
    ...settingLines(fence),
    ...noteLines('note'),
  ];
}

function stateText({ ready, app }: FenceStatus): Text {
  if (app.idle) return 'idle';
  return ready ? toned('good', 'ready') : toned('bad', 'NOT READY');
}

function row(name: Text, value: Text): Block {
  return field(name, value, NAME_WIDTH);
}

function counts(record: Readonly<Record<string, number>>): string {
  const pairs = Object.entries(record).map(([key, count]) => `${key} ${count}`);
  return pairs.join(', ') || 'none';
}

/**
 * Returns the rows that count merge alarms and merge warnings. If `areFound` is true, returns the rows whose count is
 * above 0. If it is false, returns the rows whose count is 0.
 */
function mergeLines({ ring }: FenceStatus, areFound: boolean): Block[] {
  if (ring === null) return [];
  const lines = (name: string, tone: Tone, { total, shown }: typeof ring.mergeAlarms) => {
    if (total > 0 !== areFound) return [];
    const found = shown.map(({ since, text }) => row('', [toned('dim', since), ` ${text}`]));
    return [row(toned(areFound ? tone : undefined, name), `${total}`), ...found];
  };
  return [...lines('merge alarms', 'bad', ring.mergeAlarms), ...lines('merge warnings', 'warn', ring.mergeWarnings)];
}

function figureLines(fence: FenceStatus): Block[] {
  const { frames, streams, ring, inspectionSkipped } = fence;
  const states = Object.entries(frames).map(([state, total]) => `${state} ${total.pass}/${total.reject}`);
  const lines = [
    row('traffic', `${states.join(', ')} (allowed/rejected)`),
    row('rejected', counts(fence.rejected)),
    row('would reject', `${counts(fence.wouldReject)} (at a later stage)`),
    row('would cut off', `${counts(fence.wouldStrand)} (at a later stage)`),
    row('label stopped', `${fence.fallbacks}`),
    row('dropped', counts(fence.dropped)),
    row(
      'open',
      `${fence.sessions} UDP sessions; connections: ${streams.inbound} inbound, ${streams.outbound} outbound`,
    ),
    row('foreign peers', `${fence.foreignPeers}`),
  ];
  if (Object.keys(inspectionSkipped).length > 0) lines.push(row('not inspected', counts(inspectionSkipped)));
  if (ring === null) return lines;
  const seen = `other clusters' gossip lists ${count(ring.foreignSightings, 'member')}; this ring has ${count(ring.kvKeys, 'KV key')} and ${count(ring.instances, 'hash ring instance')}`;
  return [...lines, row('members', `${counts(ring.members)}; ${seen}`)];
}

/**
 * Returns up to two rows. The first shows how long the fence was down. After recent downtime, a note elsewhere in the
 * output already says this, so the row appears only once that note has expired. The second row shows how many members'
 * gossip arrives with the DSCP mark that fences set.
 */
function kernelFallbackLines({ away, marks }: FenceStatus): Block[] {
  const lines: Block[] = [];
  if (away?.note === null) {
    const frames = `the kernel fallback passed ${away.passed}, dropped ${away.dropped}`;
    lines.push(row('downtime', `${Math.round(away.seconds)} s in the last hour; ${frames}`));
  }
  if (marks) {
    const members = marks.arriving + marks.missing.total;
    if (members > 0) lines.push(row('DSCP marks', `received from ${marks.arriving} of ${count(members, 'member')}`));
  }
  return lines;
}

function settingLines({ app, quarantine, encryption, ...fence }: FenceStatus): Block[] {
  const down = app.idle ? 'idle' : toned('bad', 'DOWN');
  const health = app.up === null ? 'not checked yet' : app.up ? 'up' : down;
  const lines = [
    row('path', `${fence.mode} (${fence.engine}: ${fence.engineReason})`),
    row('app', [
      health,
      `; cluster label settings: app.sends ${app.sends}, app.takes ${app.takes}, wire ${fence.wire}`,
    ]),
    row('allowlist', fence.admissionRules ? 'configured' : toned('warn', 'NO ALLOWLIST: all addresses are allowed')),
  ];
  const { on, foreigners, stripped, dropped } = quarantine;
  if (on)
    lines.push(
      row(
        'quarantine',
        `on: ${foreigners} foreign members are quarantined; removed ${stripped} gossip entries about them, and ${dropped} other messages`,
      ),
    );
  const { keys, reseal, problem } = encryption;
  if (keys > 0) lines.push(row('encryption', [`${keys} keys, reseal ${reseal ? 'on' : 'off'}`, problemText(problem)]));
  return lines;
}

function problemText(problem: string | null): Text {
  return problem === null ? '' : ['; ', toned('warn', oneLine(problem))];
}

function adoptionLines(
  adoption: AdoptionStatus,
  step: AdoptionStep | undefined,
  ring: RingOverview | undefined,
): Block[] {
  const { origin, since, starting, auto, waitsFor, next, fallbacks, ambiguous, dns } = adoption;
  if (origin === UNREADABLE) return [row('stage details', 'not reported, because the fence runs a different version')];
  const unknown = starting ? ['; ', toned('warn', 'STARTING: the stage is not known yet')] : '';
  return [
    ...fallbacks.map(fallbackLine),
    ...(next === null ? [] : nextLines(next, step, ring)),
    ...(auto ? [row('auto', waitsFor === null ? 'on' : `waiting to enter ${oneLine(waitsFor)}`)] : []),
    row('since', [`${since} (${origin})`, unknown]),
    ...dns.map(sourceLine),
    ...(ambiguous > 0 ? [row('ambiguous', `${ambiguous} addresses are shared by several members`)] : []),
  ];
}

const READINESS: Readonly<Record<string, string>> = { safe: 'safe', unsafe: 'NOT SAFE', unknown: 'UNKNOWN' };

function nextLines(
  next: NonNullable<AdoptionStatus['next']>,
  step: AdoptionStep | undefined,
  ring: RingOverview | undefined,
): Block[] {
  const { to, readiness } = next;
  const offered = ring?.ladder.advice.kind === 'safe' && readiness === 'safe' ? ring.ladder.next : null;
  const isDue = offered !== null && offered.to === to && !offered.auto;
  const advice = isDue ? (offered.viaGossipRing ?? offered) : undefined;
  const wait = readiness === 'unknown' ? ring?.ladder.next?.wait : undefined;
  const verdict = `${to} is ${READINESS[readiness] ?? 'unknown'}`;
  return [
    row('next', toned(readinessTone(readiness), wait === undefined ? verdict : `${verdict} (${wait})`)),
    ...stepLines(step ?? next, NAME_WIDTH + 3),
    ...(advice === undefined ? [] : [row('', [`${advice.lead} `, toned('command', advice.command)])]),
  ];
}

function fallbackLine(peer: LabelFallback): Block {
  return row(
    toned('bad', 'NO LABEL'),
    `${nameAndAddress(peer)} stopped sending the cluster label; last unlabelled gossip at ${peer.last}`,
  );
}

function sourceLine(source: ReportedSource): Block {
  const { lastSuccess, problem } = source;
  const head = source.kind === 'pods' ? 'API server' : 'DNS';
  const when = lastSuccess === null ? 'no successful lookup yet' : `last updated ${lastSuccess}`;
  return row(head, [`${answerText(source)}, ${when}`, problemText(problem)]);
}

/** Describes a source's last answer, as in "bravo: 1 address from /etc/hosts (10.0.0.2)". */
export function answerText({ name, addresses, origin, answer = [] }: ReportedSource): string {
  const from = origin === undefined ? '' : ` from ${origin}`;
  const listed = answer.length === 0 ? '' : ` (${answer.join(', ')}${addresses > answer.length ? ', ...' : ''})`;
  return oneLine(`${name}: ${addresses} ${addresses === 1 ? 'address' : 'addresses'}${from}${listed}`);
}
