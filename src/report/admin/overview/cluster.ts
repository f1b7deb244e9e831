/** The whole cluster in a gateway's overview, as the elected gateway has joined it. */
import type { ClusterRing, ClusterState } from '../../../control/telemetry/gateway-state.ts';
import type { ClusterOverview, Knocks, RingOverview, Verdict } from './model.ts';
import { isVerdictKind, type JudgedRing, verdictRank } from './verdict.ts';
import { bounded, nameList, shortName } from './words.ts';

const ROWS_MAX = 200;
const NO_KNOCKS: Knocks = { kind: 'none', head: '', text: '', short: '' };

/** The verdict of all nodes. This node's own counts where it is worse, because it is some seconds newer. */
export function verdictOverCluster(own: Verdict, id: string, cluster: ClusterState | undefined): Verdict {
  const ring = ringsOf(cluster).find((one) => one.id === id);
  return ring === undefined || verdictRank(own.kind) < verdictRank(ring.verdict.kind) ? own : verdictOf(ring);
}

/** This node's rings, and those that only other nodes have. */
export function ringsOverCluster(
  local: readonly RingOverview[],
  cluster: ClusterState | undefined,
): readonly JudgedRing[] {
  const rings = new Map<string, JudgedRing>(local.map((ring) => [ring.id, ring]));
  for (const ring of ringsOf(cluster)) {
    const { verdict = verdictOf(ring), problems = [], knocks: here } = rings.get(ring.id) ?? {};
    const knocks =
      here !== undefined && here.kind !== 'none' ? here : ((ring.knocks as Knocks | undefined) ?? NO_KNOCKS);
    rings.set(ring.id, { cluster: shortName(ring.id), verdict, knocks, problems });
  }
  return [...rings.values()];
}

export function clusterOverview(local: readonly RingOverview[], cluster: ClusterState): ClusterOverview {
  if ('why' in cluster) {
    return {
      leader: null,
      note: `This shows only this node, and each fence judges alone: ${cluster.why}.`,
      rings: { total: 0, rows: [] },
    };
  }
  const rows = cluster.rings
    .map((ring) => ({ ...ring, verdict: local.find(({ id }) => id === ring.id)?.verdict ?? verdictOf(ring) }))
    .sort((a, b) => verdictRank(a.verdict.kind) - verdictRank(b.verdict.kind));
  return {
    leader: cluster.leader,
    note: null,
    rings: bounded(
      rows,
      ROWS_MAX,
      ({ id, app, members, fenced, foreign, stage = null, goal = null, verdict, progress = null }) => {
        return { id, app, members, fenced, foreign, stage, goal, verdict, progress };
      },
    ),
  };
}

/** Silent nodes, and rings that wait for an operator, a sentence each. */
export function clusterProblems(cluster: ClusterState): readonly string[] {
  const rings = ringsOf(cluster);
  const silent = rings.flatMap(({ silentNodes }) => silentNodes).sort();
  return [
    ...(silent.length === 0 ? [] : [`No answer from ${nameList(silent)}, so no ring with pods there advances`]),
    ...rings.flatMap(({ id, progress, isStalled }) => (isStalled ? `${shortName(id)}: ${progress}` : [])),
  ];
}

function ringsOf(cluster: ClusterState | undefined): readonly ClusterRing[] {
  return cluster !== undefined && 'rings' in cluster ? cluster.rings : [];
}

function verdictOf({ verdict }: ClusterRing): Verdict {
  return { ...verdict, kind: isVerdictKind(verdict.kind) ? verdict.kind : 'unsure' };
}
