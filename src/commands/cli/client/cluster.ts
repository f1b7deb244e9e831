/** Formats the cluster-wide list of rings that `status` and `watch` print on a gateway. */

import { type Block, paragraph } from '../../../base/terminal/layout.ts';
import { table } from '../../../base/terminal/table.ts';
import { count, toned } from '../../../base/terminal/text.ts';
import type { ClusterRow, Overview } from '../../../report/admin/overview/model.ts';
import { needsAttention } from '../../../report/page/signal-text.ts';
import { type Choice, shortOf } from './overview.ts';
import { type SignalFormat, signalFields, signalsOf } from './signals.ts';

const ROWS_MAX = 12;
const NAME_WIDTH = 9;
/** The maximum number of rings on other nodes whose signals a summary shows. */
const REMOTE_RINGS_MAX = 3;

/** The list is empty if the gateways have no leader. */
export function clusterRows(overview: Overview, ring?: string): readonly ClusterRow[] {
  return (overview.gateway?.cluster?.rings.rows ?? []).filter(({ id }) => ring === undefined || id === ring);
}

/** Returns the chosen rings that have no fence on this node, worst first. */
export function remoteRings(overview: Overview, { ring, fence }: Choice): readonly ClusterRow[] {
  if (fence !== undefined) return [];
  return clusterRows(overview, ring).filter(({ id }) => !overview.rings.some((local) => local.id === id));
}

/** Formats a ring that is known only from the leader's report. */
export function remoteRingLines(ring: ClusterRow, format: SignalFormat): Block[] {
  const heading = toned('strong', `${ring.id}: ${ring.stage ?? 'no fence'}`);
  return [[heading, '; on other nodes; ', shortOf(ring.verdict)], ...signalFields(ring, NAME_WIDTH, format)];
}

/** Formats the first rings on other nodes whose signals need attention. `shown` is the other text on the screen. */
export function remoteSignalParts(overview: Overview, choice: Choice, shown: string): Block[][] {
  return remoteRings(overview, choice)
    .filter((ring) => signalsOf(ring).some(needsAttention))
    .slice(0, REMOTE_RINGS_MAX)
    .map((ring) => remoteRingLines(ring, { shown }));
}

export function clusterLines(overview: Overview, ring?: string): Block[] {
  const { note, rings } = overview.gateway?.cluster ?? {};
  if (note) return [paragraph('', [toned('dim', 'Note: '), note], 2)];
  const rows = clusterRows(overview, ring).slice(0, ROWS_MAX);
  if (rows.length === 0) return [];
  const more = ring === undefined ? (rings?.total ?? 0) - rows.length : 0;
  const cells = rows.map(({ id, app, members, fenced, stage, goal, verdict, isOutdated }) => [
    id,
    app,
    `${fenced} of ${members}`,
    isOutdated ? `${stage} on this node` : (stage ?? '-'),
    goal ?? '-',
    shortOf(verdict),
  ]);
  return [
    toned('strong', 'On all nodes:'),
    table({ heads: ['RING', 'APP', 'FENCED', 'STAGE', 'GOAL', 'VERDICT'], keys: ['RING', 'VERDICT'], rows: cells }),
    ...(more > 0 ? [`  and ${count(more, 'more ring')}; see kubectl get gossiprings -A`] : []),
    ...(ring === undefined ? [] : rows.flatMap(({ progress }) => (progress === null ? [] : paragraph('  ', progress)))),
  ];
}
