/**
 * Coordinates a gateway with the rest of the cluster. It watches the GossipRings, follows the leader, and acts as the
 * leader while it holds the Lease.
 */

import { type Clock, every, timeoutSignal } from '../../base/process/clock.ts';
import type { FenceState } from '../../control/fence/state.ts';
import type { ClusterRing, ClusterState } from '../../control/telemetry/gateway-state.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { LastReload } from '../../inputs/config/reload.ts';
import type { WritableApi } from '../../inputs/kubernetes/api.ts';
import { Election } from '../../inputs/kubernetes/election.ts';
import { createRingWatch, objectNameOf, type RingObject, rulingFirst } from '../../inputs/kubernetes/gossip-ring.ts';
import type { OffReason } from '../../inputs/kubernetes/off-switch.ts';
import { createPodWatch, type PodWatch } from '../../inputs/kubernetes/pod-watch.ts';
import type { Watch } from '../../inputs/kubernetes/watch.ts';
import { hasToken, type WriteToken } from '../../report/admin/auth.ts';
import { type AdminResponse, failure } from '../../report/admin/http.ts';
import { found } from '../../report/findings/finding.ts';
import type { PlannedMember } from '../gateway/gateway.ts';
import type { GatewayInstallation } from '../gateway/installation/other-gateways.ts';
import { pendingGateways } from '../gateway/installation/pending-gateways.ts';
import { type AppRecord, BY_SELECTOR, NAMINGS } from '../gateway/members/app-namings.ts';
import { readRingLabels, ringLabelsOf } from '../gateway/ring-labels.ts';
import type { GossipRingView } from '../gateway/watch/cluster-watch.ts';
import { UNRESPONSIVE_AFTER_MS } from './collect-reports.ts';
import { Follower, type FollowerOptions } from './follower.ts';
import { Leader } from './leader.ts';
import { mayHaveOutsideMembers } from './outside-members.ts';
import { OffStatusWriter } from './status/off-status.ts';
import { digestOf, type RingStatus, readStatus } from './status/status.ts';
import { unappliedValues } from './status/unapplied-values.ts';
import { WebhookProbe } from './wait/webhook-probe.ts';

/**
 * How often the gateway checks who the leader is. At the same interval, it retries pending stage changes on new fences
 * and on fences that were busy.
 */
const TICK_MS = 1_000;
const LEASE_RELEASE_TIMEOUT_MS = 2_000;
/**
 * If the GossipRing CRD is still missing this long after startup, the gateway treats it as not installed. The gateway
 * then discards the GossipRing specs that it has cached on disk.
 */
const CRD_GRACE_MS = 120_000;
const WHY_MAX_BYTES = 700;

export interface CoordinationOptions extends Omit<FollowerOptions, 'statusOf' | 'hasLeader' | 'isNew'> {
  readonly api: WritableApi;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
  settings(): GatewayFile;
  lastReload(): LastReload;
  readonly installation: GatewayInstallation;
  readonly token: WriteToken;
  /** All selected pods. Undefined while the gateway's list may be out of date. */
  members(): readonly PlannedMember[] | undefined;
  /** Why the gateway is winding down, or has done so. It then neither leads nor follows. */
  offReason(): OffReason | undefined;
  /** Called when `ringSettings`, `appRecords` or `isListing` may have changed. */
  onSettings(): void;
}

/** What runs only while this gateway is the leader. */
interface Term {
  readonly leader: Leader;
  readonly gateways: PodWatch;
  readonly webhook: WebhookProbe;
  /** The UID of the Lease. */
  readonly installation: string;
}

export class Coordination implements GossipRingView {
  readonly follower: Follower;
  readonly #options: CoordinationOptions;
  readonly #gossipRings: Watch<RingObject>;
  readonly #election: Election;
  readonly #offStatuses: OffStatusWriter;
  /** The last known UID of the Lease, which an uninstall deletes. */
  #lastLeaseUid: string | undefined;
  /** A cache, so that a status is not parsed again whenever another GossipRing changes. */
  readonly #parsedStatuses = new WeakMap<RingObject, RingStatus | undefined>();
  /** The status of each GossipRing that a ring currently uses, keyed by GossipRing name. */
  #statuses: ReadonlyMap<string, RingStatus> = new Map();
  /**
   * The statuses of rings that currently have no pods, keyed by GossipRing name. They preserve the stage for future
   * pods.
   */
  #statusesWithoutPods: ReadonlyMap<string, RingStatus> = new Map();
  /** The GossipRing that each status was read from. */
  readonly #statusSources = new WeakMap<RingStatus, ClusterRing['object']>();
  #settings: { readonly digest: string; readonly byName: Readonly<Record<string, unknown>> } | undefined;
  #appRecords: readonly AppRecord[] = [];
  /**
   * The Lease's UID at the time when `#appRecords` was last computed. `#appRecords` holds only this installation's
   * records, and the UID identifies the installation. So the records are recomputed when the UID changes.
   */
  #appRecordsLeaseUid: string | undefined;
  #term: Term | undefined;
  /** Whether the CRD has been missing since startup, for longer than an API server takes to start. */
  #isCrdMissing = false;
  #isProcessingQueued = false;
  #isStopped = false;
  #startedMs = 0;
  #cancel = () => {};

