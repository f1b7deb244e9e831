/**
 * Formats a gateway for `ringfence status --verbose`: pods that have a problem or no fence, and then each ring with its
 * next step, merged rings first.
 */

import { groupBy } from '../../../base/process/group-by.ts';
import { type Block, field, paragraph } from '../../../base/terminal/layout.ts';
import { count, type Text, toned } from '../../../base/terminal/text.ts';
import { trafficText } from '../../../control/adoption/readiness/texts.ts';
import { STAGES, type Stage } from '../../../core/policy/stage.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import type { Overview, RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { textBesideSignals } from '../../../report/page/signal-text.ts';
import { type Fields, fieldsOf, listOf, noSuchRing, textOf } from '../client/admin.ts';
import { findingsAt, findingText, problemsBesidePods } from '../client/findings.ts';
import { type Choice, chosenRings, chosenVerdict } from '../client/overview.ts';
import { signalFields } from '../client/signals.ts';
import { belongingLines, firstOf, namesText, readinessTone, waitSuffix } from './findings.ts';
import { stepLines } from './ring-summary.ts';

/** The maximum number of lines in a list of pods. The rest are only counted, and --json has all of them. */
const POD_LINES = { max: 12, flag: '--json' };
/** The maximum number of reasons to list when the next stage change is blocked. `ringfence stage` lists all of them. */
const AGAINST_MAX = 2;
/** The maximum number of rejected peers to list per ring. /api/v1/rejections has all of them. */
const PEERS_MAX = 3;
const NAME_WIDTH = 9;

/**
 * `gateway` is the `gateway` field of the response from /api/v1/status. Throws a CliError if the chosen ring does not
 * exist.
 */
export function gatewayParts(
  gateway: Fields,
  overview: Overview | undefined,
  choice: Choice,
  nowMs: number,
): (readonly Block[])[] {
  const { ring } = choice;
  const isMeant = (name: unknown) => ring === undefined || name === ring;
  const all = listOf(gateway['rings']).map(fieldsOf);
  const rings = all.filter(({ name }) => isMeant(name)).sort((a, b) => Number(hasAlarms(b)) - Number(hasAlarms(a)));
  if (ring !== undefined && rings.length === 0) {
    throw noSuchRing(
      ring,
      all.map(({ name }) => name),
    );
  }
  const away = textOf(fieldsOf(gateway['away'])['note']);
  const judged = ({ name }: Fields) => chosenRings(overview, { ring: String(name) })[0];
  return [
    [
      nodeHeading(gateway, ring),
      apiServerLine(fieldsOf(gateway['apiServer']), nowMs),
      ...(away === undefined ? [] : [paragraph('', findingText({ code: 'was_away', text: away }), 2)]),
    ],
    ...podParts(gateway, ring, POD_LINES),
    ...rings.map((one) => ringLines(one, judged(one), chosenVerdict(overview, choice))),
  ];
}

/** Returns the pods of `ring`, or all pods if it is undefined. */
function podsOf(gateway: Fields, ring: string | undefined): readonly Fields[] {
  return listOf(gateway['pods'])
    .map(fieldsOf)
    .filter((pod) => ring === undefined || listOf(pod['rings']).includes(ring));
}

export function nodeHeading(gateway: Fields, ring: string | undefined): Text {
  const pods = podsOf(gateway, ring);
  const fenced = pods.filter(({ state }) => state === 'fenced').length;
  const rings = ring === undefined ? listOf(gateway['rings']).length : 1;
  const figures = `${fenced} of ${count(pods.length, 'pod')} fenced, in ${count(rings, 'ring')}`;
  return toned('strong', `node ${textOf(gateway['node'])}: ${figures}`);
}

/** How long a list of pods may be, and the flag that shows more. */
interface PodLines {
  readonly max: number;
  readonly flag: string;
}

/** The pods that have a problem, those without a fence, and those that do not gossip. */
export function podParts(gateway: Fields, ring: string | undefined, bound: PodLines): (readonly Block[])[] {
  const pods = podsOf(gateway, ring);
  const troubled = pods
    .filter(({ state }) => state === 'fenced')
    .flatMap((pod) => listOf(pod['problems']).map((what) => [pod['name'], what] as const));
  const idle = pods.filter((pod) => pod['idle'] !== undefined).map((pod) => [pod['name'], pod['idle']] as const);
  const without = pods.filter(({ state }) => state !== 'fenced').map(({ name, why }) => [name, why] as const);
  return [
    ...(pods.length === 0 && fieldsOf(gateway['apiServer'])['isKnown'] === true ? [[NO_PODS]] : []),
    ...podList(toned('warn', 'Fenced, but with a problem:'), troubled, bound),
    ...podList(toned('warn', 'Without a fence:'), without, bound),
    ...podList('Fenced and idle:', idle, bound),
  ];
}

