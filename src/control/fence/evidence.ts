/**
 * Collects the facts about the other members of a fence's ring, at most once a second, and uses them to evaluate stage
 * changes.
 */

import { NO_QUARANTINE_RULES } from '../../core/gossip/merge/quarantine.ts';
import type { PeerRecord, PeerTable } from '../../core/gossip/peers.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import type { Admission } from '../../core/policy/admission.ts';
import type { PolicySettings } from '../../core/policy/decide.ts';
import { listingOf, type Source } from '../../core/policy/source.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { KnownAddresses } from '../../proxy/contract.ts';
import {
  createStaleDestinationTracker,
  type Evidence,
  type FenceReport,
  gatherEvidence,
  isMember,
  type LabelRegression,
  labelRegressionsOf,
  type ProbeReport,
  type QueriedMember,
  type StaleDestination,
} from '../adoption/readiness/evidence.ts';
import { needsFreshAnswers } from '../adoption/readiness/fresh-answers.ts';
import { labellingSince } from '../adoption/readiness/fully-fenced.ts';
import { isIdle } from '../adoption/readiness/idle.ts';
import { isJoinObsolete, wouldRejectJoin } from '../adoption/readiness/joins.ts';
import { markQuarantined } from '../adoption/readiness/quarantined.ts';
import {
  isKnownToDropLabel,
  type Removable,
  readiness,
  removable,
  type Step,
} from '../adoption/readiness/readiness.ts';
import {
  paddedPingBytes,
  type RejectedFrameReport,
  type RejectedFrames,
  RejectionMemory,
  rejectedTraffic,
} from '../adoption/readiness/rejected-traffic.ts';
import { isSingleMemberRing } from '../adoption/readiness/single-member.ts';
import { answerLifeMs, isWithinWindow, lacksSecrets, type Situation } from '../adoption/readiness/situation.ts';
import { spareAddresses } from '../adoption/readiness/spare-addresses.ts';
import { stageAbove } from '../adoption/stage-guard.ts';
import type { ProbeTarget } from '../probe/prober.ts';
import { knownAddresses } from './known-addresses.ts';
import { isProofExpiring, reasonsToPing } from './ping-reasons.ts';
import { RESTING_SCAN_INTERVAL_MS } from './scan-throttle.ts';
import type { AdoptionEvidence } from './state.ts';

/** How long the evidence is cached. Collecting it scans every table, which takes about 20 ms for 10,000 members. */
const FRESH_MS = 1_000;

/**
 * The fence reports the DNS names and pod lists for which no lookup has ever succeeded. It reports at most this many,
 * because a larger number of failures has a common cause.
 */
const DNS_UNKNOWN_MAX = 8;

export interface EvidenceParts {
  readonly memory: FenceConfig['memory'];
  /** How long one round of probes currently takes, and how long its responses stay valid. */
  probeIntervalMs(): number;
  answersKeptMs(): number;
  isResting?(): boolean;
  /**
   * `stage`, `labelModes` and `admission` may change while the fence runs. Until a change, each function returns the
   * same value or object, so callers can detect a change with `===`.
   */
  stage(): Stage;
  labelModes(): Situation['labelModes'];
  admission(): Admission;
  /**
   * Returns further settings that affect whether a stage change is safe. A new configuration changes these settings and
   * `labelModes` at the same moment.
   */
  settings(): Pick<PolicySettings, 'shield' | 'shieldLimits' | 'unterminatedTls' | 'isLabelShared'> &
    Pick<FenceConfig, 'quarantine'>;
  /** The time since which the fence has known that the app is listening and that the data path works. 0 if unknown. */
  readySinceMs(): number;
  now(): number;
  /** Undefined while inspection is off. */
  readonly gossip:
    | Pick<
        GossipView,
        'members' | 'tableMs' | 'appLabel' | 'evictions' | 'secondAddress' | 'quarantineRules' | 'indirectJoins'
      >
    | undefined;
  readonly peers: Pick<PeerTable, 'records' | 'lastLossMs'>;
  /** The addresses that should be members, and the health of their sources (discovery/admission.ts). */
  readonly dns: {
    listed(): readonly string[];
    optional?(): ReadonlySet<string>;
    hosts(): readonly (readonly string[])[];
    isLeaving(address: string): boolean;
    admitsOnlyPods?(): boolean;
    sources(): readonly (Source & { readonly lastSuccessMs: number })[];
  };
  listedPortAt?(address: string): number | undefined;
  probe(target: QueriedMember): ProbeReport | undefined;
  fence(target: QueriedMember): FenceReport | undefined;
  /** Also true if this fence does not query admin APIs at all. */
  wasFenceQueried(address: string): boolean;
  readonly local: { has(address: string): boolean; readonly port: number };
  /** Whether the fence has seen encrypted gossip, but has no keys to decrypt it. */
  sealedWithoutKeys(): boolean;
  hasWrongKeys?(): Situation['hasWrongKeys'];
  tlsWithoutCertificates?(): boolean;
  whyTlsUnread?(): string | undefined;
  oversizeState?(): Situation['oversizeState'];
  whyBypassed?(): Situation['whyBypassed'];
  marks?(): Situation['marks'];
  followedStages?(): Situation['followedStages'];
}

