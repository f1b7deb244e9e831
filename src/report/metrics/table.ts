/**
 * The metrics of fences, for sidecars and gateways. A sidecar's series have the label `fence`. A gateway's have `ring` and fewer other labels, because one
 * fence has hundreds of series and a node up to a hundred pods. The label is not called `cluster`, which most Prometheus servers use for the Kubernetes cluster.
 */

import { wallTime } from '../../base/process/clock.ts';
import type { StageOrigin } from '../../control/adoption/stage-guard.ts';
import { canEnter, type FenceState } from '../../control/fence/state.ts';
import { countSuspects, foreignAmong } from '../../control/ring/deviations.ts';
import { countLiving } from '../../control/ring/members.ts';
import type { RingReport } from '../../control/ring/report.ts';
import { countKnocks } from '../../control/telemetry/knock-counts.ts';
import type { PeerRecord } from '../../core/gossip/peers.ts';
import { type Counts, FORWARD_BUCKETS_SECONDS, type TrafficClass } from '../../core/policy/counters.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import type { SourceStatus } from '../../inputs/discovery/resolver.ts';
import type { OpenCounts } from '../../proxy/contract.ts';
import type { Finding } from '../findings/finding.ts';
import { classOccurs, reasonOccurs, stateOccurs, wouldRejectOccurs } from './expected-series.ts';
import {
  countEach,
  histogram,
  type Labels,
  type MetricHead,
  type MetricSpec,
  type MetricValue,
  maybeOne,
  one,
  oneEach,
} from './metrics-page.ts';

/** A ring at one scrape, as far as this process guards it. */
export interface RingScrape extends RingReport {
  readonly states: readonly FenceState[];
  readonly findings: readonly Finding[];
}

/** A sidecar's fence at one scrape. It is read as a ring that has only this fence. */
export interface FenceScrape extends RingScrape {
  readonly fence: FenceState;
  readonly counts: OpenCounts;
}

type Read<Scrape> = MetricSpec<Scrape>['read'];

/** `read` serves sidecars and gateways alike. Where a sidecar has more labels or series, each has its own function. */
export type Metric = MetricHead &
  (
    | { readonly read: Read<RingScrape> }
    | { readonly ofFence: Read<FenceScrape>; readonly ofRing: Read<RingScrape> | { readonly leftOutBecause: string } }
  );

/** Series that a ring can have at a gateway when every counter has counted, besides its findings. */
export const RING_SERIES_MAX = 170;

const DETAIL = { leftOutBecause: 'it is a detail of one fence, and a ring has room for few series' } as const;
const ONE_WATCH = {
  leftOutBecause: 'one watch serves all rings, and ringfence_gateway_api_problem tells of it',
} as const;

/** Who can change a stage while a fence runs. The state file cannot: it only says where a fence starts. */
const CHANGING_ORIGINS = ['config', 'peers', 'default', 'api', 'auto'] as const satisfies readonly StageOrigin[];

/** Foreign labels on a sidecar's page. They are few, because an attacker can invent any number. */
export const FOREIGN_LABEL_SERIES_MAX = 20;

