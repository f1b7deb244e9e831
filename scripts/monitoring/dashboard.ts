/** The Grafana dashboard: what it asks, row by row. */
import type { Dashboard, Panel, VariableModel } from '@grafana/schema';
import type { VerdictKind } from '../../src/report/findings/row.ts';
import { counts, DATA_SOURCE, GREY, graph, layOut, question } from './panels.ts';
import {
  aggregate,
  BEFORE_A_STEP,
  codesOfVerdict,
  having,
  increaseFromFirst,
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
  withEarlierRelease,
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

const withVerdict = (verdict: VerdictKind): string => having(SCOPE, codesOfVerdict(verdict));

const NOW: readonly Panel[] = [
  question({
    title: 'Is my ring isolated?',
    description:
      'The worst verdict of any fence of the ring. "No merge seen": no member is known as foreign or has a warning, but not all are known to belong, so a merge is not ruled out. "Cannot tell": a fence is of an earlier release, or all apps are down. The panel Findings says why, and `ringfence status` has the names.',
    legend: THE_RING,
    answers: [
      { text: 'A member is cut off', color: 'red', when: withVerdict('cut_off') },
      { text: 'No: merged', color: 'red', when: withVerdict('merged') },
      { text: 'No: split', color: 'red', when: withVerdict('split') },
      { text: 'In doubt', color: 'orange', when: withVerdict('unsure') },
      { text: 'A fence is down', color: 'orange', when: unheard(SCOPE) },
      {
        text: 'No merge seen',
        color: 'blue',
        when: `${withVerdict('no_merge_seen')} unless ${withEarlierRelease(SCOPE)}`,
      },
      { text: 'Yes', color: 'green', when: `${withVerdict('own')} unless ${withEarlierRelease(SCOPE)}` },
      { text: 'Cannot tell', color: GREY, when: FENCES },
    ],
  }),
  counts({
    title: 'Denied frames in the last hour',
    description: 'Inbound frames that were rejected for their label or sender. At observe they are counted, and pass.',
    noValue: 'No data yet',
    queries: { [THE_RING]: `sort_desc(round(sum by (${RING}) (increase(${chosen('ringfence_knocks_total')}[1h]))))` },
  }),
  counts({
    title: 'Who sends foreign frames?',
    description:
      'The most frequent foreign labels of the memory window (10 minutes by default), with their frames since they appeared. `ringfence status` also names senders without a label.',
    noValue: 'No foreign label',
    queries: {
      [`{{label}} → ${THE_RING}`]: `topk(8, sum by (${RING}, label) (${chosen('ringfence_foreign_frames_total')}))`,
    },
  }),
  question({
    title: 'Is it safe to advance?',
    description:
      'Yes only if every fence at the lowest stage of the ring says so. `ringfence status --fleet` names the members that block the step.',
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
      'How many sidecars or gateways have each finding. docs/oncall/findings.md says what a code means, and what to do.',
    queries: {
      [`${THE_RING}: {{code}}`]: `count by (${RING}, code) (${select('ringfence_finding', SCOPE.cluster, 'ring=~"$ring|"')})`,
    },
  }),
  graph('bars', {
    title: 'Rejected frames by reason',
    description: 'Inbound and outbound. docs/reference/metrics.md explains each reason.',
    queries: { [`${THE_RING}: {{reason}}`]: perBar('ringfence_rejected_total', `${RING}, reason`) },
  }),
  graph('bars', {
    title: 'Frames by foreign label',
    description: 'They are rejected from accept on. In a flood this count is too low.',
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
      'An alarm is proof of a foreign member, and a warning is a suspicion. docs/oncall/merged-rings.md says how to part the rings.',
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
    description: 'For each state, the highest count at any fence. A ring should have as many fences as living members.',
    queries: { [`${THE_RING}: {{state}}`]: gauge('ringfence_members'), [`${THE_RING}: fences`]: FENCES },
  }),
  graph('lines', {
    title: 'Passing frames by label',
    description:
      'Packets and streams, by the label that they had when they reached the fence. What an app without labels sends counts as none at every stage.',
    unit: 'pps',
    queries: {
      [`${THE_RING}: {{label_state}}`]: perSecond('ringfence_frames_total', `${RING}, label_state`, 'verdict="pass"'),
    },
  }),
  graph('lines', {
    title: 'Passing bytes',
    description: 'Inbound and outbound, so a frame between two fences counts twice.',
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
    description: 'They could enter that stage without cutting off a member.',
    queries: { [`${THE_RING}: {{to}}`]: gauge('ringfence_ready_to_advance') },
  }),
  graph('bars', {
    title: 'Frames that a later stage would reject',
    description: 'A frame counts once for each such stage.',
    queries: {
      [`${THE_RING}: {{reason}} at {{stage}}`]: perBar('ringfence_would_reject_total', `${RING}, stage, reason`),
    },
  }),
];

const FORWARD_BUCKETS = perSecond('ringfence_forward_seconds_bucket', `${RING}, le`);

const COST: readonly Panel[] = [
  graph('lines', {
    title: 'Latency',
    description: 'From when the fence read a frame until it handed it on.',
    unit: 's',
    queries: {
      [`${THE_RING}: p99`]: `histogram_quantile(0.99, ${FORWARD_BUCKETS})`,
      [`${THE_RING}: median`]: `histogram_quantile(0.5, ${FORWARD_BUCKETS})`,
    },
  }),
  graph('bars', {
    title: 'Frames that were not delivered',
    description: 'The receiver was not there, or the fence was overloaded.',
    queries: { [`${THE_RING}: {{reason}}`]: perBar('ringfence_overload_dropped_total', `${RING}, reason`) },
  }),
  graph('lines', {
    title: 'CPU per process',
    description: '100% is one core. A gateway works for all rings of its node.',
    unit: 'percentunit',
    queries: ofProcesses(`rate(${select('process_cpu_seconds_total', SCOPE.cluster)}[$__rate_interval])`),
  }),
  graph('lines', {
    title: 'Memory per process',
    description: 'Resident memory. A gateway works for all rings of its node.',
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
  description: 'Is my ring isolated, whose frames are denied, and is it safe to advance to the next stage?',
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
    Now: NOW,
    'Rejections and merges': REJECTIONS,
    'Rings and their traffic': RINGS,
    Adoption: ADOPTION,
    'What the fences cost': COST,
  }),
};