export interface FenceEvidence extends AdoptionEvidence {
  /** Records a frame that was rejected, or that a higher stage would have rejected or fragmented. */
  noteRejection(rejection: RejectedFrameReport): void;
  /**
   * Returns the members whose fences are queried: all that gossip or DNS lists. This includes members that appear to be
   * foreign, because they may turn out to be ours.
   */
  targets(): readonly Evidence[];
  /**
   * Returns the members that should get a ping with the cluster label. At `observe` there are none, because the next
   * stage change does not depend on pings. At higher stages, the result holds the allowed members that have neither
   * died nor left. A member is skipped until the fence at its address has been queried. It is also skipped if the stage
   * of that fence shows that the member's app would drop the ping.
   */
  pingTargets(): readonly ProbeTarget[];
  /**
   * Returns the address of the first member that blocks the next stage change. The change cannot become safe until that
   * member's response to probes changes.
   */
  firstBlocker(): string | undefined;
  /**
   * Returns the addresses of the members that will soon stop being allowed, so that the fence can ping them. When DNS
   * or the pod list stops listing a member, the member stays allowed for a grace period. After that, it stays allowed
   * only if it has recently sent our cluster label.
   */
  leaversNeedingLabelProof(): ReadonlySet<string>;
  /** Returns which addresses the kernel fallback allows and which it must block. */
  knownAddresses(): KnownAddresses;
  /** Whether it is the unused second address of a dual-stack member (spare-addresses.ts). */
  isSpare(address: string): boolean;
  /** Whether a listed address belongs to an idle pod: one that does not use its gossip port. */
  isIdle(address: string): boolean;
  /** Whether, within memory.window, the address belonged to a pod that did not use its gossip port. */
  wasIdle(address: string): boolean;
}

