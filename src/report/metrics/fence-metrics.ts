/** The metrics of `ringfence run`: every metric of a fence in one table, read when the page is scraped. */

import type { StageOrigin } from '../../control/adoption/stage-guard.ts';
import { canEnter, type FenceState, foreignAddresses, peerRecords, readyToAdvance } from '../../control/fence/state.ts';
import { countSuspectsOf, foreignAmong, oddInstancesOf, otherKeysOf, splitOf } from '../../control/ring/findings.ts';
import { countLiving, judgedMembers } from '../../control/ring/members.ts';
import { ForeignLabelCounters } from '../../control/telemetry/foreign-labels.ts';
import { countKnocks } from '../../control/telemetry/knock-counts.ts';
import type { PeerRecord } from '../../core/gossip/peers.ts';
import {
  type CounterReading,
  type Counts,
  FORWARD_BUCKETS_SECONDS,
  readCounters,
  type TrafficClass,
} from '../../core/policy/counters.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import type { LastReload } from '../../inputs/config/reload.ts';
import type { SourceStatus } from '../../inputs/discovery/resolver.ts';
import type { OpenCounts } from '../../proxy/contract.ts';
import { absenceMetrics } from './absence-metrics.ts';
import { classOccurs, reasonOccurs, stateOccurs, wouldRejectOccurs } from './expected-series.ts';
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
  maybeOne,
  one,
  oneEach,
} from './metrics-page.ts';

/** Creates the metrics page of `fences`; with `lastReload` also of the configuration file. */
export function createMetrics(
  fences: readonly FenceState[],
  version: string,
  lastReload?: () => LastReload,
): MetricsPage {
  const page = createPage();
  let scrapes: Scrape[] = [];
  for (const spec of METRICS) {
    page.add(spec, () =>
      scrapes.flatMap((scrape) =>
        spec.read(scrape).map((value) => ({ ...value, labels: { fence: scrape.fence.config.name, ...value.labels } })),
      ),
    );
  }
  addProcessMetrics(page, version, lastReload);
  return {
    contentType: page.contentType,
    render() {
      scrapes = fences.map((fence) => {
        const nowMs = fence.context.now();
        const counters = readCounters(fence.counterBuffers());
        const records = peerRecords(fence, nowMs, 'addresses');
        const last = scrapes.find((scrape) => scrape.fence === fence);
        const foreign = last?.foreign ?? new ForeignLabelCounters(FOREIGN_LABEL_SERIES_MAX);
        const foreignFrames = foreign.read([fence], nowMs).map(({ label, count }) => one(count, { label }));
        return { fence, nowMs, counters, foreign, foreignFrames, records, counts: fence.path.counts() };
      });
      return page.render();
    },
  };
}

/** One fence at one scrape. */
interface Scrape {
  readonly fence: FenceState;
  readonly nowMs: number;
  readonly counters: CounterReading;
  /** Handed on from scrape to scrape. */
  readonly foreign: ForeignLabelCounters;
  readonly foreignFrames: readonly MetricValue[];
  readonly records: readonly PeerRecord[];
  readonly counts: OpenCounts;
}

/** Who can change a stage while a fence runs. The state file cannot: it only says where a fence starts. */
const CHANGING_ORIGINS = ['config', 'peers', 'default', 'api', 'auto'] as const satisfies readonly StageOrigin[];

/** Foreign labels on the page. They are few, because an attacker can invent any number. */
const FOREIGN_LABEL_SERIES_MAX = 20;

