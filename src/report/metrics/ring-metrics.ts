/**
 * The metrics of `ringfence gateway`: by ring, because one fence has hundreds of series and a node up to a hundred pods. Names are those of
 * fence-metrics.ts, with fewer labels and `ring` in place of `fence`. It is not called `cluster`, because that is how most Prometheus servers name the
 * Kubernetes cluster.
 */

import { shareAnswers } from '../../control/probe/shared-answers.ts';
import { countSuspects, foreignAmong } from '../../control/ring/findings.ts';
import { countLiving } from '../../control/ring/members.ts';
import type { RingReport } from '../../control/ring/report.ts';
import { RING_FOREIGN_LABELS_MAX } from '../../control/ring/ring.ts';
import type { Rings } from '../../control/ring/rings.ts';
import { type GatewayState, POD_STATES } from '../../control/telemetry/gateway-state.ts';
import { countKnocks } from '../../control/telemetry/knock-counts.ts';
import { FORWARD_BUCKETS_SECONDS } from '../../core/policy/counters.ts';
import { STAGES } from '../../core/policy/stage.ts';
import type { LastReload } from '../../inputs/config/reload.ts';
import { absenceMetrics } from './absence-metrics.ts';
import { CLUSTER_METRICS } from './cluster-metrics.ts';
import { wouldRejectOccurs } from './expected-series.ts';
import { kernelPathMetrics } from './kernel-path-metrics.ts';
import {
  addProcessMetrics,
  countEach,
  createPage,
  histogram,
  type Labels,
  type MetricSpec,
  type MetricsPage,
  type MetricValue,
  one,
  oneEach,
} from './metrics-page.ts';

/** Series that a ring can have when every counter has counted. */
export const RING_SERIES_MAX = 160;

/** Creates the metrics page of a gateway, whose rings come and go. */
export function createRingMetrics(
  rings: Pick<Rings, 'reports'>,
  gateway: GatewayState,
  version: string,
  lastReload?: () => LastReload,
): MetricsPage {
  const page = createPage();
  let reports: readonly RingReport[] = [];
  for (const spec of RING_METRICS) {
    page.add(spec, () =>
      reports.flatMap((report) =>
        spec.read(report).map((value) => ({ ...value, labels: { ring: report.id, ...value.labels } })),
      ),
    );
  }
  for (const spec of GATEWAY_METRICS) page.add(spec, () => [...spec.read(gateway)]);
  addProcessMetrics(page, version, lastReload);
  const render = async (): Promise<string> => {
    reports = await rings.reports();
    // A report lists every member, so it is not kept until the next scrape.
    return page.render().finally(() => {
      reports = [];
    });
  };
  // Scrapes that overlap get the same page, so that they cannot pile up work or see counters run backwards.
  const once = shareAnswers<string>();
  return { contentType: page.contentType, render: () => once('', render) };
}

