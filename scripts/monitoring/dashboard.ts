/** The Grafana dashboard: what it asks, row by row. */

import type { Dashboard, Panel, VariableModel } from '@grafana/schema';
import type { VerdictKind } from '../../src/report/findings/row.ts';
import { SIGNAL_NAMES, type SignalName } from '../../src/report/findings/signals/signal.ts';
import { capitalised } from '../../src/report/findings/words.ts';
import { counts, DATA_SOURCE, GREY, graph, layOut, question } from './panels.ts';
import {
  aggregate,
  BEFORE_A_STEP,
  codesOfVerdict,
  having,
  increaseFromFirst,
  inState,
  NEXT_STAGES,
  type PerRing,
  RING,
  type RingGauge,
  ringGauge,
  type Scope,
  safeToEnter,
  select,
  TARGET,
  unheard,
  withRing,
} from './queries.ts';

/** `$namespace` only narrows the list of rings, so that no ring is judged by a part of its fences. */
const SCOPE: Scope = { cluster: 'cluster=~"$cluster"', ring: 'ring=~"$ring"' };
const THE_RING = '{{cluster}} {{ring}}';

/** For metrics that name their ring at sidecars too. */
const chosen = (metric: string): string => select(metric, SCOPE.cluster, SCOPE.ring);

const FENCES = `sum by (${RING}) (${chosen('ringfence_fences')})`;

const perRing: PerRing = (metric, matcher) => ringGauge(SCOPE, metric, matcher, RING);
const gauge = (metric: RingGauge): string => ringGauge(SCOPE, metric);

function perSecond(metric: string, by: string, matcher = ''): string {
  return aggregate(
    'sum',
    by,
    withRing(SCOPE, metric, matcher, (selector) => `rate(${selector}[$__rate_interval])`),
  );
}

function perBar(metric: string, by: string): string {
  const atSidecars = (selector: string) => `increase(${selector}[$__interval])`;
  const atGateways = (selector: string) => increaseFromFirst(selector, '$__interval');
  return aggregate('sum', by, withRing(SCOPE, metric, '', atSidecars, atGateways));
}

/** The highest and the mean value among the processes that guard the chosen rings. */
function ofProcesses(expression: string): Record<string, string> {
  const ours = `${expression} and on (${TARGET}) ${chosen('ringfence_fences')}`;
  return { highest: `max(${ours})`, mean: `avg(${ours})` };
}

/** At observe, the same traffic is allowed, and counted as what accept would reject. */
function unlistedInLastHour(metric: string, matcher: string): string {
  const read = (selector: string) => `increase(${selector}[1h])`;
  return aggregate('sum', RING, withRing(SCOPE, metric, `reason="peer_not_admitted"${matcher}`, read));
}

const UNLISTED_TRAFFIC = [
  `${unlistedInLastHour('ringfence_would_reject_total', ', stage="accept"')} > 0`,
  `${unlistedInLastHour('ringfence_rejected_total', '')} > 0`,
].join('\nor ');

const withVerdict = (verdict: VerdictKind): string => having(SCOPE, codesOfVerdict(verdict));

const GOOD_WHEN: Readonly<Record<SignalName, string>> = {
  members: "every listed member is alive in the app's member table, and no foreign one is",
  exchanges: "the app's joins and its connections to live members complete",
  stability: 'no member keeps being suspected',
  harm: 'Ringfence does not keep blocking a member, or an allowlisted address that keeps trying to join',
  coverage: 'no gossip bypasses a fence, except as configured',
  freshness: 'DNS, the API server, the leader and the other nodes have responded recently',
};

const SIGNALS: readonly Panel[] = SIGNAL_NAMES.map((signal) =>
  question({
    title: capitalised(signal),
    description: `Good when ${GOOD_WHEN[signal]}. \`ringfence status\` shows what a bad signal has seen.`,
    legend: THE_RING,
    answers: [
      { text: 'Bad', color: 'red', when: inState(SCOPE, signal, 'bad') },
      { text: 'Unknown', color: 'orange', when: `${inState(SCOPE, signal, 'unknown')} or ${unheard(SCOPE)}` },
      { text: 'Good', color: 'green', when: inState(SCOPE, signal, 'good') },
      { text: 'Not measured', color: GREY, when: FENCES },
    ],
  }),
);