/** Every metric of a fence; the label `fence` is added to each. */
export const METRICS: readonly MetricSpec<Scrape>[] = [
  {
    name: 'ringfence_fences',
    type: 'gauge',
    help: 'Names the ring of the fence; always 1.',
    read: ({ fence }) => [one(1, { ring: ringName(fence) })],
  },
  {
    name: 'ringfence_frames_total',
    type: 'counter',
    help: 'Frames (gossip packets and streams) by label state and verdict.',
    read: ({ fence, counters }) =>
      series(
        counters.all.frames,
        (row) => classOccurs(fence, row) && stateOccurs(row, row.labelState),
        (row) => ({ ...classLabels(row), label_state: row.labelState, verdict: row.verdict }),
      ),
  },
  {
    name: 'ringfence_frame_bytes_total',
    type: 'counter',
    help: 'Bytes of passing frames, as read from their sender.',
    read: ({ fence, counters }) =>
      counters.bytes
        .filter((row) => row.value > 0 || classOccurs(fence, row))
        .map(({ value, ...where }) => one(value, classLabels(where))),
  },
  {
    name: 'ringfence_rejected_total',
    type: 'counter',
    help: 'Rejected frames by reason.',
    read: ({ fence, counters }) =>
      series(
        counters.all.rejected,
        (row) => classOccurs(fence, row) && reasonOccurs(fence, row, row.reason),
        (row) => ({ ...classLabels(row), reason: row.reason }),
      ),
  },
  {
    name: 'ringfence_would_reject_total',
    type: 'counter',
    help: 'Frames that a later stage would have rejected, an upper bound on the traffic that it would block.',
    read: ({ fence, counters }) =>
      series(
        counters.all.wouldReject,
        (row) =>
          wouldRejectOccurs(row.reason, row.stage) && classOccurs(fence, row) && reasonOccurs(fence, row, row.reason),
        (row) => ({ ...classLabels(row), reason: row.reason, stage: row.stage }),
      ).filter(({ labels }) => canEnter(fence, labels['stage'] as Stage)),
  },
  {
    name: 'ringfence_would_strand_total',
    type: 'counter',
    help: 'Passing outbound frames that a later stage would send with a label to a peer that has not been seen to accept it.',
    read: ({ fence, counters }) =>
      counters.wouldStrand
        .filter(({ stage }) => stage !== 'observe' && canEnter(fence, stage))
        .map(({ stage, value }) => one(value, { stage })),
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
    read: ({ fence, counters }) => [one(countKnocks(counters), { ring: ringName(fence) })],
  },
  {
    name: 'ringfence_foreign_frames_total',
    type: 'counter',
    help: `Frames by foreign label, escaped, for ${FOREIGN_LABEL_SERIES_MAX} labels at a time; too low in a flood.`,
    read: ({ foreignFrames, fence }) =>
      foreignFrames.map(({ value, labels }) => one(value, { ring: ringName(fence), ...labels })),
  },
  {
    name: 'ringfence_foreign_peers',
    type: 'gauge',
    help: 'Peer addresses that showed a foreign label within the memory window.',
    read: ({ fence, nowMs, records }) => [one(foreignAddresses(fence, nowMs, records).size)],
  },
  {
    name: 'ringfence_foreign_label_info',
    type: 'gauge',
    help: `Foreign labels rejected within the memory window, escaped, the ${FOREIGN_LABEL_SERIES_MAX} most frequent; always 1.`,
    read: ({ foreignFrames }) => foreignFrames.map(({ labels }) => one(1, labels)),
  },
  {
    name: 'ringfence_peers',
    type: 'gauge',
    help: 'Peer addresses by the label state that they showed last, within the memory window.',
    read: ({ fence, nowMs, records }) =>
      countEach(
        'label_state',
        ['own', 'none', 'foreign'],
        records.map((record) => lastShown(record, nowMs, fence.config.memory.windowMs)),
      ),
  },
  {
    name: 'ringfence_ambiguous_peers',
    type: 'gauge',
    help: 'Peer addresses with several members behind them: a foreign label from such an address does not count against them.',
    read: ({ records }) => [one(records.filter(({ port, ambiguous }) => port === 0 && ambiguous).length)],
  },
  {
    name: 'ringfence_waiting_frames',
    type: 'gauge',
    help: 'Frames that wait while their unknown peer is looked up, or while a starting fence finds out its stage.',
    read: ({ counts }) => [one(counts.waitingFrames)],
  },
  {
    name: 'ringfence_stage',
    type: 'gauge',
    help: '1 for the stage that the fence is in.',
    read: ({ fence }) => STAGES.map((stage) => one(fence.adoption.machine.stage() === stage ? 1 : 0, { stage })),
  },
  {
    name: 'ringfence_ready_to_advance',
    type: 'gauge',
    help: '1 for each stage above the present one that is safe to enter by what is known of every member.',
    read: ({ fence }) =>
      STAGES.filter((to) => to !== 'observe' && canEnter(fence, to)).map((to) =>
        one(readyToAdvance(fence, to) ? 1 : 0, { to }),
      ),
  },
  {
    name: 'ringfence_stage_changes_total',
    type: 'counter',
    help: 'Changes of the stage while the fence runs, by the new stage and what caused the change.',
    read: ({ fence }) => {
      const made = fence.adoption.machine.changes();
      const count = (to: Stage, origin: StageOrigin) =>
        made.find((change) => change.to === to && change.origin === origin)?.count ?? 0;
      return STAGES.filter((to) => canEnter(fence, to)).flatMap((to) =>
        CHANGING_ORIGINS.map((origin) => one(count(to, origin), { to, origin })),
      );
    },
  },
  {
    name: 'ringfence_sessions',
    type: 'gauge',
    help: 'Open UDP sessions.',
    read: ({ counts }) => [one(counts.sessions)],
  },
  {
    name: 'ringfence_streams_open',
    type: 'gauge',
    help: 'Open streams.',
    read: ({ counts }) => [
      one(counts.streamsInbound, { direction: 'inbound' }),
      one(counts.streamsOutbound, { direction: 'outbound' }),
    ],
  },
  {
    name: 'ringfence_oversize_packets_total',
    type: 'counter',
    help: 'Passing datagrams that are larger than the MTU once their label is added.',
    read: ({ counters }) => [one(counters.oversize)],
  },
  {
    name: 'ringfence_overload_dropped_total',
    type: 'counter',
    help: 'Frames that passed and could not be delivered.',
    read: ({ counters }) => counters.dropped.map(({ reason, value }) => one(value, { reason })),
  },
  {
    name: 'ringfence_bypass_dropped_total',
    type: 'counter',
    help: 'Packets that the kernel dropped because no fence took them; absent where the process may not read it (NET_ADMIN).',
    read: ({ fence }) => oneEach('direction', fence.path.bypassDropped?.()),
  },
  ...absenceMetrics(({ fence }: Scrape) => [fence.path.absences?.() ?? []].flat()),
  ...kernelPathMetrics(({ fence, counters }: Scrape) => ({
    states: [fence.adoption.kernelPath.state() ?? []].flat(),
    connections: counters.inKernel,
  })),
  {
    name: 'ringfence_flood_guard_active',
    type: 'gauge',
    help: '1 while the kernel drops foreign packets because of a flood (overload_dropped_total, kernel_filter); absent where the kernel cannot filter.',
    read: ({ fence }) => maybeOne(fence.path.floodGuard()),
  },
  {
    name: 'ringfence_table_evictions_total',
    type: 'counter',
    help: 'Entries dropped from bounded tables for newer ones.',
    read: ({ fence, counts }) => {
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
  },
  {
    name: 'ringfence_app_up',
    type: 'gauge',
    help: '1 if the app was reachable when it was last tried.',
    read: ({ fence }) => [one(fence.path.appUp() === true ? 1 : 0)],
  },
  {
    name: 'ringfence_forward_seconds',
    type: 'histogram',
    help: "Time from a passing frame's arrival (a stream: its header's) to its hand-over to the other side.",
    read: ({ counters }) =>
      counters.forward.flatMap(({ direction, kind, buckets, sumSeconds }) =>
        histogram('ringfence_forward_seconds', { direction, kind }, FORWARD_BUCKETS_SECONDS, buckets, sumSeconds),
      ),
  },
  // DNS: a series for each configured name, from the start.
  {
    name: 'ringfence_admission_dns_last_success_timestamp_seconds',
    type: 'gauge',
    help: 'When a name of admit.dns last answered, seconds since the epoch; 0: never. Its last good answer stays in use.',
    read: ({ fence }) => dnsNames(fence).map(({ name, lastSuccessMs }) => one(lastSuccessMs / 1000, { name })),
  },
  {
    name: 'ringfence_admission_dns_addresses',
    type: 'gauge',
    help: 'Addresses that a name of admit.dns last answered with.',
    read: ({ fence }) => dnsNames(fence).map(({ name, addresses }) => one(addresses, { name })),
  },
  {
    name: 'ringfence_admission_pods_last_success_timestamp_seconds',
    type: 'gauge',
    help: 'When the watch of admit.pods was last seen to work, seconds since the epoch; 0: it never listed a pod. Known pods stay admitted.',
    read: ({ fence }) => podLists(fence).map(({ lastSuccessMs }) => one(lastSuccessMs / 1000)),
  },
  {
    name: 'ringfence_admission_pods_addresses',
    type: 'gauge',
    help: 'Addresses of the pods that admit.pods selects.',
    read: ({ fence }) => podLists(fence).map(({ addresses }) => one(addresses)),
  },
  {
    name: 'ringfence_left_dns_peers',
    type: 'gauge',
    help: 'Addresses that left DNS or admit.pods within the memory window and that the app goes on sending to.',
    read: ({ fence }) => [one(fence.adoption.evidence.leftDns().length)],
  },
  // What inspection finds; absent while it is off.
  {
    name: 'ringfence_members_belonging',
    type: 'gauge',
    help: "Living members of the ring, by whether they are known to be its own or another cluster's.",
    read: ({ fence }) => oneEach('belongs', fence.inspection.gossip && countLiving(judgedMembers(fence))),
  },
  {
    name: 'ringfence_members',
    type: 'gauge',
    help: 'Members that the gossip passing the fence names, by state; the dead and the left until they are forgotten.',
    read: ({ fence, nowMs }) => oneEach('state', fence.inspection.gossip?.memberCounts(nowMs)),
  },
  {
    name: 'ringfence_merge_alarms',
    type: 'gauge',
    help: 'Members of this ring that are known to belong to another cluster. Each is proof of a merge.',
    read: ({ fence: { inspection }, nowMs }) => maybeOne(inspection.gossip?.alarms(nowMs).length),
  },
  {
    name: 'ringfence_merge_warnings',
    type: 'gauge',
    help: 'Members and ring instances that have looked foreign for longer than admit.grace.',
    read: ({ fence: { inspection }, nowMs }) => maybeOne(inspection.gossip?.warnings(nowMs).length),
  },
  {
    name: 'ringfence_split_members',
    type: 'gauge',
    help: 'Listed members that run and are not in the ring, because it is split.',
    read: ({ fence }) => maybeOne(fence.inspection.gossip && (splitOf(fence)?.apart.length ?? 0)),
  },
  {
    name: 'ringfence_foreign_instances',
    type: 'gauge',
    help: "Instances in dskit's rings that have the name and address of another ring's member.",
    read: ({ fence }) => maybeOne(fence.inspection.gossip && foreignAmong(oddInstancesOf(fence)).length),
  },
  {
    name: 'ringfence_merge_suspects',
    type: 'gauge',
    help: 'Members and ring instances that may be foreign: those with a merge warning, and those that another cluster claims.',
    read: ({ fence }) => maybeOne(countSuspectsOf(fence)),
  },
  {
    name: 'ringfence_members_key_mismatch',
    type: 'gauge',
    help: "Members that cannot join, because they and an app cannot decrypt each other's gossip.",
    read: ({ fence }) => maybeOne(fence.inspection.gossip && otherKeysOf(fence).length),
  },
  {
    name: 'ringfence_quarantined_total',
    type: 'counter',
    help: 'Gossip entries that quarantine removed: alive messages of foreigners, their instances in dskit rings, and their accusations of own members.',
    read: ({ counters }) => oneEach('action', counters.quarantined),
  },
  {
    name: 'ringfence_inspection_skipped_total',
    type: 'counter',
    help: 'Frames, or the remainder of streams, that were forwarded without being inspected, by reason.',
    read: ({ fence }) => oneEach('reason', fence.inspection.skipped()),
  },
  // Encrypted gossip.
  {
    name: 'ringfence_sealed_frames_total',
    type: 'counter',
    help: 'Encrypted frames that the keys were tried on, by what decrypted them: a key with the label as associated data, a key without it, or no key. Only with keys.',
    read: ({ fence, counters }) =>
      counters.sealed
        .filter(({ value }) => value > 0 || fence.config.encryption.keyFiles.length > 0)
        .map(({ value, ...labels }) => one(value, labels)),
  },
  {
    name: 'ringfence_resealed_frames_total',
    type: 'counter',
    help: 'Frames that were encrypted again: in the form that their receiver expects, or because quarantine changed them. Only with keys.',
    read: ({ fence, counters }) =>
      counters.resealed
        .filter(({ value }) => value > 0 || fence.config.encryption.keyFiles.length > 0)
        .map(({ value, ...labels }) => one(value, labels)),
  },
  {
    name: 'ringfence_gossip_keys',
    type: 'gauge',
    help: 'Gossip keys in use.',
    read: ({ fence }) => [one(fence.inspection.keys.count())],
  },
  {
    name: 'ringfence_gossip_keys_mismatch',
    type: 'gauge',
    help: "1 while no gossip key decrypts the ring's gossip. Only with keys and inspection.",
    read: ({ fence }) => maybeOne(fence.inspection.keysMismatch()),
  },
  {
    name: 'ringfence_sealed_peers',
    type: 'gauge',
    help: 'Peer addresses with encrypted gossip within the memory window: together (the peer and the app can decrypt each other), apart (one of them cannot), unknown.',
    read: ({ fence: { inspection }, nowMs }) =>
      countEach(
        'state',
        ['together', 'apart', 'unknown'],
        (inspection.seals?.peers(nowMs) ?? []).map(({ state }) => state),
      ),
  },
  // The fence's own certificate; absent where the fence opens no TLS.
  {
    name: 'ringfence_tls_certificate_not_after_seconds',
    type: 'gauge',
    help: 'When the certificate in use expires, seconds since the epoch. Only where the fence terminates TLS.',
    read({ fence }) {
      const endsMs = fence.tls.notAfterMs();
      return endsMs === undefined ? [] : [one(endsMs / 1000)];
    },
  },
  {
    name: 'ringfence_tls_problem',
    type: 'gauge',
    help: '1 while a certificate file cannot be used, or the certificate in use has expired, is not valid yet or expires within a day. Only where the fence terminates TLS.',
    read: ({ fence }) => (fence.tls.notAfterMs() === undefined ? [] : [one(fence.tls.problem() === undefined ? 0 : 1)]),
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

function ringName({ config: { label } }: FenceState): string {
  return escapeBytes(label, label.length);
}
