/** Samples the members' tables, the GossipRings and the gateways throughout a round, so that a false finding cannot come and go between two judgements. */

import { isBelow, type Stage } from '../../src/core/policy/stage.ts';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { foreignersIn, type Sight } from '../days/judge.ts';
import type { Cluster } from './cluster.ts';
import type { AppPod } from './model/pod.ts';
import type { SimulatedProcess } from './model/process.ts';
import { judgeReports, REPORTED_WITHIN_MS, type Report } from './report-judge.ts';
import type { SimulatedRing } from './ring.ts';
import { type SceneKind, type SceneRound, STAGE_KINDS } from './scene.ts';
import { hasLasted, judgeSignals } from './signal-judge.ts';

/** As often as the leader asks the gateways. */
const SAMPLE_MS = 5_000;
const REPORT_LAG_MS = 6 * SAMPLE_MS;

/** These can cut a member off, by changing a stage or by leaving a new member without a fence. */
const CUTTING_KINDS: readonly SceneKind[] = [...STAGE_KINDS, 'lose-image', 'join-node'];

/** These can keep a gateway from reporting, or make a fence reject the ring's own members, for more than a moment. */
const TAMPERING_KINDS: readonly SceneKind[] = [
  ...(['lose-gateway', 'lose-image', 'lose-api', 'cut-power', 'upgrade', 'uninstall'] as const),
  ...(['join-node', 'lose-node', 'partition'] as const),
  ...(['command', 'lower', 'annotate-pod'] as const),
];

export class ReportWatch {
  /** The first faults of each ring. Later ones usually repeat them. */
  readonly faults = new Map<SimulatedRing, readonly string[]>();
  readonly #cluster: Cluster;
  readonly #round: SceneRound;
  readonly #wholeSinceMs = new Map<SimulatedRing, number>();
  readonly #unfencedMs = new Map<SimulatedRing, number>();
  readonly #stages = new Map<AppPod, Stage>();
  #gateways: readonly (SimulatedProcess | undefined)[] = [];
  #gatewaysUpSinceMs = 0;
  #wereGatewaysUp = true;
  #isStopped = false;

  constructor(cluster: Cluster, round: SceneRound) {
    this.#cluster = cluster;
    this.#round = round;
  }