/** The label `ring` is added to each. Rows that begin with their first count are marked so in docs/metrics.md. */
export const RING_METRICS: readonly MetricSpec<RingReport>[] = [
  {
    name: 'ringfence_fences',
    type: 'gauge',
    help: 'Fences in front of members of the ring on this node.',
    read: ({ fences }) => [one(fences.length)],
  },
  {
    name: 'ringfence_app_up',
    type: 'gauge',
    help: 'How many of these fences reached their app when it was last tried.',
    read: ({ fences }) => [one(fences.filter(({ isAppUp }) => isAppUp).length)],
  },
  {
    name: 'ringfence_stage',
    type: 'gauge',
    help: 'How many of these fences are at the stage.',
    read: ({ fences }) =>
      countEach(
        'stage',
        STAGES,
        fences.map(({ stage }) => stage),
      ),
  },
  {
    name: 'ringfence_ready_to_advance',
    type: 'gauge',
    help: 'How many of these fences are below the stage and could safely enter it, by what is known of every member.',
    read: ({ fences }) =>
      STAGES.filter((to) => to !== 'observe').map((to) =>
        one(fences.filter(({ safeStages }) => safeStages.includes(to)).length, { to }),
      ),
  },
  {
    name: 'ringfence_merge_alarms',
    type: 'gauge',
    help: 'Members of the ring that are known to belong to another cluster. Each is proof of a merge.',
    read: ({ inspects, alarms }) => (inspects ? [one(alarms.length)] : []),
  },
  {
    name: 'ringfence_merge_warnings',
    type: 'gauge',
    help: 'Members and ring instances that have looked foreign for longer than admit.grace.',
    read: ({ inspects, warnings }) => (inspects ? [one(warnings.length)] : []),
  },
  {
    name: 'ringfence_split_members',
    type: 'gauge',
    help: 'Listed members that run and are not in the ring, because it is split.',
    read: ({ inspects, split }) => (inspects ? [one(split?.apart.length ?? 0)] : []),
  },
  {
    name: 'ringfence_foreign_instances',
    type: 'gauge',
    help: "Instances in dskit's rings that have the name and address of another ring's member.",
    read: ({ inspects, oddInstances }) => (inspects ? [one(foreignAmong(oddInstances).length)] : []),
  },
  {
    name: 'ringfence_merge_suspects',
    type: 'gauge',
    help: 'Members and ring instances that may be foreign: those with a merge warning, and those that another cluster claims.',
    read: (report) => (report.inspects ? [one(countSuspects(report))] : []),
  },
  {
    name: 'ringfence_members_key_mismatch',
    type: 'gauge',
    help: "Members that cannot join, because they and an app cannot decrypt each other's gossip.",
    read: ({ inspects, otherKeys }) => (inspects ? [one(otherKeys.length)] : []),
  },
  {
    name: 'ringfence_members_belonging',
    type: 'gauge',
    help: "Living members of the ring, by whether they are known to be its own or another cluster's.",
    read: ({ inspects, members }) => (inspects ? oneEach('belongs', countLiving(members)) : []),
  },
  {
    name: 'ringfence_members',
    type: 'gauge',
    help: 'Members of the ring on all nodes, by state, according to the fence that knows the most living members.',
    read: ({ memberStates }) => oneEach('state', memberStates),
  },
  {
    name: 'ringfence_knocks_total',
    type: 'counter',
    help: 'Inbound frames that were rejected for their label or sender, or passed only because the stage was observe.',
    read: ({ counters }) => [one(countKnocks(counters))],
  },
  {
    name: 'ringfence_foreign_frames_total',
    type: 'counter',
    help: `Frames by foreign label, escaped, for ${RING_FOREIGN_LABELS_MAX} labels at a time; too low in a flood.`,
    read: ({ foreignLabels }) => foreignLabels.map(({ label, count }) => one(count, { label })),
  },
  {
    name: 'ringfence_foreign_peers',
    type: 'gauge',
    help: 'Peer addresses that showed a foreign label within the memory window.',
    read: ({ foreignPeers }) => [one(foreignPeers.size)],
  },
  {
    name: 'ringfence_gossip_keys_mismatch',
    type: 'gauge',
    help: "How many of these fences have gossip keys that cannot decrypt the ring's gossip.",
    read: ({ fences }) => [one(fences.filter(({ hasWrongKeys }) => hasWrongKeys).length)],
  },
  {
    name: 'ringfence_frames_total',
    type: 'counter',
    help: 'Frames (gossip packets and streams) by label state and verdict.',
    read: ({ counters }) =>
      summed(counters.frames, ({ labelState, verdict }) => ({ label_state: labelState, verdict })),
  },
  {
    name: 'ringfence_frame_bytes_total',
    type: 'counter',
    help: 'Bytes of passing frames, as read from their sender.',
    read: ({ counters }) => [one(counters.bytes.reduce((sum, { value }) => sum + value, 0))],
  },
  {
    name: 'ringfence_rejected_total',
    type: 'counter',
    help: 'Rejected frames by reason.',
    read: ({ counters }) => summed(counters.rejected, ({ reason }) => ({ reason })),
  },
  {
    name: 'ringfence_would_reject_total',
    type: 'counter',
    help: 'Frames that a later stage would have rejected, an upper bound on the traffic that it would block.',
    read: ({ counters }) =>
      summed(
        counters.wouldReject.filter(({ reason, stage }) => wouldRejectOccurs(reason, stage)),
        ({ reason, stage }) => ({ reason, stage }),
      ),
  },
  {
    name: 'ringfence_would_strand_total',
    type: 'counter',
    help: 'Passing outbound frames that a later stage would send with a label to a peer that has not been seen to accept it.',
    read: ({ counters }) =>
      summed(
        counters.wouldStrand.filter(({ stage }) => stage !== 'observe'),
        ({ stage }) => ({ stage }),
      ),
  },
  {
    name: 'ringfence_fallbacks_total',
    type: 'counter',
    help: 'Unlabelled frames of peers that lately showed the own label: restarted or rolled back.',
    read: ({ counters }) => [one(counters.fallbacks)],
  },
  {
    name: 'ringfence_overload_dropped_total',
    type: 'counter',
    help: 'Frames that passed and could not be delivered.',
    read: ({ counters }) => summed(counters.dropped, ({ reason }) => ({ reason })),
  },
  ...absenceMetrics(({ fences }: RingReport) => fences.flatMap(({ absences }) => absences ?? [])),
  ...kernelPathMetrics(({ fences, counters }: RingReport) => ({
    states: fences.flatMap(({ kernelPath }) => kernelPath ?? []),
    connections: counters.inKernel,
  })),
  {
    name: 'ringfence_quarantined_total',
    type: 'counter',
    help: 'Gossip entries that quarantine removed: alive messages of foreigners, their instances in dskit rings, and their accusations of own members.',
    read: ({ counters }) => oneEach('action', counters.quarantined).filter(({ value }) => value > 0),
  },
  {
    name: 'ringfence_forward_seconds',
    type: 'histogram',
    help: "Time from a passing frame's arrival (a stream: its header's) to its hand-over to the other side.",
    read({ counters: { forward } }) {
      const counts = [...FORWARD_BUCKETS_SECONDS, undefined].map((_, i) =>
        forward.reduce((sum, { buckets }) => sum + (buckets[i] ?? 0), 0),
      );
      const seconds = forward.reduce((sum, { sumSeconds }) => sum + sumSeconds, 0);
      return histogram('ringfence_forward_seconds', {}, FORWARD_BUCKETS_SECONDS, counts, seconds);
    },
  },
];

