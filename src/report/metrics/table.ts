/**
 * The metrics of fences, for sidecars and gateways. A sidecar's series have the Prometheus label `fence`. One fence has
 * hundreds of series, and a node may have a hundred pods. So a gateway's series have the label `ring` instead, and
 * fewer other labels.
 *
 * The `ring` label is not called `cluster`, because most Prometheus servers use that name for the Kubernetes cluster.
 */

import { wallTime } from '../../base/process/clock.ts';
import type { StageOrigin } from '../../control/adoption/stage-guard.ts';
import { canEnter, type FenceState } from '../../control/fence/state.ts';
import { countSuspects, foreignAmong } from '../../control/ring/deviations.ts';
import { countAlive } from '../../control/ring/members.ts';
import type { RingReport } from '../../control/ring/report.ts';
import { countForeignTraffic } from '../../control/telemetry/foreign-traffic-counts.ts';
import type { PeerRecord } from '../../core/gossip/peers.ts';
import { type Counts, FORWARD_BUCKETS_SECONDS, type TrafficClass } from '../../core/policy/counters.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import type { SourceStatus } from '../../inputs/discovery/resolver.ts';
import type { OpenCounts } from '../../proxy/contract.ts';
import type { DecidedRing } from '../verdict/decide.ts';
import { classOccurs, reasonOccurs, stateOccurs, wouldRejectOccurs } from './expected-series.ts';
import {
  countEach,
  histogram,
  type Labels,
  least,
  type MetricHead,
  type MetricSpec,
  type MetricValue,
  maybeOne,
  most,
  one,
  oneEach,
} from './metrics-page.ts';

/** The data of one ring during a scrape, limited to this process's fences. */
export interface RingScrape extends RingReport, DecidedRing {
  readonly states: readonly FenceState[];
}

/** The data of a sidecar's fence during a scrape. The metrics treat it as a ring with only one fence. */
export interface FenceScrape extends RingScrape {
  readonly fence: FenceState;
  readonly counts: OpenCounts;
}

type Read<Scrape> = MetricSpec<Scrape>['read'];

/**
 * A metric with `read` uses that function for both sidecars and gateways. If a sidecar exports more labels or series
 * than a gateway, the metric has two functions instead: `ofFence` for sidecars and `ofRing` for gateways.
 */
export type Metric = MetricHead &
  (
    | { readonly read: Read<RingScrape> }
    | { readonly ofFence: Read<FenceScrape>; readonly ofRing: Read<RingScrape> | { readonly leftOutBecause: string } }
  );

const DETAIL = { leftOutBecause: 'it is a per-fence detail, and the number of series per ring is limited' } as const;
const ONE_WATCH = {
  leftOutBecause:
    'a gateway watches the pods of all rings together, and ringfence_gateway_api_problem reports the state of that watch',
} as const;

/**
 * The sources that can change the stage of a running fence. The state file is not included, because it only sets the
 * initial stage.
 */
const CHANGING_ORIGINS = ['config', 'peers', 'default', 'api', 'auto'] as const satisfies readonly StageOrigin[];

/** A sidecar exports only a few foreign labels, because an attacker can invent any number of them. */
export const FOREIGN_LABEL_SERIES_MAX = 20;