  constructor(options: CoordinationOptions) {
    const { api, clock, settings, installation, token } = options;
    this.#options = options;
    const onChange = () => this.#scheduleProcessing();
    this.#gossipRings = createRingWatch(settings().namespaces, { api, clock, onChange, onProblem: options.onSettings });
    this.#election = new Election({
      api,
      clock,
      namespace: installation.namespace,
      name: installation.release,
      identity: installation.pod,
      mayLead: () =>
        hasToken(token) &&
        this.#gossipRings.synced() &&
        this.#gossipRings.problem() === undefined &&
        options.members() !== undefined,
      problem: () => this.#term?.leader.problem(),
    });
    this.#offStatuses = new OffStatusWriter(options);
    this.follower = new Follower({
      ...options,
      statusOf: (ring) =>
        this.#ifOwnInstallation(
          this.#statuses.get(objectNameOf(ring)) ?? this.#statusesWithoutPods.get(objectNameOf(ring)),
        ),
      isNew: (ring) =>
        hasToken(token) && this.#gossipRings.synced() && !this.#statuses.get(objectNameOf(ring))?.stages?.length,
      hasLeader: () => 'holder' in this.#leader(),
    });
  }

  /**
   * Handles the leader's request for a report. A stopped gateway fences no pods, so a report would wrongly make the
   * node look healthy. Such a gateway returns an error instead.
   */
  readonly handleReportRequest = async (question: string, token: string): Promise<AdminResponse> => {
    if (this.#isStopped) return failure(503, 'it has retired, or is shutting down');
    if (this.#options.offReason() !== undefined) return failure(503, 'it is turning off its fences');
    return this.follower.handleReportRequest(question, token);
  };

  isListing(): boolean {
    return !this.#gossipRings.synced() && this.#gossipRings.problem() === undefined;
  }

  ringSettings(): Readonly<Record<string, unknown>> | undefined {
    return this.#settings?.byName ?? (this.#isCrdMissing ? {} : undefined);
  }

  ringNames(): readonly string[] | undefined {
    return this.#gossipRings.synced() ? [...this.outsideMembersByRing().keys()] : undefined;
  }

  outsideMembersByRing(): ReadonlyMap<string, boolean> {
    const withStage = [...this.#statusesWithoutPods, ...this.#statuses].filter(([, { stages }]) => stages?.length);
    return new Map(withStage.map(([name, status]) => [name, mayHaveOutsideMembers(status)]));
  }

  appRecords(): readonly AppRecord[] {
    return this.#appRecords;
  }

  /** Returns the state of all rings in the cluster, as the leader has written it to the GossipRings. */
  cluster(): ClusterState {
    const leader = this.#leader();
    if ('why' in leader) return { why: escapeText(leader.why, WHY_MAX_BYTES) };
    const local = new Map(this.#options.rings().map(({ name, fences }) => [objectNameOf(name), fences]));
    const nowMs = this.#options.clock.now();
    const rings = [...this.#statuses].flatMap(([name, status]) => {
      const ring = clusterRingOf(this.#ifOwnInstallation(status), this.#statusSources.get(status));
      if (ring === undefined) return [];
      return isStatusOutdated(status, local.get(name) ?? [], nowMs) ? { ...ring, isOutdated: true } : ring;
    });
    return {
      leader: escapeText(leader.holder, 253),
      isLeader: this.#term !== undefined,
      rings: rings.sort((a, b) => (a.id < b.id ? -1 : 1)),
      downNodes: this.#term?.gateways.pods().flatMap(({ node, isNodeSilent }) => (isNodeSilent && node) || []),
    };
  }

  start(): void {
    const { clock } = this.#options;
    this.#startedMs = clock.now();
    this.#gossipRings.start();
    this.#election.start();
    this.#cancel = every(clock, TICK_MS, () => this.#tick());
  }

  /** Stops coordinating and releases the Lease. Never rejects. */
  async stop(): Promise<void> {
    if (this.#isStopped) return;
    this.#isStopped = true;
    this.#cancel();
    this.#gossipRings.stop();
    this.#endTerm();
    await this.#election.stop(timeoutSignal(this.#options.clock, LEASE_RELEASE_TIMEOUT_MS));
  }

  #leader(): ReturnType<Election['leader']> {
    if (this.#isStopped) return { why: 'this gateway has retired' };
    if (this.#options.offReason() !== undefined) return { why: 'Ringfence is off' };
    if (!hasToken(this.#options.token))
      return { why: 'there is no write token, which gateways need to sign their reports' };
    if (this.#gossipRings.isMissing()) return { why: 'the CRD gossiprings.ringfence.dev is not installed' };
    const problem = this.#gossipRings.problem();
    return problem === undefined ? this.#election.leader() : { why: problem };
  }

  /** A status left by an earlier installation must not change any fence's stage. */
  #ifOwnInstallation(status: RingStatus | undefined): RingStatus | undefined {
    return status?.installation === this.#election.uid() ? status : undefined;
  }

  #scheduleProcessing(): void {
    if (this.#isProcessingQueued) return;
    this.#isProcessingQueued = true;
    // Changes arrive in bursts, so they are handled together.
    queueMicrotask(() => {
      this.#isProcessingQueued = false;
      if (this.#gossipRings.synced()) this.#processGossipRings();
    });
  }

  #processGossipRings(): void {
    const statuses = new Map<string, RingStatus>();
    const withoutPods = new Map<string, RingStatus>();
    const byName = new Map<string, unknown>();
    let hasNewSpec = false;
    for (const object of this.#gossipRings.objects().toSorted(rulingFirst)) {
      const isNew = !this.#parsedStatuses.has(object);
      if (isNew) this.#parsedStatuses.set(object, readStatus(object.status));
      const status = this.#parsedStatuses.get(object);
      if (isNew && status !== undefined)
        this.#statusSources.set(status, { namespace: object.namespace, name: object.name });
      hasNewSpec ||= isNew && status?.observedGeneration !== object.generation;
      if (statuses.has(object.name)) continue;
      if (status?.ring !== undefined) statuses.set(object.name, status);
      if (status?.ring === undefined && status?.stages !== undefined) withoutPods.set(object.name, status);
      const settings = { ...status?.settings, ...readRingLabels(status ?? {}) };
      if (Object.keys(settings).length > 0 && !byName.has(object.name)) byName.set(object.name, settings);
    }
    // If someone deletes the GossipRing of a running ring, the ring's fences keep their cluster labels. The leader then
    // writes those labels to a new GossipRing.
    for (const { name, fences } of this.#options.rings()) {
      const key = objectNameOf(name);
      const newest = fences.at(-1);
      const labels = newest === undefined ? {} : ringLabelsOf(newest.config);
      if (!statuses.has(key) && !byName.has(key) && Object.keys(labels).length > 0) byName.set(key, labels);
    }
    this.#statuses = statuses;
    this.#statusesWithoutPods = withoutPods;
    const settings = Object.fromEntries(byName);
    const { release } = this.#options.installation;
    // A GossipRing's status has a record for each app, which says how the ring's name was derived. Use only the records
    // that this installation wrote. The Helm release name is not enough to identify an installation, because a previous
    // one may have had the same name. So compare the Lease's UID too. If someone deletes the Lease, its UID changes and
    // all of these records are ignored. The rings keep their names even then, because each gateway also stores its own
    // records.
    this.#appRecordsLeaseUid = this.#election.uid();
    const isOurs = (status: RingStatus) =>
      status.release === release &&
      (this.#appRecordsLeaseUid === undefined || status.installation === this.#appRecordsLeaseUid);
    this.#appRecords = [...statuses.values()].filter(isOurs).flatMap(appRecordsOf);
    const digest = digestOf([settings, this.#appRecords, [...this.outsideMembersByRing()]]);
    if (digest !== this.#settings?.digest) {
      this.#settings = { digest, byName: settings };
      this.#options.onSettings();
    }
    if (this.#options.offReason() === undefined) this.follower.applySteps();
    if (hasNewSpec) this.#term?.leader.requestRound();
  }

  #tick(): void {
    const { clock } = this.#options;
    if (!this.#isCrdMissing && this.#gossipRings.isMissing() && clock.now() - this.#startedMs > CRD_GRACE_MS) {
      this.#isCrdMissing = true;
      this.#options.onSettings();
    }
    if (this.#appRecordsLeaseUid !== this.#election.uid()) this.#scheduleProcessing();
    this.#lastLeaseUid = this.#election.uid() ?? this.#lastLeaseUid;
    const offReason = this.#options.offReason();
    const ownGossipRings = () =>
      this.#gossipRings.objects().filter(({ status }) => status['installation'] === this.#lastLeaseUid);
    this.#offStatuses.update(offReason, this.#election.isLeader(), ownGossipRings);
    if (offReason !== undefined) {
      this.#endTerm();
      return;
    }
    const installation = this.#election.isLeader() ? this.#election.uid() : undefined;
    if (this.#term?.installation !== installation) this.#endTerm();
    if (installation !== undefined) this.#term ??= this.#beginTerm(installation);
    this.follower.applySteps();
  }

  #beginTerm(uid: string): Term {
    const { api, clock, log, settings, queryGateway, members, installation } = this.#options;
    log.info({}, 'this gateway is now the leader: it collects reports from all nodes, and updates the GossipRings');
    let wasSynced = false;
    const gateways = createPodWatch({
      api,
      clock,
      namespaces: [installation.namespace],
      selector: [`app.kubernetes.io/name=ringfence,app.kubernetes.io/instance=${installation.release}`],
      onChange() {
        if (!wasSynced && gateways.synced()) leader.requestRound();
        wasSynced = gateways.synced();
      },
      onProblem() {},
    });
    const webhook = new WebhookProbe({ api, clock, log, installation });
    const leader = new Leader({
      api,
      clock,
      log,
      settings,
      queryGateway,
      identity: installation.pod,
      installation: uid,
      release: installation.release,
      namespace: installation.namespace,
      isLeader: () => this.#election.isLeader() && this.#options.offReason() === undefined,
      pods: members,
      objects: () => this.#gossipRings.objects(),
      gatewayProblems: () => [
        ...pendingGateways(gateways.pods()).map(({ node, text }) => found('gateway_pending', text, node)),
        ...unappliedValues(this.#options.lastReload()),
        ...webhook.findings(),
      ],
      gateways: gateways.pods,
      webhook: () => webhook.status(),
    });
    gateways.start();
    webhook.start();
    return { leader, gateways, webhook, installation: uid };
  }

  #endTerm(): void {
    if (this.#term === undefined) return;
    this.#term.leader.stop();
    this.#term.gateways.stop();
    this.#term.webhook.stop();
    this.#term = undefined;
    this.#options.log.info({}, 'this gateway is no longer the leader');
  }
}

/**
 * Whether one of the fences has just entered a stage that the GossipRing's status does not list yet. Only stage changes
 * within the last UNRESPONSIVE_AFTER_MS count. After that time, the status reports the node as unresponsive instead.
 */
function isStatusOutdated({ stages = [] }: RingStatus, fences: readonly FenceState[], nowMs: number): boolean {
  return fences.some(({ adoption: { machine } }) => {
    const isRecent = nowMs - machine.sinceMs() < UNRESPONSIVE_AFTER_MS;
    return isRecent && !machine.starting() && !stages.includes(machine.stage());
  });
}

function appRecordsOf({ namings = {}, stages = [], step }: RingStatus): readonly AppRecord[] {
  const isAdvanced = step !== undefined || stages.some((stage) => stage !== 'observe');
  return Object.entries(namings).flatMap(([id, storedNaming]): AppRecord | [] => {
    if (storedNaming === BY_SELECTOR) return { id, naming: 'release', isAdvanced, isBySelector: true };
    const naming = NAMINGS.find((one) => one === storedNaming);
    return naming === undefined ? [] : { id, naming, isAdvanced };
  });
}

export function clusterRingOf(status: RingStatus | undefined, object?: ClusterRing['object']): ClusterRing | undefined {
  if (status?.ring === undefined || status.findings === undefined) return undefined;
  const {
    ring: id,
    app = '',
    members = 0,
    fenced = 0,
    foreign = 0,
    stage,
    findings,
    silentNodes = [],
    conditions,
  } = status;
  const stop = conditions.find(
    ({ type, status }) => (type === 'Stalled' || type === 'Reconciling') && status === 'True',
  );
  return {
    id,
    object,
    app,
    members,
    fenced,
    foreign,
    stage,
    goal:
      status.goal && `${status.goal}${status.goalSource === undefined ? '' : ` (${escapeText(status.goalSource)})`}`,
    verdict: findings,
    findings: status.allFindings,
    signals: status.signals,
    next: status.next,
    newPodsProblem: status.newPodsProblem,
    labelHandover: status.labelHandover,
    knocks: status.knocks,
    silentNodes,
    progress: stop?.message,
    isStalled: stop?.type === 'Stalled',
  };
}
