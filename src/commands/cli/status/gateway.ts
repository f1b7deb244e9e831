/**
 * Formats a gateway for `ringfence status --verbose`: pods that have a problem or no fence, and then each ring with its
 * next step, merged rings first.
 */

import { oneLine } from '../../../base/process/exit.ts';
import { groupBy } from '../../../base/process/group-by.ts';
import { type Block, field, firstOf, paragraph } from '../../../base/terminal/layout.ts';
import { count, namesText, type Text, toned } from '../../../base/terminal/text.ts';
import { trafficText } from '../../../control/adoption/readiness/texts.ts';
import type { PodRow } from '../../../control/api/overview.ts';
import type { GatewayRingStatus, GatewayStatus, RejectedPeer } from '../../../control/api/status.ts';
import type { ApiServerStatus } from '../../../control/api/summaries.ts';
import { STAGES } from '../../../core/policy/stage.ts';
import type { Verdict } from '../../../report/admin/overview/model.ts';
import { atLeast } from '../../../report/findings/words.ts';
import { noSuchRing } from '../client/admin.ts';
import { findingsAt, findingText } from '../client/findings.ts';
import { belongingLines } from './findings.ts';
import { ringLines, type ShownRing } from './ring-summary.ts';

/** The maximum number of lines in a list of pods. The rest are only counted, and --json has all of them. */
const POD_LINES = { max: 12, flag: '--json' };
/** The maximum number of rejected peers to list per ring. /api/v1/rejections has all of them. */
const PEERS_MAX = 3;
const NAME_WIDTH = 9;

/** `rings` are the chosen rings that have a fence. Throws a CliError if the chosen ring does not exist. */
export function gatewayParts(
  gateway: GatewayStatus,
  rings: readonly ShownRing[],
  {
    ring,
    said,
    nowMs,
  }: { readonly ring: string | undefined; readonly said: Verdict | undefined; readonly nowMs: number },
): (readonly Block[])[] {
  const chosen = gateway.rings
    .filter(({ name }) => ring === undefined || name === ring)
    .sort((a, b) => b.mergeAlarms.total - a.mergeAlarms.total);
  const names = gateway.rings.map(({ name }) => name);
  if (ring !== undefined && chosen.length === 0) throw noSuchRing(ring, names);
  const away = gateway.away?.note ?? undefined;
  return [
    [
      nodeHeading(gateway, ring),
      apiServerLine(gateway.apiServer, nowMs),
      ...(away === undefined ? [] : [paragraph('', findingText({ code: 'was_away', text: oneLine(away) }), 2)]),
    ],
    ...podParts(gateway, ring, POD_LINES),
    ...chosen.map((one) =>
      verboseRingLines(
        one,
        rings.find((shown) => shown.ring.id === one.name),
        said,
      ),
    ),
  ];
}

/** Returns the pods of `ring`, or all pods if it is undefined. */
function podsOf(gateway: GatewayStatus, ring: string | undefined): readonly PodRow[] {
  return gateway.pods.filter(({ rings }) => ring === undefined || rings.includes(ring));
}

export function nodeHeading(gateway: GatewayStatus, ring: string | undefined): Text {
  const pods = podsOf(gateway, ring);
  const fenced = pods.filter(({ state }) => state === 'fenced').length;
  const rings = ring === undefined ? gateway.rings.length : 1;
  const figures = `${fenced} of ${count(pods.length, 'pod')} fenced, in ${count(rings, 'ring')}`;
  return toned('strong', `node ${gateway.node}: ${figures}`);
}

/** How long a list of pods may be, and the flag that shows more. */
interface PodLines {
  readonly max: number;
  readonly flag: string;
}