const NOW: readonly Panel[] = [
  question({
    title: 'Is my ring healthy?',
    description:
      'The worst status that any fence of the ring reports. "No merge seen": no member is known or suspected to be foreign, but some are not confirmed as yours, so a merge is still possible. "Unknown": all apps are down. See the Findings panel for the cause, and `ringfence status` for the affected members.',
    legend: THE_RING,
    answers: [
      { text: 'A member is cut off', color: 'red', when: withVerdict('cut_off') },
      { text: 'No: merged', color: 'red', when: withVerdict('merged') },
      { text: 'No: split', color: 'red', when: withVerdict('split') },
      { text: 'Needs attention', color: 'orange', when: withVerdict('unsure') },
      { text: 'A fence is down', color: 'orange', when: unheard(SCOPE) },
      { text: 'No merge seen', color: 'blue', when: withVerdict('no_merge_seen') },
      { text: 'Yes', color: 'green', when: withVerdict('own') },
      { text: 'Unknown', color: GREY, when: FENCES },
    ],
  }),
  counts({
    title: 'Foreign traffic in the last hour',
    description:
      'Inbound packets and connections that were rejected because of their cluster label or sender. At observe they are counted but allowed.',
    noValue: 'No data yet',
    queries: { [THE_RING]: `sort_desc(round(sum by (${RING}) (increase(${chosen('ringfence_knocks_total')}[1h]))))` },
  }),
  counts({
    title: 'Which clusters send foreign traffic?',
    description:
      'The most frequent foreign cluster labels within memory.window (10 minutes by default), with the packets and connections counted since each first appeared. "(not on the allowlist)" counts the last hour\'s other traffic with such addresses, in both directions.',
    noValue: 'No foreign label',
    queries: {
      [`{{label}} → ${THE_RING}`]: `topk(8, sum by (${RING}, label) (${chosen('ringfence_foreign_frames_total')}))\nor label_replace(round(${UNLISTED_TRAFFIC}), "label", "(not on the allowlist)", "", "")`,
    },
  }),
  question({
    title: 'Is it safe to advance?',
    description:
      "Yes only if every fence at the ring's lowest stage reports that the next stage is safe. `ringfence status --fleet` lists the members that block it.",
    legend: THE_RING,
    answers: [
      { text: 'A fence is down', color: 'orange', when: unheard(SCOPE) },
      { text: 'See the findings first', color: 'orange', when: having(SCOPE, BEFORE_A_STEP) },
      ...NEXT_STAGES.map((to) => ({ text: `Yes, to ${to}`, color: 'blue', when: safeToEnter(perRing, to) })),
      { text: 'Not yet', color: 'orange', when: `${perRing('ringfence_stage', 'stage!="enforce"')} > 0` },
      { text: 'Done: at enforce', color: 'green', when: FENCES },
    ],
  }),
];

const REJECTIONS: readonly Panel[] = [
  graph('steps', {
    title: 'Findings',
    description:
      'How many sidecars or gateways have each finding. docs/oncall/findings.md explains each code and what to do.',
    queries: {
      [`${THE_RING}: {{code}}`]: `count by (${RING}, code) (${select('ringfence_finding', SCOPE.cluster, 'ring=~"$ring|"')})`,
    },
  }),
  graph('bars', {
    title: 'Rejected traffic by reason',
    description: 'Inbound and outbound packets and connections. docs/reference/metrics.md explains each reason.',
    queries: { [`${THE_RING}: {{reason}}`]: perBar('ringfence_rejected_total', `${RING}, reason`) },
  }),
  graph('bars', {
    title: 'Traffic by foreign cluster label',
    description:
      "Packets and connections with another cluster's label. They are rejected at accept or higher. Undercounts during a flood.",
    queries: {
      [`{{label}} → ${THE_RING}`]: aggregate(
        'sum',
        `${RING}, label`,
        increaseFromFirst(chosen('ringfence_foreign_frames_total'), '$__interval'),
      ),
    },
  }),
  graph('steps', {
    title: 'Merge alarms and warnings',
    description:
      'An alarm is a confirmed merge, and a warning is a suspected merge. docs/oncall/merged-rings.md explains how to separate the rings.',
    queries: {
      [`${THE_RING}: alarms`]: gauge('ringfence_merge_alarms'),
      [`${THE_RING}: warnings`]: gauge('ringfence_merge_warnings'),
      [`${THE_RING}: foreign members`]: perRing('ringfence_members_belonging', 'belongs="foreign"'),
    },
  }),
];