const NO_PODS = [
  'No pod on this node matches gateway.selector or a known app. To list the members in the cluster, run: ',
  toned('command', 'ringfence gateway --dry-run -c FILE'),
];

function hasAlarms({ mergeAlarms }: Fields): boolean {
  return Number(fieldsOf(mergeAlarms)['total']) > 0;
}

/**
 * Formats one ring. `ring` comes from the gateway's status, and `judged` is that ring's entry in the overview. `said`
 * is the verdict that was already printed at the top of the output.
 */
function ringLines(ring: Fields, judged: RingOverview | undefined, said: Verdict | undefined): readonly Block[] {
  const { total, fenced } = fieldsOf(ring['pods']);
  const alarms = fieldsOf(ring['mergeAlarms']);
  const warnings = fieldsOf(ring['mergeWarnings']);
  const doubt = textOf(ring['doubt']);
  const rejected = fieldsOf(ring['rejected']);
  const peers = listOf(rejected['shown']).slice(0, PEERS_MAX);
  return [
    [
      toned('strong', `${textOf(ring['name'])}: ${stageText(fieldsOf(ring['stages']))}`),
      `; ${textOf(fenced)} of ${count(Number(total), 'pod')} fenced`,
    ],
    ...belongingLines(judged, said, NAME_WIDTH),
    ...(judged ? signalFields(judged, NAME_WIDTH, { shown: textBesideSignals(judged), isVerbose: true }) : []),
    ...problemsBesidePods(judged).map((text) => line(toned('bad', 'PROBLEM'), text)),
    ...findings(toned('bad', 'ALARM'), alarms),
    ...findings(toned('warn', 'warning'), warnings),
    ...(hasAlarms(ring) ? toDoLines(judged) : []),
    ...(doubt === undefined ? [] : [line(toned('warn', 'warning'), doubt)]),
    ...nextLines(ring, judged),
    ...noteLines('', fieldsOf(ring['next'])['marksNote']),
    ...peers.map((row) => rejectedLine(fieldsOf(row), fieldsOf(ring['stages']))),
    ...moreLine({ total: rejected['total'], shown: peers }),
    ...[...findingsAt(judged ?? {}, 'warning'), ...findingsAt(judged ?? {}, 'note')].map((one) =>
      line('note', findingText(one)),
    ),
  ];
}

function noteLines(head: string, note: unknown): readonly Block[] {
  const text = textOf(note);
  return text === undefined ? [] : [line(head, text)];
}

/**
 * The advice for separating merged rings. On a gateway, quarantine needs no allowlist, because the gateway knows each
 * ring's pods.
 */
const SPLIT_ADVICE =
  'annotate the pods or their namespace with ringfence.dev/quarantine=on, and advance to accept (docs/oncall/merged-rings.md)';

function toDoLines(judged: RingOverview | undefined): readonly Block[] {
  if (!judged?.merge?.certain) return [line('to do', SPLIT_ADVICE)];
  return [line('to do', `${judged.merge.remedy.head}.`), ...stepLines(judged.merge)];
}

function line(head: Text, text: Text): Block {
  return field(head, text, NAME_WIDTH);
}

/** Formats the stages as "accept", or as "observe to accept (3 at observe, 7 at accept)". */
function stageText(stages: Fields): string {
  const found = STAGES.filter((stage) => typeof stages[stage] === 'number');
  const [lowest, second] = found;
  if (lowest === undefined) return 'no fence';
  if (second === undefined) return lowest === 'observe' ? 'observe (rejects nothing yet)' : lowest;
  return `${lowest} to ${found.at(-1)} (${found.map((stage) => `${textOf(stages[stage])} at ${stage}`).join(', ')})`;
}

function findings(head: Text, found: Fields): readonly Block[] {
  return [...listOf(found['shown']).map((text) => line(head, textOf(text) ?? '')), ...moreLine(found)];
}

function moreLine({ total, shown }: Fields): readonly Block[] {
  const more = typeof total === 'number' ? total - listOf(shown).length : 0;
  return more > 0 ? [line('', `and ${more} more`)] : [];
}