export const METRICS: readonly Metric[] = [
  {
    name: 'ringfence_fences',
    type: 'gauge',
    help: 'Fences in front of members of the ring. A sidecar has a series for each fence, which names its ring.',
    read: ({ id, fences }) => [one(fences.length, { ring: id })],
  },
  {
    name: 'ringfence_frames_total',
    type: 'counter',
    help: 'Frames (gossip packets and streams) by label state and verdict.',
    ofFence: ({ fence, counters }) =>
      series(
        counters.all.frames,
        (row) => classOccurs(fence, row) && stateOccurs(row, row.labelState),
        (row) => ({ ...classLabels(row), label_state: row.labelState, verdict: row.verdict }),
      ),
    ofRing: ({ counters }) =>
      summed(counters.frames, ({ labelState, verdict }) => ({ label_state: labelState, verdict })),
  },
  {
    name: 'ringfence_frame_bytes_total',
    type: 'counter',
    help: 'Bytes of passing frames, as read from their sender.',
    ofFence: ({ fence, counters }) =>
      counters.bytes
        .filter((row) => row.value > 0 || classOccurs(fence, row))
        .map(({ value, ...where }) => one(value, classLabels(where))),
    ofRing: ({ counters }) => [one(counters.bytes.reduce((sum, { value }) => sum + value, 0))],
  },
  {
    name: 'ringfence_rejected_total',
    type: 'counter',
    help: 'Rejected frames by reason.',
    ofFence: ({ fence, counters }) =>
      series(
        counters.all.rejected,
        (row) => classOccurs(fence, row) && reasonOccurs(fence, row, row.reason),
        (row) => ({ ...classLabels(row), reason: row.reason }),
      ),
    ofRing: ({ counters }) => summed(counters.rejected, ({ reason }) => ({ reason })),
  },
  {
    name: 'ringfence_would_reject_total',
    type: 'counter',
    help: 'Frames that a later stage would have rejected, an upper bound on the traffic that it would block.',
    ofFence: ({ fence, counters }) =>
      series(
        counters.all.wouldReject,
        (row) =>
          wouldRejectOccurs(row.reason, row.stage) && classOccurs(fence, row) && reasonOccurs(fence, row, row.reason),
        (row) => ({ ...classLabels(row), reason: row.reason, stage: row.stage }),
      ).filter(({ labels }) => canEnter(fence, labels['stage'] as Stage)),
    ofRing: ({ counters }) =>
      summed(
        counters.wouldReject.filter(({ reason, stage }) => wouldRejectOccurs(reason, stage)),
        ({ reason, stage }) => ({ reason, stage }),
      ),
  },
  {
    name: 'ringfence_would_strand_total',
    type: 'counter',
    help: 'Passing outbound frames that a later stage would send with a label to a peer that has not been seen to accept it.',
    ofFence: ({ fence, counters }) =>
      counters.wouldStrand
        .filter(({ stage }) => stage !== 'observe' && canEnter(fence, stage))
        .map(({ stage, value }) => one(value, { stage })),
    ofRing: ({ counters }) =>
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
    name: 'ringfence_knocks_total',
    type: 'counter',
    help: 'Inbound frames that were rejected for their label or sender, or passed only because the stage was observe.',
    read: ({ id, counters }) => [one(countKnocks(counters), { ring: id })],
  },
  {
    name: 'ringfence_foreign_frames_total',
    type: 'counter',
    help: 'Frames by foreign label, escaped, for a few labels at a time; too low in a flood.',
    read: ({ id, foreignLabels }) => foreignLabels.map(({ label, count }) => one(count, { ring: id, label })),
  },
  {
    name: 'ringfence_foreign_peers',
    type: 'gauge',
    help: 'Peer addresses that showed a foreign label within the memory window.',
    read: ({ foreignPeers }) => [one(foreignPeers.size)],
  },
  {
    name: 'ringfence_foreign_label_info',
    type: 'gauge',
    help: `Foreign labels rejected within the memory window, escaped, the ${FOREIGN_LABEL_SERIES_MAX} most frequent; always 1.`,
    ofFence: ({ foreignLabels }) => foreignLabels.map(({ label }) => one(1, { label })),
    ofRing: { leftOutBecause: 'ringfence_foreign_frames_total names the labels' },
  },
  {
    name: 'ringfence_peers',
    type: 'gauge',
    help: 'Peer addresses by the label state that they showed last, within the memory window.',
    ofFence: ({ fence, nowMs, peers }) =>
      countEach(
        'label_state',
        ['own', 'none', 'foreign'],
        peers.map((record) => lastShown(record, nowMs, fence.config.memory.windowMs)),
      ),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_ambiguous_peers',
    type: 'gauge',
    help: 'Peer addresses with several members behind them: a foreign label from such an address does not count against them.',
    ofFence: ({ peers }) => [one(peers.filter(({ port, ambiguous }) => port === 0 && ambiguous).length)],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_waiting_frames',
    type: 'gauge',
    help: 'Frames that wait while their unknown peer is looked up, or while a starting fence finds out its stage.',
    ofFence: ({ counts }) => [one(counts.waitingFrames)],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_stage',
    type: 'gauge',
    help: 'Fences that are at the stage.',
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
    help: 'Fences that are below the stage and could safely enter it, by what is known of every member.',
    ofFence: ({ fence, lowest }) =>
      STAGES.filter((to) => to !== 'observe' && canEnter(fence, to)).map((to) =>
        one(Number(lowest.safeStages.includes(to)), { to }),
      ),
    ofRing: ({ fences }) =>
      STAGES.filter((to) => to !== 'observe').map((to) =>
        one(fences.filter(({ safeStages }) => safeStages.includes(to)).length, { to }),
      ),
  },
  {
    name: 'ringfence_stage_changes_total',
    type: 'counter',
    help: 'Changes of the stage while the fence runs, by the new stage and what caused the change.',
    ofFence: ({ fence }) => {
      const made = fence.adoption.machine.changes();
      const count = (to: Stage, origin: StageOrigin) =>
        made.find((change) => change.to === to && change.origin === origin)?.count ?? 0;
      return STAGES.filter((to) => canEnter(fence, to)).flatMap((to) =>
        CHANGING_ORIGINS.map((origin) => one(count(to, origin), { to, origin })),
      );
    },
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_sessions',
    type: 'gauge',
    help: 'Open UDP sessions.',
    ofFence: ({ counts }) => [one(counts.sessions)],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_streams_open',
    type: 'gauge',
    help: 'Open streams.',
    ofFence: ({ counts }) => [
      one(counts.streamsInbound, { direction: 'inbound' }),
      one(counts.streamsOutbound, { direction: 'outbound' }),
    ],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_oversize_packets_total',
    type: 'counter',
    help: 'Passing datagrams that are larger than the MTU once their label is added.',
    ofFence: ({ counters }) => [one(counters.oversize)],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_overload_dropped_total',
    type: 'counter',
    help: 'Frames that passed and could not be delivered.',
    ofFence: ({ counters }) => counters.dropped.map(({ reason, value }) => one(value, { reason })),
    ofRing: ({ counters }) => summed(counters.dropped, ({ reason }) => ({ reason })),
  },
  {
    name: 'ringfence_bypass_dropped_total',
    type: 'counter',
    help: 'Packets that the kernel dropped because no fence took them; absent where the process may not read it (NET_ADMIN).',
    ofFence: ({ fence }) => oneEach('direction', fence.path.bypassDropped?.()),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_away_seconds',
    type: 'gauge',
    help: 'How long within the last hour a fence was down, frozen or short of CPU while the kernel held its ring; absent without the hold.',
    read: ({ fences }) => most(fences.flatMap(({ absences }) => absences ?? []).map(({ ms }) => ms / 1000)),
  },
  {
    name: 'ringfence_away_frames',
    type: 'gauge',
    help: 'Datagrams and connections that the kernel passed unread or dropped in that time; absent without the hold.',
    read({ fences }) {
      const all = fences.flatMap(({ absences }) => absences ?? []);
      const sum = (key: 'passed' | 'dropped') => all.reduce((total, absences) => total + absences[key], 0);
      return all.length === 0 ? [] : oneEach('outcome', { passed: sum('passed'), dropped: sum('dropped') });
    },
  },
  {
    name: 'ringfence_kernel_path_open',
    type: 'gauge',
    help: 'Fences whose kernel path is open, so that they see only a sample of the connections between members.',
    read({ fences }) {
      const paths = fences.flatMap(({ kernelPath }) => kernelPath ?? []);
      return paths.length === 0 ? [] : [one(paths.filter(({ whyClosed }) => whyClosed === undefined).length)];
    },
  },
  {
    name: 'ringfence_kernel_path_connections_total',
    type: 'counter',
    help: 'Connections in either direction that took the kernel path. The counts of frames and bytes do not include them.',
    read: ({ fences, counters }) =>
      fences.some(({ kernelPath }) => kernelPath !== undefined) ? [one(counters.inKernel)] : [],
  },
  {
    name: 'ringfence_flood_guard_active',
    type: 'gauge',
    help: '1 while the kernel drops foreign packets because of a flood (overload_dropped_total, kernel_filter); absent where the kernel cannot filter.',
    ofFence: ({ fence }) => maybeOne(fence.path.floodGuard()),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_table_evictions_total',
    type: 'counter',
    help: 'Entries dropped from bounded tables for newer ones.',
    ofFence: ({ fence, counts }) => {
      const { rejections, foreignLabels, foreignPeers } = fence.rejections.evictions();
      const tables = {
        peers: fence.context.peers.evictions(),
        sessions: counts.sessionEvictions,
        rejections,
        foreign_labels: foreignLabels,
        foreign_peers: foreignPeers,
        ...fence.inspection.gossip?.evictions(),
        sealed_peers: fence.inspection.seals?.evictions() ?? 0,
      };
      return oneEach('table', tables);
    },
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_app_up',
    type: 'gauge',
    help: 'Fences that reached their app when it was last tried.',
    read: ({ fences }) => [one(fences.filter(({ isAppUp }) => isAppUp).length)],
  },
  {
    name: 'ringfence_app_idle',
    type: 'gauge',
    help: 'Fences whose app has never opened its gossip port, and that are within one stage of their ring.',
    read: ({ fences }) => [one(fences.filter(({ isIdle }) => isIdle).length)],
  },
  {
    name: 'ringfence_forward_seconds',
    type: 'histogram',
    help: "Time from a passing frame's arrival (a stream: its header's) to its hand-over to the other side.",
    ofFence: ({ counters }) =>
      counters.forward.flatMap(({ direction, kind, buckets, sumSeconds }) =>
        histogram('ringfence_forward_seconds', { direction, kind }, FORWARD_BUCKETS_SECONDS, buckets, sumSeconds),
      ),
    ofRing({ counters: { forward } }) {
      const counts = [...FORWARD_BUCKETS_SECONDS, undefined].map((_, i) =>
        forward.reduce((sum, { buckets }) => sum + (buckets[i] ?? 0), 0),
      );
      const seconds = forward.reduce((sum, { sumSeconds }) => sum + sumSeconds, 0);
      return histogram('ringfence_forward_seconds', {}, FORWARD_BUCKETS_SECONDS, counts, seconds);
    },
  },
  // DNS: a series for each configured name, from the start.
  {
    name: 'ringfence_admission_dns_last_success_timestamp_seconds',
    type: 'gauge',
    help: 'When a name of admit.dns last answered, seconds since the epoch; 0: never. A gateway has the earliest time of all names.',
    ofFence: ({ fence }) =>
      dnsNames(fence).map(({ name, lastSuccessMs }) => one(wallTime(fence.env.clock, lastSuccessMs) / 1000, { name })),
    ofRing: ({ states }) =>
      least(
        states.flatMap((fence) =>
          dnsNames(fence).map(({ lastSuccessMs }) => wallTime(fence.env.clock, lastSuccessMs) / 1000),
        ),
      ),
  },
  {
    name: 'ringfence_admission_dns_addresses',
    type: 'gauge',
    help: 'Addresses that a name of admit.dns last answered with. A gateway has the lowest count of all names.',
    ofFence: ({ fence }) => dnsNames(fence).map(({ name, addresses }) => one(addresses, { name })),
    ofRing: ({ states }) => least(states.flatMap(dnsNames).map(({ addresses }) => addresses)),
  },
  {
    name: 'ringfence_admission_pods_last_success_timestamp_seconds',
    type: 'gauge',
    help: 'When the watch of admit.pods was last seen to work, seconds since the epoch; 0: it never listed a pod. Known pods stay admitted.',
    ofFence: ({ fence }) =>
      podLists(fence).map(({ lastSuccessMs }) => one(wallTime(fence.env.clock, lastSuccessMs) / 1000)),
    ofRing: ONE_WATCH,
  },
  {
    name: 'ringfence_admission_pods_addresses',
    type: 'gauge',
    help: 'Addresses of the pods that admit.pods selects.',
    ofFence: ({ fence }) => podLists(fence).map(({ addresses }) => one(addresses)),
    ofRing: ONE_WATCH,
  },
  {
    name: 'ringfence_left_dns_peers',
    type: 'gauge',
    help: 'Addresses that left DNS or admit.pods within the memory window and that the app goes on sending to.',
    ofFence: ({ fence }) => [one(fence.adoption.evidence.leftListing().length)],
    ofRing: DETAIL,
  },
  // What inspection finds; absent while it is off.
  {
    name: 'ringfence_members_belonging',
    type: 'gauge',
    help: "Living members of the ring, by whether they are known to be its own or another cluster's.",
    read: ({ inspects, members }) => (inspects ? oneEach('belongs', countLiving(members)) : []),
  },
  {
    name: 'ringfence_members',
    type: 'gauge',
    help: 'Members that gossip names, by state; the dead and the left until they are forgotten.',
    read: ({ memberStates }) => oneEach('state', memberStates),
  },
  {
    name: 'ringfence_merge_alarms',
    type: 'gauge',
    help: 'Members of this ring that are known to belong to another cluster. Each is proof of a merge.',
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
    read: ({ inspects, split, findings }) =>
      inspects ? [one(findings.some(({ code }) => code === 'split') ? (split?.apart.length ?? 0) : 0)] : [],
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
    name: 'ringfence_quarantined_total',
    type: 'counter',
    help: 'Gossip entries that quarantine removed: alive messages of foreigners, their instances in dskit rings, and their accusations of own members.',
    ofFence: ({ counters }) => oneEach('action', counters.quarantined),
    ofRing: ({ counters }) => oneEach('action', counters.quarantined).filter(({ value }) => value > 0),
  },
  {
    name: 'ringfence_inspection_skipped_total',
    type: 'counter',
    help: 'Frames, or the remainder of streams, that were forwarded without being inspected, by reason.',
    ofFence: ({ fence }) => oneEach('reason', fence.inspection.skipped()),
    ofRing: DETAIL,
  },
  // Encrypted gossip.
  {
    name: 'ringfence_sealed_frames_total',
    type: 'counter',
    help: 'Encrypted frames that the keys were tried on, by what decrypted them: a key with the label as associated data, a key without it, or no key. Only with keys.',
    ofFence: ({ fence, counters }) =>
      counters.sealed
        .filter(({ value }) => value > 0 || fence.config.encryption.keyFiles.length > 0)
        .map(({ value, ...labels }) => one(value, labels)),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_resealed_frames_total',
    type: 'counter',
    help: 'Frames that were encrypted again: in the form that their receiver expects, or because quarantine changed them. Only with keys.',
    ofFence: ({ fence, counters }) =>
      counters.resealed
        .filter(({ value }) => value > 0 || fence.config.encryption.keyFiles.length > 0)
        .map(({ value, ...labels }) => one(value, labels)),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_gossip_keys',
    type: 'gauge',
    help: 'Gossip keys in use.',
    ofFence: ({ fence }) => [one(fence.inspection.keys.count())],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_gossip_keys_mismatch',
    type: 'gauge',
    help: "Fences whose gossip keys cannot decrypt the ring's gossip.",
    ofFence: ({ fence }) => maybeOne(fence.inspection.keysMismatch()),
    ofRing: ({ fences }) => [one(fences.filter(({ hasWrongKeys }) => hasWrongKeys).length)],
  },
  {
    name: 'ringfence_sealed_peers',
    type: 'gauge',
    help: 'Peer addresses with encrypted gossip within the memory window: together (the peer and the app can decrypt each other), apart (one of them cannot), unknown.',
    ofFence: ({ fence: { inspection }, nowMs }) =>
      countEach(
        'state',
        ['together', 'apart', 'unknown'],
        (inspection.seals?.peers(nowMs) ?? []).map(({ state }) => state),
      ),
    ofRing: DETAIL,
  },
  // The fence's own certificate; absent where the fence opens no TLS.
  {
    name: 'ringfence_tls_certificate_not_after_seconds',
    type: 'gauge',
    help: 'When the certificate in use expires, seconds since the epoch. Only where the fence terminates TLS.',
    read: ({ states }) => least(states.flatMap(({ tls }) => tls.notAfterMs() ?? []).map((ms) => ms / 1000)),
  },
  {
    name: 'ringfence_tls_problem',
    type: 'gauge',
    help: '1 while a certificate file cannot be used, or the certificate in use has expired, is not valid yet or expires within a day. Only where the fence terminates TLS.',
    read: ({ states }) =>
      most(states.flatMap(({ tls }) => (tls.notAfterMs() === undefined ? [] : Number(tls.problem() !== undefined)))),
  },
];