const RINGS: readonly Panel[] = [
  graph('steps', {
    title: 'Members and fences',
    description:
      'For each member state, the highest count that any fence reports. A ring should have as many fences as live members.',
    queries: { [`${THE_RING}: {{state}}`]: gauge('ringfence_members'), [`${THE_RING}: fences`]: FENCES },
  }),
  graph('lines', {
    title: 'Allowed traffic by cluster label',
    description:
      'Packets and connections, by the cluster label that they had when they reached the fence. Outbound traffic from an app that sets no label counts as "none" at every stage.',
    unit: 'pps',
    queries: {
      [`${THE_RING}: {{label_state}}`]: perSecond('ringfence_frames_total', `${RING}, label_state`, 'verdict="pass"'),
    },
  }),
  graph('lines', {
    title: 'Allowed bytes',
    description: 'Inbound and outbound, so traffic between two fences counts twice.',
    unit: 'Bps',
    queries: { [THE_RING]: perSecond('ringfence_frame_bytes_total', RING) },
  }),
];

const ADOPTION: readonly Panel[] = [
  graph('steps', {
    title: 'Fences by stage',
    description:
      'The stages are observe, accept, label and enforce. A ring is protected when all its fences are at enforce.',
    queries: { [`${THE_RING}: {{stage}}`]: gauge('ringfence_stage') },
  }),
  graph('steps', {
    title: 'Fences that are ready for a later stage',
    description: 'Fences that could advance to the stage without cutting off a member.',
    queries: { [`${THE_RING}: {{to}}`]: gauge('ringfence_ready_to_advance') },
  }),
  graph('bars', {
    title: 'Traffic that a later stage would reject',
    description: 'A packet or connection counts once for each stage that would reject it.',
    queries: {
      [`${THE_RING}: {{reason}} at {{stage}}`]: perBar('ringfence_would_reject_total', `${RING}, stage, reason`),
    },
  }),
];

const FORWARD_BUCKETS = perSecond('ringfence_forward_seconds_bucket', `${RING}, le`);

const COST: readonly Panel[] = [
  graph('lines', {
    title: 'Latency',
    description: 'Time from receiving a packet or connection to forwarding it.',
    unit: 's',
    queries: {
      [`${THE_RING}: p99`]: `histogram_quantile(0.99, ${FORWARD_BUCKETS})`,
      [`${THE_RING}: median`]: `histogram_quantile(0.5, ${FORWARD_BUCKETS})`,
    },
  }),
  graph('bars', {
    title: 'Undelivered traffic',
    description:
      'Allowed packets and connections that were dropped because the receiver was unreachable or the fence was overloaded.',
    queries: { [`${THE_RING}: {{reason}}`]: perBar('ringfence_overload_dropped_total', `${RING}, reason`) },
  }),
  graph('lines', {
    title: 'CPU per process',
    description: '100% is one core. One gateway serves all rings on its node.',
    unit: 'percentunit',
    queries: ofProcesses(`rate(${select('process_cpu_seconds_total', SCOPE.cluster)}[$__rate_interval])`),
  }),
  graph('lines', {
    title: 'Memory per process',
    description: 'Resident memory. One gateway serves all rings on its node.',
    unit: 'bytes',
    queries: ofProcesses(select('process_resident_memory_bytes', SCOPE.cluster)),
  }),
];

/** Offers the values of the label `name`, sorted, and reads them again when the time range changes. */
function variable(name: string, label: string, ...matchers: readonly string[]): VariableModel {
  return {
    type: 'query',
    name,
    label,
    datasource: DATA_SOURCE,
    query: `label_values(${select('ringfence_fences', ...matchers)}, ${name})`,
    multi: true,
    includeAll: true,
    current: { text: 'All', value: '$__all' },
    refresh: 2,
    sort: 1,
  };
}

export const DASHBOARD: Dashboard = {
  uid: 'ringfence',
  title: 'Ringfence',
  description: 'Is my ring healthy, whose traffic is rejected, and is it safe to advance to the next stage?',
  tags: ['ringfence', 'memberlist'],
  schemaVersion: 39,
  time: { from: 'now-1h', to: 'now' },
  refresh: '1m',
  graphTooltip: 1,
  templating: {
    list: [
      { type: 'datasource', name: 'datasource', label: 'Data source', query: 'prometheus', refresh: 1 },
      // `.*` also matches series without the label.
      { ...variable('cluster', 'Cluster'), allValue: '.*' },
      {
        ...variable('namespace', 'Namespace', SCOPE.cluster),
        allValue: '.*',
        description: 'Lists only the rings that have a sidecar or gateway in this namespace.',
      },
      variable('ring', 'Ring', SCOPE.cluster, 'namespace=~"$namespace"'),
    ],
  },
  panels: layOut({
    Signals: SIGNALS,
    Now: NOW,
    'Rejections and merges': REJECTIONS,
    'Rings and their traffic': RINGS,
    'Stage rollout': ADOPTION,
    'Latency and resource usage': COST,
  }),
};