  /** Samples until `stop`. */
  async run(): Promise<void> {
    const { world } = this.#cluster;
    while (!this.#isStopped) {
      const overviews = await Promise.all(world.gateways.map((gateway) => gateway.overview()));
      if (!this.#isStopped) this.#sample(overviews.filter((overview) => overview !== undefined));
      await world.sleep(SAMPLE_MS);
    }
  }

  stop(): void {
    this.#isStopped = true;
  }

  #sample(overviews: readonly Overview[]): void {
    const { world, rings } = this.#cluster;
    this.#trackGateways();
    for (const ring of rings) {
      const sight = ring.look();
      const moment = {
        nowMs: world.nowMs,
        reports: reportsOn(ring, sight, overviews),
        wholeSinceMs: this.#trackTables(ring, sight),
        hasUnfencedMember: this.#trackFences(ring),
        symptoms: ring.symptoms,
        block: ring.lastBlock,
        gatewaysUpSinceMs: this.#gatewaysUpSinceMs,
        mayCutOff: this.#has(ring, CUTTING_KINDS),
      };
      const faults = [
        ...judgeReports(moment),
        ...judgeSignals({ ...moment, ...this.#trackProblems(ring, sight) }),
        ...this.#loweredStages(ring),
      ];
      if (faults.length === 0 || this.faults.has(ring)) continue;
      this.faults.set(ring, faults);
      world.log('judge', `${ring.name}: ${faults.join('; ')}`);
    }
  }

  /** A gateway can restart between two samples. It then has another process. */
  #trackGateways(): void {
    const { world } = this.#cluster;
    const processes = world.gateways.map(({ process }) => process);
    const haveRun = processes.every((process, index) => process?.isRunning && process === this.#gateways[index]);
    const areUp = haveRun && world.isApiUp;
    // An outage ends between two samples, so it may have lasted until the first sample after it.
    if (!areUp || !this.#wereGatewaysUp) this.#gatewaysUpSinceMs = world.nowMs;
    this.#wereGatewaysUp = world.isApiUp && processes.every((process) => process?.isRunning);
    this.#gateways = processes;
  }

  /** Records the missing members as symptoms. Returns since when the tables have been whole. */
  #trackTables(ring: SimulatedRing, { fenced }: Sight): number {
    const { nowMs } = this.#cluster.world;
    const missing = fenced.tables.filter(({ name }) => fenced.tables.some(({ alive }) => !alive.includes(name)));
    for (const { pod } of missing) ring.symptoms.push({ atMs: nowMs, kind: 'missing', pod });
    const { living, remains } = foreignersIn(fenced, 0);
    const isWhole = missing.length + living.length + remains.length === 0;
    const lastSuspicionMs = ring.symptoms.findLast(({ kind }) => kind === 'suspected')?.atMs ?? 0;
    const sinceMs = isWhole ? Math.max(this.#wholeSinceMs.get(ring) ?? nowMs, lastSuspicionMs) : nowMs;
    this.#wholeSinceMs.set(ring, sinceMs);
    return sinceMs;
  }

  /** Whether a member has run without a fence within the time that a report may lag. */
  #trackFences(ring: SimulatedRing): boolean {
    const { nowMs } = this.#cluster.world;
    const pods = ring.indices.flatMap((index) => ring.podsAt(index).slice(0, 1));
    if (pods.some(({ member, sandbox }) => member !== undefined && !sandbox?.hasRules))
      this.#unfencedMs.set(ring, nowMs);
    return nowMs - (this.#unfencedMs.get(ring) ?? Number.NEGATIVE_INFINITY) < REPORT_LAG_MS;
  }

  /** Call it after `#trackTables`. The ring keeps the record, because a signal can outlast a round. */
  #trackProblems(ring: SimulatedRing, { fenced }: Sight): SimulatedRing['problems'] {
    const { nowMs } = this.#cluster.world;
    const { problems, symptoms, lastBlock } = ring;
    const isIncomplete = symptoms.some(({ atMs, kind }) => kind === 'missing' && atMs === nowMs);
    problems.incompleteSinceMs = isIncomplete ? (problems.incompleteSinceMs ?? nowMs) : undefined;
    const recent = symptoms.filter(({ atMs }) => nowMs - atMs <= REPORTED_WITHIN_MS);
    const { living, remains } = foreignersIn(fenced, 0);
    const isBlocked = lastBlock !== undefined && lastBlock.endedMs === undefined;
    const isLasting = hasLasted(recent[0]?.atMs ?? 0, recent.at(-1)?.atMs ?? 0);
    const labels = new Set(fenced.tables.map(({ name }) => this.#cluster.world.appRuns.get(name)?.label));
    const isSplitByLabel = isIncomplete && labels.size > 1;
    if (isBlocked || isLasting || isSplitByLabel || living.length + remains.length > 0) problems.troubledMs = nowMs;
    if (this.#has(ring, TAMPERING_KINDS)) problems.tamperedMs = nowMs;
    return problems;
  }

  /** Ringfence never lowers a stage by itself, even briefly. */
  #loweredStages(ring: SimulatedRing): readonly string[] {
    if (this.#has(ring, STAGE_KINDS)) return [];
    const { lowest } = ring.model.allowedStages(true);
    return ring.fences().flatMap(({ pod, stage }) => {
      const before = this.#stages.get(pod) ?? stage;
      this.#stages.set(pod, stage);
      const wasLowered = isBelow(stage, before) && isBelow(stage, lowest);
      return wasLowered ? `STAGE: ${pod.spec.name} went from ${before} to ${stage}, although nobody asked for it` : [];
    });
  }

  /** Whether the round has such an operation on the ring, or on the whole cluster. */
  #has({ name }: SimulatedRing, kinds: readonly SceneKind[]): boolean {
    return this.#round.flat().some(({ kind, ring = name }) => ring === name && kinds.includes(kind));
  }
}

function reportsOn(ring: SimulatedRing, { status }: Sight, overviews: readonly Overview[]): readonly Report[] {
  const ofGateways = overviews.flatMap(({ title, rings }) =>
    rings
      .filter(({ id }) => id === ring.id)
      .map(({ verdict, findings = [], signals }) => ({
        source: `the ${title}`,
        kind: verdict.kind,
        findings,
        signals,
      })),
  );
  const ofObject = {
    source: 'the GossipRing',
    kind: status?.findings?.kind,
    findings: status?.allFindings ?? [],
    signals: status?.signals,
  };
  const isHealthy = (kind: string | undefined) => kind === 'own' || kind === 'no_merge_seen';
  return [ofObject, ...ofGateways].map((report) => ({ ...report, isHealthy: isHealthy(report.kind) }));
}