/** The fence counts as monitoring its ring from the moment of this call. Uses no timers. */
export function composeEvidence(parts: EvidenceParts): FenceEvidence {
  const watchedSinceMs = parts.now();
  const membersEvictedMs = watchGrowth(() => parts.gossip?.evictions().members ?? 0, parts.now);
  const staleDestinationTracker = createStaleDestinationTracker(parts.memory.windowMs);
  const rejections = new MemberRejections(parts);
  let last: EvidenceSnapshot | undefined;
  let regressed: ReadonlySet<string> = new Set();
  let lastLabelLossMs = 0;
  let spare: ReadonlySet<string> = new Set();
  let labellingSinceMs: Situation['labellingSinceMs'];
  /** When each address last belonged to a pod that did not use its gossip port. Entries expire after memory.window. */
  const lastIdleMs = new Map<string, number>();

  const currentSnapshot = (maxAgeMs = FRESH_MS): EvidenceSnapshot => {
    const nowMs = parts.now();
    staleDestinationTracker.note(parts.dns.listed(), nowMs);
    const given = { stage: parts.stage(), labelModes: parts.labelModes(), admission: parts.admission() };
    // The cached evidence is invalid after a change of the stage, the label modes or the allowlist.
    const same =
      last?.situation.stage === given.stage &&
      last.situation.labelModes === given.labelModes &&
      last.admission === given.admission;
    const fresh = last !== undefined && same && nowMs - last.situation.nowMs < maxAgeMs;
    if (!fresh || last === undefined) {
      const past = { watchedSinceMs, membersEvictedMs: membersEvictedMs(), labellingSinceMs, spare };
      last = takeSnapshot(parts, nowMs, given, past, rejections);
      ({ labellingSinceMs } = last.situation);
      ({ spare } = last);
      for (const address of last.idleAddresses) lastIdleMs.set(address, nowMs);
      for (const [address, atMs] of lastIdleMs) if (nowMs - atMs > parts.memory.windowMs) lastIdleMs.delete(address);
    }
    return last;
  };
  /**
   * While its ring is healthy and nothing changes, the fence scans its tables less often (`isResting`,
   * scan-throttle.ts). The last scan is then recent enough for choosing which members to probe. Status requests and
   * stage changes always get fresh evidence.
   */
  const cachedSnapshot = (): EvidenceSnapshot =>
    currentSnapshot(parts.isResting?.() ? RESTING_SCAN_INTERVAL_MS : FRESH_MS);
  const step = (to: Stage, { steps, situation } = currentSnapshot()): Step => {
    return steps.getOrInsertComputed(to, () => readiness(to, situation));
  };
  const firstBlocker = (): string | undefined => {
    const next = stageAbove(parts.stage());
    return next && step(next, cachedSnapshot()).against.find(({ address }) => address !== undefined)?.address;
  };
  return {
    situation: () => currentSnapshot().situation,
    evidence: () => currentSnapshot().situation.evidence,
    step: (to) => step(to),
    firstBlocker,
    leaversNeedingLabelProof() {
      const { situation } = currentSnapshot();
      const rows = situation.evidence.filter(
        (row) => row.leaving && mayStillBeAtAddress(row.state) && isProofExpiring(row, situation),
      );
      return new Set(rows.map(({ address }) => address));
    },
    needsFreshAnswers: (step) =>
      needsFreshAnswers(step, currentSnapshot().situation, answerLifeMs(parts.probeIntervalMs())),
    noteRejection: (rejection) => rejections.note(rejection),
    invalidate() {
      last = undefined;
    },
    labelRegressions() {
      const seen = currentSnapshot();
      const { records, situation, admission } = seen;
      seen.fallbacks ??= labelRegressionsOf(records, situation.evidence, admission.shared, situation);
      for (const { name, address, lastMs } of seen.fallbacks)
        if (name !== undefined && !regressed.has(address)) lastLabelLossMs = Math.max(lastLabelLossMs, lastMs);
      regressed = new Set(seen.fallbacks.map(({ address }) => address));
      return seen.fallbacks;
    },
    lastLabelLossMs() {
      const { stage, evidence } = currentSnapshot().situation;
      if (isBelow(stage, 'label')) return lastLabelLossMs;
      // A member can lose the label and regain it between two calls of `labelRegressions`.
      const endedMs = evidence.map(({ name, ownMs, unlabelled }) =>
        name !== undefined && unlabelled !== undefined && unlabelled.lastMs < ownMs ? unlabelled.lastMs : 0,
      );
      return Math.max(lastLabelLossMs, ...endedMs);
    },
    staleDestinations() {
      const seen = currentSnapshot();
      const { evidence, nowMs } = seen.situation;
      seen.leftListing ??= staleDestinationTracker.isEmpty()
        ? []
        : staleDestinationTracker.sentTo(parts.peers.records(nowMs), evidence, nowMs);
      return seen.leftListing;
    },
    ambiguous() {
      const { records, situation } = currentSnapshot();
      const rows = [...records, ...situation.evidence].filter(({ ambiguous }) => ambiguous);
      return new Set(rows.map(({ address }) => address)).size;
    },
    removable() {
      const seen = currentSnapshot();
      seen.removable ??= removable(seen.situation);
      return seen.removable;
    },
    knownAddresses() {
      const { situation, records, admission } = currentSnapshot();
      // If gossip is unreadable, the allowed addresses that the app sends to stand in for the member table.
      const dialled = (lacksSecrets(situation) ? parts.peers.records(situation.nowMs) : [])
        .filter(({ address, lastSentMs }) => isWithinWindow(lastSentMs, situation) && admission.admits(address))
        .map(({ address }) => address);
      const known = knownAddresses(withIdlePods(situation), records, situation.stage, dialled);
      // A fence with mismatched certificates still adds and verifies the cluster label.
      const passesByAddress = parts.settings().unterminatedTls === 'pass' && situation.whyTlsUnread?.() === undefined;
      const isTlsUnread = passesByAddress && situation.tlsWithoutCertificates?.();
      return isTlsUnread ? { ...known, isTlsUnread } : known;
    },
    isSpare: (address) => currentSnapshot().spare.has(address),
    isIdle: (address) => currentSnapshot().idleAddresses.has(address),
    wasIdle: (address) => lastIdleMs.has(address),
    targets: () => withIdlePods(cachedSnapshot().situation).filter(isMember),
    pingTargets() {
      if (parts.stage() === 'observe') return [];
      const { situation } = cachedSnapshot();
      // The fence needs pings only to check whether its own stage changes are safe. If its app does not use the gossip
      // port, the fence makes no such checks. It follows the stages of the ring's other fences instead.
      if (situation.followedStages !== undefined) return [];
      // An app that speaks TLS would only log an error for each ping.
      if (situation.tlsWithoutCertificates?.()) return [];
      // A dual-stack pod has two addresses, but its app gossips at only one. Skip an address of such a pod if gossip
      // lists no member there. A ping to the unused address would be refused, and that pod's fence would then report
      // its app as down.
      const dualStack = new Set(parts.dns.hosts().flat());
      const blocker = firstBlocker();
      const paddings = paddedPingBytes(situation.rejected);
      return (
        situation.evidence
          .filter(isMember)
          .filter(({ foreignLabel, state }) => foreignLabel === undefined && mayStillBeAtAddress(state))
          .filter(({ name, address }) => name !== undefined || !dualStack.has(address))
          .filter(({ admitted, address }) => admitted && parts.wasFenceQueried(address))
          // The member's fence may have responded since the evidence was collected.
          .map((row) => ({ ...row, fence: parts.fence(row) }))
          .filter((row) => !isKnownToDropLabel(row, situation))
          .map((row) => ({
            name: row.name,
            address: row.address,
            port: row.port,
            promising: row.fence?.outcome === 'fence',
            known: reasonsToPing(row, situation),
            isDue: row.address === blocker || paddings.has(row.address),
            ...(isProofExpiring(row, situation) && { needsProof: true }),
            ...(paddings.has(row.address) && { paddedBytes: paddings.get(row.address) }),
          }))
      );
    },
  };
}