/** Of the process as a whole. */
export const GATEWAY_METRICS: readonly MetricSpec<GatewayState>[] = [
  {
    name: 'ringfence_gateway_pods',
    type: 'gauge',
    help: 'Selected pods of this node: fenced, waiting for their fence, or skipped (alone).',
    read: (gateway) =>
      countEach(
        'state',
        POD_STATES,
        gateway.pods().map(({ state }) => state),
      ),
  },
  {
    name: 'ringfence_gateway_api_last_answer_timestamp_seconds',
    type: 'gauge',
    help: 'When the watches of the API server were last known to be up to date, in seconds since the epoch; 0 if never.',
    read: (gateway) => [one(gateway.apiServer().lastAnswerMs / 1000)],
  },
  {
    name: 'ringfence_gateway_api_problem',
    type: 'gauge',
    help: '1 while the API server cannot be watched. Admitted pods stay admitted.',
    read: (gateway) => [one(gateway.apiServer().problem === undefined ? 0 : 1)],
  },
  ...CLUSTER_METRICS,
];

/** One series for each set of labels that has counted anything. */
function summed<Row extends { readonly value: number }>(
  rows: readonly Row[],
  labelsOf: (row: Row) => Labels,
): MetricValue[] {
  const sums = new Map<string, MetricValue>();
  for (const row of rows) {
    if (row.value === 0) continue;
    const labels = labelsOf(row);
    const key = Object.values(labels).join();
    sums.set(key, one((sums.get(key)?.value ?? 0) + row.value, labels));
  }
  return [...sums.values()];
}
