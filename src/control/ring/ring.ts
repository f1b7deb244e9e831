/**
 * The fences of one ring that run in this process. A sidecar has one fence for its ring. A gateway has one fence for
 * each of the ring's pods on its node.
 *
 * Each fence keeps its own stage, member list and peer table, for two reasons. First, two apps can disagree about the
 * ring. Second, a fence verifies a peer by watching how that peer responds to the fence's own app.
 */

import type { Clock } from '../../base/process/clock.ts';
import { addCounters, COUNTER_BYTES, readCounters } from '../../core/policy/counters.ts';
import { STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import { type FenceConfig, ringIdOf } from '../../inputs/config/resolve.ts';
import type { Discovery } from '../../inputs/discovery/discovery.ts';
import {
  type FleetStep,
  highestOrder,
  isAfter,
  isBehind,
  isSuperseded,
  lastFleetStep,
  type ManualStep,
  orderAfter,
  type StepOrder,
} from '../adoption/manual-step.ts';
import type { StageAnswer, StageRequest } from '../adoption/stage-guard.ts';
import type { MergeStore, StoredStep } from '../adoption/state-file.ts';
import { type GatewayAddress, NO_LEADER, type RingLeader } from '../fence/leader.ts';
import type { FenceRing } from '../fence/parts.ts';
import type { FenceState } from '../fence/state.ts';
import { Onsets } from '../health/onsets.ts';
import { createSharedAnswers, type SharedAnswers } from '../probe/shared-answers.ts';
import { ForeignLabelCounters } from '../telemetry/foreign-labels.ts';
import { RingHistory } from './history.ts';
import { mergeFences, type RingReport } from './report.ts';

/**
 * How many foreign cluster labels can have their own counter at a time. A higher limit would give a gateway too many
 * metric series.
 */
export const RING_FOREIGN_LABELS_MAX = 3;

/**
 * A fence may be removed after a user has lowered its stage. The ring then remembers the user's command for this long,
 * so that the leader can still learn of it. If the leader has already reported the command, the ring forgets it at
 * once. The same applies to a command in the state file, whose fence may be gone after a restart.
 */
export const UNREPORTED_STEP_KEPT_MS = 600_000;

const TOGETHER_WHY = 'the fences of a ring change stage together, and another fence refused';
const OVERTAKEN_WHY =
  "another --fleet command has just lowered the ring's stage: run your command again to override that change";

interface FenceAnswer {
  readonly fence: FenceState;
  readonly answer: StageAnswer;
}

export class Ring implements FenceRing {
  /** Identifies the ring in this process, and its pods at a gateway. */
  readonly name: string;
  /** The escaped name, as shown to users and in the admin API. */
  readonly id: string;
  /** The sources that list the expected members. */
  readonly discovery: Discovery;
  /** The cache of probe results, so that one fence's probe serves the others. */
  readonly answers: SharedAnswers;
  readonly leader: RingLeader;
  readonly history: RingHistory;
  #fences: readonly FenceState[] = [];
  #lastRemovalMs = Number.NEGATIVE_INFINITY;
  /** The counters of removed fences, so that the ring's totals never decrease. */
  readonly #removedFenceCounters = new ArrayBuffer(COUNTER_BYTES);
  readonly #foreignLabels = new ForeignLabelCounters(RING_FOREIGN_LABELS_MAX);
  readonly #onsets = new Onsets();
  readonly #clock: Clock;
  /** The last manual stage change of a removed fence, for fences that start later. */
  #removedFenceStep: { readonly step: ManualStep; readonly untilMs: number } | undefined;
  readonly #storedSteps: readonly StoredStep[];

  constructor(
    { cluster }: Pick<FenceConfig, 'cluster'>,
    discovery: Discovery,
    clock: Clock,
    leader = NO_LEADER,
    storedSteps: readonly StoredStep[] = [],
    mergeStore?: MergeStore,
  ) {
    this.name = cluster;
    this.id = ringIdOf({ cluster });
    this.discovery = discovery;
    this.leader = leader;
    this.history = new RingHistory(cluster, mergeStore);
    this.#clock = clock;
    this.#storedSteps = storedSteps;
    this.answers = createSharedAnswers(clock, () => this.#fences.length > 1);
  }

  /** The running fences. A change replaces the array. */
  get fences(): readonly FenceState[] {
    return this.#fences;
  }

  get lastRemovalMs(): number {
    return this.#lastRemovalMs;
  }

  /** The gateways on the nodes that have pods of the ring, as last reported by the leader. */
  gateways(): readonly GatewayAddress[] {
    return this.leader.gateways();
  }

  add(fence: FenceState): void {
    this.#fences = [...this.#fences, fence];
  }

  /** Call this method before the fence stops, while the fence's counters can still be read. */
  remove(fence: FenceState): void {
    this.#fences = this.#fences.filter((other) => other !== fence);
    this.#lastRemovalMs = this.#clock.now();
    addCounters(this.#removedFenceCounters, fence.counterBuffers());
    if (this.#fences.length <= 1) this.answers.clear();
    const step = fence.adoption.machine.manualStep();
    if (step !== undefined) this.#removedFenceStep = { step, untilMs: this.#clock.now() + this.#keptMs(step) };
  }

  /**
   * Returns how long the ring remembers a manual stage change after its fence has been removed. A change that lowered
   * the stage is kept only until the leader has had time to learn of it. If the ring kept it longer, a user could not
   * reset the ring by deleting the GossipRing.
   */
  #keptMs(step: ManualStep): number {
    if (step.kind !== 'down') return Number.POSITIVE_INFINITY;
    const isKnown = (this.leader.fleetStep()?.sequence ?? -1) >= step.sequence;
    return isKnown ? 0 : UNREPORTED_STEP_KEPT_MS;
  }

  /** Returns the last `ringfence stage` command of each of the ring's fences in this process. */
  manualSteps(): readonly ManualStep[] {
    const steps = this.#fences.map(({ adoption }) => adoption.machine.manualStep());
    return [...steps, this.#stepOfRemovedFence(), ...this.#unreportedStoredSteps()].filter(
      (step) => step !== undefined,
    );
  }

  /** Returns the recent commands from before this process started that the GossipRing has not recorded. */
  #unreportedStoredSteps(): readonly ManualStep[] {
    const reported = highestOrder([this.leader.fleetStep()]);
    return this.#storedSteps
      .filter(({ storedMs }) => this.#clock.now() - storedMs < UNREPORTED_STEP_KEPT_MS)
      .map(({ step }) => step)
      .filter((step) => isBehind(reported, step));
  }

  #stepOfRemovedFence(): ManualStep | undefined {
    if (this.#removedFenceStep === undefined) return undefined;
    const { step, untilMs } = this.#removedFenceStep;
    // A running fence replaces its record when it learns of a later `--fleet` command, but a removed one cannot. If the
    // gateway still reported the old command, the leader would conclude that it had missed the later one, and would
    // ignore that a user has lowered its fences again since.
    const last = this.leader.fleetStep();
    const isReplaced = step.isFleet && step.kind === 'down' && last !== undefined && isAfter(last, step);
    return this.#clock.now() < untilMs && !isReplaced ? step : undefined;
  }

  /** Returns the last `--fleet` command among `manualSteps`. */
  recordedFleetStep(): FleetStep | undefined {
    return lastFleetStep(this.manualSteps().filter(({ isFleet }) => isFleet));
  }

  /** Returns the later of the `--fleet` commands that this process and the GossipRing have recorded. */
  lastFleetStep(): FleetStep | undefined {
    return lastFleetStep([this.recordedFleetStep(), this.leader.fleetStep()]);
  }

  loweredStage(): Stage | undefined {
    const step = this.lastFleetStep();
    return step?.kind === 'down' && !this.wasRaisedLocallyAfter(step) ? step.stage : undefined;
  }

  /** Whether a user has raised the stage in this process alone, after the `--fleet` command `step`. */
  wasRaisedLocallyAfter(step: FleetStep): boolean {
    return this.manualSteps().some((one) => !one.isFleet && one.kind === 'up' && isAfter(one, step));
  }

  lastOrder(): StepOrder {
    return highestOrder([...this.manualSteps(), this.leader.fleetStep()]);
  }

  /** A dry run of `requestStage`. It returns whether each of the fences in `among` would accept the request. */
  async checkStage(request: StageRequest, among = this.#fences): Promise<readonly FenceAnswer[]> {
    await this.#refresh(request, among);
    return this.#requestsOf({ ...request, isRefreshed: true }, among).map(({ fence, machine, wanted }) => {
      const from = machine.stage();
      return { fence, answer: machine.refusal(wanted) ?? { ok: true, from, to: from, step: undefined } };
    });
  }

  /**
   * Requests a stage from the fences in `among`, by default all of the ring's fences. Each fence checks whether the
   * change is safe. The stage is raised on all fences or on none. Lowering is decided per fence, so that one fence's
   * refusal cannot stop the others from turning off filtering.
   */
  async requestStage(request: StageRequest, among = this.#fences): Promise<readonly FenceAnswer[]> {
    await this.#refresh(request, among);
    // There is no await between here and the stage changes. So a fence that passes the safety check below is still safe
    // when its stage changes.
    if (request.fleet !== undefined && isSuperseded(request.stage, request.fleet, this.lastFleetStep())) {
      return this.#requestsOf(request, among).map(({ fence, machine }) => ({
        fence,
        answer: { ok: false, from: machine.stage(), why: OVERTAKEN_WHY, step: undefined, final: true },
      }));
    }
    // The sender of this `--fleet` command may not know about the last command that reached this process. So make sure
    // that the new command is ordered after the previous one.
    const fleet = request.fleet && orderAfter(this.lastOrder(), request.fleet);
    const requests = this.#requestsOf({ ...request, fleet, isRefreshed: true }, among);
    const refusals = requests.map(({ machine, wanted }) => machine.refusal(wanted));
    // If a fence's app does not gossip yet, that fence will adopt the stage of the other fences. So its refusal is
    // ignored.
    const isRefused = refusals.some((refusal) => refusal !== undefined && refusal.code !== 'starting');
    return Promise.all(
      requests.map(async ({ fence, machine, wanted }, i) => {
        const from = machine.stage();
        if (!isRefused || STAGE_INDEX[wanted.stage] <= STAGE_INDEX[from])
          return { fence, answer: await machine.request(wanted) };
        return { fence, answer: refusals[i] ?? { ok: false, from, why: TOGETHER_WHY, step: undefined, final: false } };
      }),
    );
  }

  async #refresh(request: StageRequest, among: readonly FenceState[]): Promise<void> {
    await Promise.all(this.#requestsOf(request, among).map(({ machine, wanted }) => machine.refresh(wanted)));
  }

  #requestsOf(request: StageRequest, among: readonly FenceState[]) {
    return this.#fences
      .filter((fence) => among.includes(fence))
      .map((fence) => {
        // Some fences must add or strip the cluster label for their app, but a fence rewrites nothing at `observe`. So
        // a request for `observe` moves each fence to the lowest stage that it can run at (`floor`).
        const stage = request.stage === 'observe' ? fence.config.floor : request.stage;
        return { fence, machine: fence.adoption.machine, wanted: { ...request, stage } };
      });
  }

  /** Returns the ring's report, or undefined while the ring has no fence. */
  async report(): Promise<RingReport | undefined> {
    const joined = await mergeFences(this);
    if (joined === undefined) return undefined;
    // The totals are read in one synchronous step, because a fence may have been removed during `mergeFences`.
    const counters = readCounters([
      this.#removedFenceCounters,
      ...this.#fences.flatMap((fence) => fence.counterBuffers()),
    ]);
    const foreignLabels = this.#foreignLabels.read(this.#fences, joined.nowMs);
    return { ...joined, id: this.id, counters, foreignLabels, onsets: this.#onsets };
  }
}