/** Describes the ring's next stage change: whether it is safe, or what it is waiting for. */
function nextLines(ring: Fields, judged: RingOverview | undefined): readonly Block[] {
  const next = fieldsOf(ring['next']);
  const to = textOf(next['to']);
  if (to === undefined) return [];
  const waitsFor = textOf(next['waitsFor']);
  if (next['auto'] === true)
    return [line('next', `advances automatically${waitsFor === undefined ? '' : `; ${waitsFor}`}`)];
  if (next['readiness'] === 'safe') {
    const offered = judged?.ladder.next;
    const command =
      offered?.to === to ? offered.command : `ringfence stage ${to} --ring ${shellWord(textOf(ring['name']) ?? '')}`;
    return [line('next', [toned('good', `${to} is safe`), ': ', toned('command', command)])];
  }
  const what =
    next['readiness'] === 'unsafe' ? 'NOT SAFE' : `not known to be safe${waitSuffix(judged?.ladder.next?.wait)}`;
  const { fences, safe, againstTotal } = next;
  const against = listOf(next['against']).slice(0, AGAINST_MAX);
  const some = safe === 0 || safe === fences ? '' : ` for ${Number(fences) - Number(safe)} of ${textOf(fences)} fences`;
  const [first, ...others] = against.map((row) => objectionLine(fieldsOf(row), fences));
  return [
    line('next', [
      toned(readinessTone(next['readiness']), `${to} is ${what}`),
      some,
      first === undefined ? '' : `: ${first}`,
    ]),
    ...others.map((text) => line('', text)),
    ...moreLine({ total: againstTotal, shown: against }),
  ];
}

/**
 * Formats one reason why the next stage change is blocked. If only one or two fences report that reason, the line names
 * those fences.
 */
function objectionLine({ text, fences }: Fields, total: unknown): string {
  const names = listOf(fences).map(textOf);
  const who =
    [1, 2].includes(names.length) && names.length !== total ? ` (reported by the fence of ${names.join(' and ')})` : '';
  return `${textOf(text)}${who}`;
}

function rejectedLine(
  { address, why, directions, reason, label, wouldRejectAt, count: frames }: Fields,
  stages: Fields,
): Block {
  const stage = textOf(wouldRejectAt);
  const isPast = STAGES.findIndex((one) => one in stages) >= STAGES.indexOf(stage as Stage);
  const head = stage === undefined ? 'rejected' : toned('warn', 'allowed');
  const until =
    stage === undefined
      ? ''
      : isPast
        ? `; allowed before the ring reached ${stage}`
        : `; stage ${stage} will reject it`;
  const sent = textOf(label) === '' ? '' : ` with the cluster label "${textOf(label)}"`;
  const ways = listOf(directions).map((direction) => (direction === 'outbound' ? 'to' : 'from'));
  return line(
    head,
    `${textOf(why) ?? textOf(address)}: ${trafficText(Number(frames))} ${ways.join(' and ')} it${sent}, ${textOf(reason)}${until}`,
  );
}

/** Pods with the same problem share a line. */
function podList(title: Text, rows: readonly (readonly [unknown, unknown])[], { max, flag }: PodLines): Block[][] {
  if (rows.length === 0) return [];
  const lines = [...groupBy(rows, ([, what]) => textOf(what) ?? '')].map(([what, pods]) =>
    paragraph('  ', `${namesText(pods.map(([name]) => textOf(name) ?? '-'))}: ${what}`, 4),
  );
  return [[title, ...firstOf(lines, max, (more) => `  and ${more} more; see ${flag}`)]];
}

function apiServerLine({ isKnown, lastAnswer, problem }: Fields, nowMs: number): Text {
  const why = textOf(problem);
  const at = textOf(lastAnswer);
  const heard =
    at === undefined
      ? 'no response yet'
      : `last response ${Math.max(0, Math.round((nowMs - Date.parse(at)) / 1_000))} s ago`;
  if (isKnown !== true)
    return toned('warn', `API server: has not listed the pods yet${why === undefined ? '' : `: ${why}`}`);
  if (why === undefined) return `API server: ok, ${heard}`;
  return [
    toned('bad', 'API server: PROBLEM'),
    `, ${heard}: ${why}. Known pods stay on the allowlist, but new pods on other nodes are not discovered`,
  ];
}