/** The pods that have a problem, those without a fence, and those that do not gossip. */
export function podParts(gateway: GatewayStatus, ring: string | undefined, bound: PodLines): (readonly Block[])[] {
  const pods = podsOf(gateway, ring);
  const problems = pods
    .filter(({ state }) => state === 'fenced')
    .flatMap(({ name, problems }) => problems.map((text) => ({ name, text })));
  const idle = pods.flatMap(({ name, idle }) => (idle === undefined ? [] : { name, text: idle }));
  const without = pods.filter(({ state }) => state !== 'fenced').map(({ name, why }) => ({ name, text: why ?? '' }));
  return [
    ...(pods.length === 0 && gateway.apiServer.isKnown ? [[NO_PODS]] : []),
    ...podList(toned('warn', 'Fenced, but with a problem:'), problems, bound),
    ...podList(toned('warn', 'Without a fence:'), without, bound),
    ...podList('Fenced and idle:', idle, bound),
  ];
}

const NO_PODS = [
  'No pod on this node matches gateway.selector or a known app. To list the members in the cluster, run: ',
  toned('command', 'ringfence gateway --dry-run -c FILE'),
];

/** Adds the members' counts, the rejected peers and the notes to the ring's summary. */
function verboseRingLines(
  { name, pods, stages, rejected }: GatewayRingStatus,
  shown: ShownRing | undefined,
  said: Verdict | undefined,
): readonly Block[] {
  if (shown === undefined) return [[toned('strong', `${name}: no fence`), `; ${count(pods.total, 'pod')}`]];
  const { ring } = shown;
  const peers = rejected.shown.map((peer) => rejectedLine(peer, stages));
  return [
    ...ringLines({ ...shown, isVerbose: true }, said, true),
    ...belongingLines(ring, ring.verdict, NAME_WIDTH),
    ...firstOf(peers, PEERS_MAX, (more) => line('', `and ${more} more`), rejected.total),
    ...[...findingsAt(ring, 'warning'), ...findingsAt(ring, 'note')].map((one) => line('note', findingText(one))),
  ];
}

function line(head: Text, text: Text): Block {
  return field(head, text, NAME_WIDTH);
}

function rejectedLine(peer: RejectedPeer, stages: GatewayRingStatus['stages']): Block {
  const { address, why, directions, reason, label, wouldRejectAt: stage } = peer;
  const sent = label === '' ? '' : ` with the cluster label "${oneLine(label)}"`;
  const ways = directions.map((direction) => (direction === 'outbound' ? 'to' : 'from'));
  const text = `${oneLine(why ?? address)}: ${atLeast(peer)}${trafficText(peer.count)} ${ways.join(' and ')} it${sent}, ${reason}`;
  if (stage === null) return line('rejected', text);
  const isReached = STAGES.findIndex((one) => one in stages) >= STAGES.indexOf(stage);
  const until = isReached ? `allowed before the ring reached ${stage}` : `stage ${stage} will reject it`;
  return line(toned('warn', 'allowed'), `${text}; ${until}`);
}

interface PodRemark {
  readonly name: string;
  readonly text: string;
}

/** Pods with the same problem share a line. */
function podList(title: Text, remarks: readonly PodRemark[], { max, flag }: PodLines): Block[][] {
  if (remarks.length === 0) return [];
  const lines = [...groupBy(remarks, ({ text }) => oneLine(text))].map(([text, pods]) =>
    paragraph('  ', `${namesText(pods.map(({ name }) => name))}: ${text}`, 4),
  );
  return [[title, ...firstOf(lines, max, (more) => `  and ${more} more; see ${flag}`)]];
}

function apiServerLine({ isKnown, lastAnswer, problem }: ApiServerStatus, nowMs: number): Text {
  const why = problem === null ? undefined : oneLine(problem);
  const heard =
    lastAnswer === null
      ? 'no response yet'
      : `last response ${Math.max(0, Math.round((nowMs - Date.parse(lastAnswer)) / 1_000))} s ago`;
  if (!isKnown) return toned('warn', `API server: has not listed the pods yet${why === undefined ? '' : `: ${why}`}`);
  if (why === undefined) return `API server: ok, ${heard}`;
  return [
    toned('bad', 'API server: PROBLEM'),
    `, ${heard}: ${why}. Known pods stay on the allowlist, but new pods on other nodes are not discovered`,
  ];
}