export const METRICS: readonly Metric[] = [
  {
    name: 'ringfence_fences',
    type: 'gauge',
    help: 'Number of fences in the ring. A sidecar exports one series per fence. The "ring" label names the ring.',
    read: ({ id, fences }) => [one(fences.length, { ring: id })],
  },
  {
    name: 'ringfence_frames_total',
    type: 'counter',
    help: 'Frames (gossip packets and connections) by kind of cluster label and by verdict.',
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
    help: 'Bytes of allowed gossip, as received from the sender.',
    ofFence: ({ fence, counters }) =>
      counters.bytes
        .filter((row) => row.value > 0 || classOccurs(fence, row))
        .map(({ value, ...where }) => one(value, classLabels(where))),
    ofRing: ({ counters }) => [one(counters.bytes.reduce((sum, { value }) => sum + value, 0))],
  },
  {
    name: 'ringfence_rejected_total',
    type: 'counter',
    help: 'Rejected packets and connections by reason.',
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
    help: 'Packets and connections that a later stage would have rejected. This is an upper bound on what that stage would block.',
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
    help: 'Outbound packets and connections to peers that are not known to accept the cluster label. At a later stage, the fence would add the label to this traffic.',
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
    help: 'Unlabelled packets and connections from peers that recently sent the cluster label. The usual cause is that the peer was restarted or rolled back.',
    read: ({ counters }) => [one(counters.fallbacks)],
  },
  {
    name: 'ringfence_knocks_total',
    type: 'counter',
    help: 'Inbound packets and connections that have a disallowed cluster label, or come from a disallowed sender. Includes traffic that was forwarded anyway at observe.',
    read: ({ id, counters }) => [one(countForeignTraffic(counters), { ring: id })],
  },
  {
    name: 'ringfence_foreign_frames_total',
    type: 'counter',
    help: 'Packets and connections by foreign cluster label (escaped). Only a few labels are tracked at a time. Undercounts during a flood.',
    read: ({ id, foreignLabels }) => foreignLabels.map(({ label, count }) => one(count, { ring: id, label })),
  },
  {
    name: 'ringfence_foreign_peers',
    type: 'gauge',
    help: 'Peer addresses that sent a foreign cluster label within memory.window.',
    read: ({ foreignPeers }) => [one(foreignPeers.size)],
  },
  {
    name: 'ringfence_foreign_label_info',
    type: 'gauge',
    help: `The ${FOREIGN_LABEL_SERIES_MAX} foreign cluster labels (escaped) that were rejected most often within memory.window. Always 1.`,
    ofFence: ({ foreignLabels }) => foreignLabels.map(({ label }) => one(1, { label })),
    ofRing: { leftOutBecause: 'ringfence_foreign_frames_total has the labels' },
  },
  {
    name: 'ringfence_peers',
    type: 'gauge',
    help: 'Peer addresses seen within memory.window, by the kind of cluster label on their latest traffic.',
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
    help: 'Peer addresses shared by several members. A foreign cluster label from a shared address does not mark those members as foreign.',
    ofFence: ({ peers }) => [one(peers.filter(({ port, ambiguous }) => port === 0 && ambiguous).length)],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_waiting_frames',
    type: 'gauge',
    help: 'Packets and connections queued while the fence looks up an unknown peer, or determines its stage at startup.',
    ofFence: ({ counts }) => [one(counts.waitingFrames)],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_stage',
    type: 'gauge',
    help: 'Number of fences at each stage.',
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
    help: 'Fences that could advance to the stage in the "to" label without cutting off a member.',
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
    help: 'Stage changes since the fence started, by new stage and origin.',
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
    help: 'Open TCP connections.',
    ofFence: ({ counts }) => [
      one(counts.streamsInbound, { direction: 'inbound' }),
      one(counts.streamsOutbound, { direction: 'outbound' }),
    ],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_oversize_packets_total',
    type: 'counter',
    help: 'Allowed UDP packets that exceed the MTU once the cluster label is added.',
    ofFence: ({ counters }) => [one(counters.oversize)],
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_overload_dropped_total',
    type: 'counter',
    help: 'Packets and connections that were allowed but could not be delivered.',
    ofFence: ({ counters }) => counters.dropped.map(({ reason, value }) => one(value, { reason })),
    ofRing: ({ counters }) => summed(counters.dropped, ({ reason }) => ({ reason })),
  },
  {
    name: 'ringfence_bypass_dropped_total',
    type: 'counter',
    help: 'Packets that the kernel dropped because no fence received them. Absent if the process lacks NET_ADMIN.',
    ofFence: ({ fence }) => oneEach('direction', fence.path.bypassDropped?.()),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_away_seconds',
    type: 'gauge',
    help: 'Time in the last hour during which the kernel fallback (nftables rules) handled gossip, because a fence was down, frozen or starved of CPU. Absent if there are no such rules.',
    read: ({ fences }) => most(fences.flatMap(({ absences }) => absences ?? []).map(({ ms }) => ms / 1000)),
  },
  {
    name: 'ringfence_away_frames',
    type: 'gauge',
    help: 'Packets and connections that the kernel fallback (nftables rules) handled in the last hour, while a fence was down or unresponsive. The rules either dropped them or forwarded them without inspection. Absent if there are no such rules.',
    read({ fences }) {
      const all = fences.flatMap(({ absences }) => absences ?? []);
      const sum = (key: 'passed' | 'dropped') => all.reduce((total, absences) => total + absences[key], 0);
      return all.length === 0 ? [] : oneEach('outcome', { passed: sum('passed'), dropped: sum('dropped') });
    },
  },
  {
    name: 'ringfence_kernel_path_open',
    type: 'gauge',
    help: 'Fences that currently let most connections between members bypass them, to save CPU (transparent.kernelPath).',
    read({ fences }) {
      const paths = fences.flatMap(({ kernelPath }) => kernelPath ?? []);
      return paths.length === 0 ? [] : [one(paths.filter(({ whyClosed }) => whyClosed === undefined).length)];
    },
  },
  {
    name: 'ringfence_kernel_path_connections_total',
    type: 'counter',
    help: 'Connections in either direction that bypassed the fence to save CPU (transparent.kernelPath). The frame and byte counters do not include them.',
    read: ({ fences, counters }) =>
      fences.some(({ kernelPath }) => kernelPath !== undefined) ? [one(counters.inKernel)] : [],
  },
  {
    name: 'ringfence_flood_guard_active',
    type: 'gauge',
    help: '1 while the kernel drops foreign packets because of a flood. ringfence_overload_dropped_total counts these packets with the reason kernel_filter. Absent if the kernel cannot filter.',
    ofFence: ({ fence }) => maybeOne(fence.path.floodGuard()),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_table_evictions_total',
    type: 'counter',
    help: 'Entries evicted from full tables.',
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
    help: 'Fences that reached their app on the last attempt.',
    read: ({ fences }) => [one(fences.filter(({ isAppUp }) => isAppUp).length)],
  },
  {
    name: 'ringfence_app_idle',
    type: 'gauge',
    help: 'Idle fences. A fence is idle if its app has never opened the gossip port, and its stage is at most one above or below the stages of the other fences in the ring.',
    read: ({ fences }) => [one(fences.filter(({ isIdle }) => isIdle).length)],
  },
  {
    name: 'ringfence_forward_seconds',
    type: 'histogram',
    help: "Time from receiving an allowed packet, or a connection's header, to forwarding it.",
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
  // DNS lookups for the allowlist. Each configured name has a series from startup.
  {
    name: 'ringfence_admission_dns_last_success_timestamp_seconds',
    type: 'gauge',
    help: 'When an admit.dns name last resolved, in seconds since the epoch; 0 if never. A gateway reports the earliest time of all names.',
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
    help: 'Number of addresses that an admit.dns name last resolved to. A gateway reports the lowest count of all names.',
    ofFence: ({ fence }) => dnsNames(fence).map(({ name, addresses }) => one(addresses, { name })),
    ofRing: ({ states }) => least(states.flatMap(dnsNames).map(({ addresses }) => addresses)),
  },
  {
    name: 'ringfence_admission_pods_last_success_timestamp_seconds',
    type: 'gauge',
    help: 'When the admit.pods watch was last known to work, in seconds since the epoch; 0 if it never listed a pod. If the watch fails, known pods stay on the allowlist.',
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
    help: 'Addresses that were recently removed from DNS or admit.pods, but that the app still sends to. An address counts for up to memory.window after its removal.',
    ofFence: ({ fence }) => [one(fence.adoption.evidence.staleDestinations().length)],
    ofRing: DETAIL,
  },
  // Results of inspection. These series are absent while inspection is off.
  {
    name: 'ringfence_members_belonging',
    type: 'gauge',
    help: 'Live members by the cluster they belong to: own, foreign or unknown.',
    read: ({ inspects, members }) => (inspects ? oneEach('belongs', countAlive(members)) : []),
  },
  {
    name: 'ringfence_members',
    type: 'gauge',
    help: 'Members listed in gossip, by state. Includes dead and left members until they expire.',
    read: ({ memberStates }) => oneEach('state', memberStates),
  },
  {
    name: 'ringfence_merge_alarms',
    type: 'gauge',
    help: 'Members of this ring that are known to belong to another cluster. Any value above 0 confirms a merge.',
    read: ({ inspects, alarms }) => (inspects ? [one(alarms.length)] : []),
  },
  {
    name: 'ringfence_merge_warnings',
    type: 'gauge',
    help: 'Members and hash ring instances that have looked foreign for longer than admit.grace.',
    read: ({ inspects, warnings }) => (inspects ? [one(warnings.length)] : []),
  },
  {
    name: 'ringfence_split_members',
    type: 'gauge',
    help: 'Expected members that are running but not in the ring, because the ring is split.',
    read: ({ inspects, split, findings }) =>
      inspects ? [one(findings.some(({ code }) => code === 'split') ? (split?.apart.length ?? 0) : 0)] : [],
  },
  {
    name: 'ringfence_foreign_instances',
    type: 'gauge',
    help: "Hash ring instances that have the name and address of another ring's member.",
    read: ({ inspects, suspectInstances }) => (inspects ? [one(foreignAmong(suspectInstances).length)] : []),
  },
  {
    name: 'ringfence_merge_suspects',
    type: 'gauge',
    help: "Members and hash ring instances that may be foreign. Either ringfence_merge_warnings counts them, or they appear in another cluster's gossip.",
    read: (report) => (report.inspects ? [one(countSuspects(report))] : []),
  },
  {
    name: 'ringfence_members_key_mismatch',
    type: 'gauge',
    help: "Members that cannot join, because their gossip key does not match a fenced app's key.",
    read: ({ inspects, otherKeys }) => (inspects ? [one(otherKeys.length)] : []),
  },
  {
    name: 'ringfence_quarantined_total',
    type: 'counter',
    help: 'Gossip entries that quarantine removed. It removes the alive messages and hash ring instances of foreign members. It also removes messages in which a foreign member reports a member of this ring as suspect or dead.',
    ofFence: ({ counters }) => oneEach('action', counters.quarantined),
    ofRing: ({ counters }) => oneEach('action', counters.quarantined).filter(({ value }) => value > 0),
  },
  {
    name: 'ringfence_inspection_skipped_total',
    type: 'counter',
    help: 'Packets and connections that were forwarded with no or partial inspection, by reason.',
    ofFence: ({ fence }) => oneEach('reason', fence.inspection.skipped()),
    ofRing: DETAIL,
  },
  // Encrypted gossip.
  {
    name: 'ringfence_sealed_frames_total',
    type: 'counter',
    help: 'Encrypted packets and connections by decryption result: decrypted with the cluster label as associated data, decrypted without it, or no matching key. Only exported if keys are configured.',
    ofFence: ({ fence, counters }) =>
      counters.sealed
        .filter(({ value }) => value > 0 || fence.config.encryption.keyFiles.length > 0)
        .map(({ value, ...labels }) => one(value, labels)),
    ofRing: DETAIL,
  },
  {
    name: 'ringfence_resealed_frames_total',
    type: 'counter',
    help: 'Packets and connections that were re-encrypted, to match what the receiver expects or because quarantine changed them. Only exported if keys are configured.',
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
    help: "Peer addresses whose gossip was encrypted within memory.window, by state. The state is together if the peer and the app can decrypt each other's gossip, apart if one of them cannot, and otherwise unknown.",
    ofFence: ({ fence: { inspection }, nowMs }) =>
      countEach(
        'state',
        ['together', 'apart', 'unknown'],
        (inspection.seals?.peers(nowMs) ?? []).map(({ state }) => state),
      ),
    ofRing: DETAIL,
  },
  // The fence's own certificate. These series are absent unless the fence terminates TLS.
  {
    name: 'ringfence_tls_certificate_not_after_seconds',
    type: 'gauge',
    help: 'When the certificate in use expires, in seconds since the epoch. Only exported if the fence terminates TLS.',
    read: ({ states }) => least(states.flatMap(({ tls }) => tls.notAfterMs() ?? []).map((ms) => ms / 1000)),
  },
  {
    name: 'ringfence_tls_problem',
    type: 'gauge',
    help: '1 while a certificate file cannot be used, or the certificate in use has expired, is not valid yet or expires within a day. Only exported if the fence terminates TLS.',
    read: ({ states }) =>
      most(states.flatMap(({ tls }) => (tls.notAfterMs() === undefined ? [] : Number(tls.problem() !== undefined)))),
  },
];

/**
 * Returns a series for each counter that is above zero. A counter that is still zero gets a series only if `isExpected`
 * returns true for its row.
 */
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

/**
 * Returns whether the last frame from an address carried our cluster label, no label or a foreign label. Returns
 * undefined if the address sent no frame within `windowMs`, or if `record` describes only one port of the address.
 */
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

/** Returns the `admit.pods` source, if one is configured. */
function podLists({ adoption }: FenceState): readonly SourceStatus[] {
  return adoption.admission.sources().filter(({ kind }) => kind === 'pods');
}

/** Sums the rows by their labels, and omits series that would be zero. */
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