/** A series for each row that has counted anything, or is expected to. */
function series<Row>(
  { rows, values }: Counts<Row>,
  isExpected: (row: Row) => boolean,
  labels: (row: Row) => Labels,
): MetricValue[] {
  return rows.flatMap((row, i) => {
    const value = values[i] ?? 0;
    return value > 0 || isExpected(row) ? [one(value, labels(row))] : [];
  });
}

function classLabels({ direction, transport, kind }: TrafficClass): Labels {
  return { direction, transport, kind };
}

/** What an address showed last; undefined where it showed nothing within the window, and for records of a single port. */
function lastShown(record: PeerRecord, nowMs: number, windowMs: number): 'own' | 'none' | 'foreign' | undefined {
  const { lastOwnMs, lastNoneMs, lastForeignMs } = record;
  const newest = Math.max(lastOwnMs, lastNoneMs, lastForeignMs);
  if (record.port !== 0 || newest === 0 || nowMs - newest > windowMs) return undefined;
  if (newest === lastOwnMs) return 'own';
  return newest === lastForeignMs ? 'foreign' : 'none';
}

function dnsNames({ adoption }: FenceState): readonly SourceStatus[] {
  return adoption.admission.sources().filter(({ kind }) => kind === 'dns');
}

/** One with `admit.pods`, else none. */
function podLists({ adoption }: FenceState): readonly SourceStatus[] {
  return adoption.admission.sources().filter(({ kind }) => kind === 'pods');
}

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

function least(values: readonly number[]): MetricValue[] {
  return values.length === 0 ? [] : [one(Math.min(...values))];
}

function most(values: readonly number[]): MetricValue[] {
  return values.length === 0 ? [] : [one(Math.max(...values))];
}