export function withIdlePods({ evidence, idle = [] }: Situation): readonly Evidence[] {
  return [...evidence, ...idle];
}

/**
 * Whether a member may still be at its address. If it died or left, the address may belong to another pod, which must
 * not be pinged.
 */
function mayStillBeAtAddress(state: Evidence['state']): boolean {
  return state !== 'dead' && state !== 'left';
}

/**
 * Stores recent rejections in a table of limited size. Rejections that concern a member are protected from eviction. An
 * address counts as a member's if the last evidence snapshot lists it, or if a member is known to send from it.
 */
class MemberRejections {
  readonly #parts: EvidenceParts;
  readonly #memory = new RejectionMemory();
  #addresses: ReadonlySet<string> = new Set();
  readonly #isMember = (address: string): boolean =>
    this.#addresses.has(address) || this.#parts.gossip?.secondAddress(address) !== undefined;

  constructor(parts: EvidenceParts) {
    this.#parts = parts;
  }

  note(rejection: RejectedFrameReport): void {
    this.#memory.note(rejection, this.#isMember(rejection.peer.address), this.#parts.settings().shieldLimits);
  }

  recentRejections(nowMs: number, evidence: readonly Evidence[]): RejectedFrames[] {
    this.#addresses = new Set(evidence.filter(isMember).map(({ address }) => address));
    return this.#memory.since(nowMs - this.#parts.memory.windowMs, this.#isMember);
  }
}

interface EvidenceSnapshot {
  readonly situation: Situation;
  readonly admission: Admission;
  readonly records: readonly PeerRecord[];
  readonly spare: ReadonlySet<string>;
  readonly idleAddresses: ReadonlySet<string>;
  readonly steps: Map<Stage, Step>;
  /**
   * Clients can poll the admin API at any rate. To limit the cost, the next three fields are computed on first use and
   * then cached.
   */
  fallbacks?: readonly LabelRegression[];
  leftListing?: readonly StaleDestination[];
  removable?: Removable;
}

function takeSnapshot(
  parts: EvidenceParts,
  nowMs: number,
  { stage, labelModes, admission }: Pick<Situation, 'stage' | 'labelModes'> & Pick<EvidenceSnapshot, 'admission'>,
  past: Pick<Situation, 'watchedSinceMs' | 'membersEvictedMs'> & {
    readonly spare: ReadonlySet<string>;
    readonly labellingSinceMs: Situation['labellingSinceMs'];
  },
  rejections: MemberRejections,
): EvidenceSnapshot {
  const { watchedSinceMs, membersEvictedMs } = past;
  const { gossip, peers, dns, local, probe, fence } = parts;
  const { windowMs } = parts.memory;
  const records = peers.records(nowMs, 'addresses');
  const tableMs = gossip?.tableMs() ?? 0;
  const { quarantine, ...settings } = parts.settings();
  const known = {
    nowMs,
    windowMs,
    members: gossip?.members(nowMs) ?? [],
    records,
    admission,
    isLabelShared: settings.isLabelShared,
    secondAddress: (address: string) => gossip?.secondAddress(address),
  };
  const spare = spareAddresses({
    listed: dns.listed(),
    hosts: dns.hosts(),
    members: known.members,
    local,
    before: past.spare,
  });
  const gathered = gatherEvidence({
    ...known,
    tableMs,
    listed: dns.listed(),
    listedPortAt: (address) => parts.listedPortAt?.(address),
    optional: dns.optional?.(),
    spare,
    isLeaving: (address) => dns.isLeaving(address),
    local,
    probe,
    fence,
  });
  const { foreign } = gossip?.quarantineRules(nowMs) ?? NO_QUARANTINE_RULES;
  const stripped = [...(quarantine ? foreign : []), ...known.members.filter(({ isOtherPod }) => isOtherPod)];
  const idle = gathered.filter((row) => isIdle(row, stage));
  const expected = gathered.filter((row) => !isIdle(row, stage));
  const evidence = markQuarantined(expected, { ...known, stripped });
  const rejected = rejectedTraffic({
    ...known,
    evidence,
    rejected: rejections.recentRejections(nowMs, evidence),
    policy: { ...labelModes, ...settings, stage, needsListing: admission.needsListing },
  });
  const joinSources = { ...known, local, tableMs, evidence };
  gossip?.indirectJoins.forget((join) => isJoinObsolete(join, joinSources));
  const situation = {
    nowMs,
    stage,
    labelModes,
    isLabelShared: settings.isLabelShared,
    appLabel: gossip?.appLabel(),
    hasRules: admission.hasRules,
    windowMs,
    answerLifeMs: parts.answersKeptMs(),
    roundMs: parts.probeIntervalMs(),
    evidence,
    idle,
    followedStages: parts.followedStages?.(),
    rejected,
    joins: gossip?.indirectJoins.all().filter((join) => wouldRejectJoin(join, joinSources)),
    watchedSinceMs,
    inspects: gossip !== undefined,
    tableMs,
    isSingleMember: isSingleMemberRing({
      ...known,
      evidence,
      local,
      readySinceMs: parts.readySinceMs(),
      traffic: () => peers.records(nowMs),
    }),
    peersEvictedMs: peers.lastLossMs(),
    membersEvictedMs,
    sealedWithoutKeys: parts.sealedWithoutKeys(),
    hasWrongKeys: parts.hasWrongKeys?.(),
    tlsWithoutCertificates: parts.tlsWithoutCertificates,
    whyTlsUnread: parts.whyTlsUnread,
    oversizeState: parts.oversizeState?.(),
    whyBypassed: parts.whyBypassed?.(),
    marks: parts.marks?.(),
    listing: listingOf(dns.sources()),
    // If every member has a fence, the ring may advance to `enforce` after a shorter monitoring period
    // (fully-fenced.ts). That is safe only if all the ring's pods and Services use the app's gossip port, because
    // traffic to another port may bypass the sender's fence. Also, joins through a Service are rare, so none may happen
    // during the shorter period.
    admitsOnlyPods:
      dns.admitsOnlyPods?.() === true &&
      [...evidence.filter(({ listed }) => listed), ...admission.services].every(({ port }) => port === local.port),
    labellingSinceMs: labellingSince(past.labellingSinceMs, evidence),
    dnsUnknown: dns
      .sources()
      .filter(({ lastSuccessMs }) => lastSuccessMs === 0)
      .slice(0, DNS_UNKNOWN_MAX)
      .map(({ kind, name }) => ({ kind, name: escapeText(name) })),
  };
  const idleAddresses = new Set(idle.map(({ address }) => address));
  return { situation, admission, records, spare, idleAddresses, steps: new Map() };
}

/**
 * Watches the counter that `count` reads. The returned function gives the time at which it last saw the counter grow,
 * or 0 if never. It is safe to notice growth late: the event then seems more recent, so it blocks stage changes for
 * longer.
 */
export function watchGrowth(count: () => number, now: () => number, initial = count()): () => number {
  let known = initial;
  let grownMs = 0;
  return () => {
    const current = count();
    if (current !== known) {
      known = current;
      grownMs = now();
    }
    return grownMs;
  };
}
