/**
 * The follower side of the coordination, which runs in every gateway including the leader. It reports the local fences,
 * stores the rosters (rosters.ts), and applies the stage changes that the leader has decided.
 */

import type { Clock } from '../../base/process/clock.ts';
import { groupBy } from '../../base/process/group-by.ts';
import type { Evidence } from '../../control/adoption/readiness/evidence.ts';
import { isForeigner } from '../../control/adoption/readiness/standing.ts';
import { foreignAddressesIn, nearestPossible } from '../../control/adoption/stage-guard.ts';
import type { GatewayAddress, RingLeader } from '../../control/fence/leader.ts';
import { type FenceState, natEndpointOf } from '../../control/fence/state.ts';
import { objectionKey } from '../../control/ring/next-step.ts';
import type { RingReport } from '../../control/ring/report.ts';
import type { Ring } from '../../control/ring/ring.ts';
import type { GatewayState } from '../../control/telemetry/gateway-state.ts';
import { isLiving } from '../../core/gossip/members.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import { lowestOf, STAGES } from '../../core/policy/stage.ts';
import { escapeText, hexOf } from '../../core/protocol/codec/text.ts';
import { sayObjection } from '../../report/admin/gateway-status.ts';
import { type AdminResponse, failure, JSON_TYPE } from '../../report/admin/http.ts';
import { knocksOf } from '../../report/admin/overview/knocks.ts';
import { ringVerdict } from '../../report/admin/overview/verdict.ts';
import { isNotable, oneOfEachCode, told } from '../../report/findings/finding.ts';
import { cutOffFacts } from '../../report/findings/of-cut-off.ts';
import type { FenceSurroundings } from '../../report/findings/of-fence.ts';
import { ringFindings } from '../../report/findings/of-process.ts';
import { foreignersIn, readingOf } from '../../report/findings/reading.ts';
import type { LocalPod } from '../gateway/pod-keeper.ts';
import { nameOf } from '../gateway/survey.ts';
import { askForFleetStep, followFleetStep, lastPassedStep, reportSteps } from './fleet-steps.ts';
import type { AskGateway } from './gather.ts';
import {
  LISTED_MAX,
  type NodeReport,
  type Question,
  questionSchema,
  type ReportedRing,
  type RosterFence,
  SIGNATURE_HEADER,
  signReport,
} from './messages.ts';
import { findOutsideMembers, type ListingStatus } from './outside-members.ts';
import { digestOf, type RingStatus } from './status.ts';
import { mustTake } from './step.ts';
import { BACK_STAGE, pinnedStage } from './way-back.ts';

/**
 * A roster expires if the leader has not confirmed it for this long. The fences then query each other directly again.
 */
export const ROSTER_LIFE_MS = 20_000;

/**
 * If the leader has not requested a report on a ring for `after` milliseconds, the gateway queries other gateways for a
 * `--fleet` command that it may have missed. It repeats the query every `askEvery` milliseconds.
 */
const UNLED_MS = { after: 10_000, askEvery: 3_000 } as const;

const WAITING_MAX_BYTES = 500;

export interface FollowerOptions extends Omit<FenceSurroundings, 'gateway'> {
  readonly clock: Clock;
  readonly node: string;
  readonly ask: AskGateway;
  rings(): readonly Ring[];
  gateway(): GatewayState;
  localPods(): readonly LocalPod[];
  isPlacedHere(pod: NonNullable<Question['pod']>): Promise<boolean>;
  /** Returns the status of the ring's GossipRing, if a leader of this installation wrote it. */
  statusOf(ring: string): RingStatus | undefined;
  /** Whether no leader has ever seen a fence of the ring, as is the case right after installation. */
  isNew(ring: string): boolean;
  /** Whether there is a working leader. */
  isLed(): boolean;
}

interface KeptRoster {
  readonly digest: string;
  readonly fences: ReadonlyMap<string, readonly RosterFence[]>;
  readonly gateways: readonly GatewayAddress[];
  readonly confirmedMs: number;
  /**
   * When the leader collected this roster. It sends the data from its previous round, so this is the time of its
   * previous request.
   */
  readonly gatheredMs: number;
}

export class Follower {
  readonly #options: FollowerOptions;
  #rosters: ReadonlyMap<string, KeptRoster> = new Map();
  #lastQuestionMs = 0;
  readonly #askedMs = new WeakMap<Ring, number>();

  constructor(options: FollowerOptions) {
    this.#options = options;
  }

  leaderOf(ring: string): RingLeader {
    const { clock, statusOf, isLed } = this.#options;
    return {
      decides(ownStage) {
        const status = statusOf(ring);
        if (status === undefined) return false;
        // A manual stage change stays in effect even while there is no leader.
        if (status.heldAt !== undefined || (status.raisedTo !== undefined && ownStage === undefined)) return true;
        return isLed() && (ownStage === undefined || ownStage === status.goal);
      },
      reached() {
        const { step, stages = [], fleetStep } = statusOf(ring) ?? {};
        return lowestOf([step?.to ?? stages[0], fleetStep?.stage]);
      },
      fleetStep: () => lastPassedStep([statusOf(ring)]),
      stages() {
        const { step, stages = [] } = (isLed() && statusOf(ring)) || {};
        return step === undefined ? stages : [step.to];
      },
      goal: () => (isLed() ? statusOf(ring)?.goal : undefined),
      isNew: () => this.#options.isNew(ring),
      fencesAt: (address) => {
        const roster = this.#rosters.get(ring);
        const fences = roster && clock.now() - roster.confirmedMs <= ROSTER_LIFE_MS && roster.fences.get(address);
        return fences ? { outcome: 'fences', fences } : undefined;
      },
      gatheredMs: () => this.#rosters.get(ring)?.gatheredMs ?? 0,
      appLabelsAt: (address) =>
        (this.#rosters.get(ring)?.fences.get(address) ?? [])
          .flatMap(({ appLabel, refusedLabels = [] }) => [appLabel || [], refusedLabels].flat())
          .map((label) => Buffer.from(label, 'hex')),
      gateways: () => this.#rosters.get(ring)?.gateways ?? [],
    };
  }

  /**
   * Applies each ring's pending stage change to the fences that have not made it yet. A busy fence is retried on the
   * next call.
   */
  takeSteps(): void {
    for (const ring of this.#options.rings()) {
      this.takeStep(ring, ring.fences);
      this.#askWhileUnled(ring);
    }
  }

  /**
   * Applies the pending stage change to the given fences of one ring. They do not have to be registered with the ring
   * yet.
   */
  takeStep(ring: Ring, fences: readonly FenceState[]): void {
    const status = this.#options.statusOf(ring.name);
    followFleetStep(ring, fences, status);
    const { step, wentBack } = status ?? {};
    if (step === undefined) return;
    for (const { config, adoption } of fences) {
      const ownStage = wentBack ? pinnedStage(config) : config.ownStage;
      if (!mustTake(step, { stage: adoption.machine.stage(), floor: config.floor, ownStage })) continue;
      const stage = nearestPossible(step.to, config);
      void adoption.machine.request({ stage, force: false, origin: 'ring', by: 'the leader' });
    }
  }

  #askWhileUnled(ring: Ring): void {
    const { clock, localPods, ask } = this.#options;
    const since = (ms = Number.NEGATIVE_INFINITY) => clock.now() - ms;
    if (since(this.#rosters.get(ring.name)?.confirmedMs) < UNLED_MS.after) return;
    if (since(this.#askedMs.get(ring)) < UNLED_MS.askEvery) return;
    this.#askedMs.set(ring, clock.now());
    askForFleetStep(ring, new Set(localPods().flatMap(({ pod }) => pod.addresses)), ask);
  }

  /**
   * Handles a request that another gateway sent to a member's address. The response has no node name, so that a leader
   * that dials a reused address cannot mistake it for a node's report.
   */
  readonly answerInPod = async (body: string, token: string): Promise<AdminResponse> => {
    const question = readQuestion(body);
    if (question === undefined) return failure(400, 'the body is not a valid gateway request');
    return this.#signed({ node: '', rings: [], waiting: [] }, question, token);
  };

  /**
   * Handles the leader's request, which was signed with `token`. The response is signed with the same token, because
   * the leader may not know any other.
   */
  async answer(body: string, token: string): Promise<AdminResponse> {
    const question = readQuestion(body);
    if (question === undefined) return failure(400, 'the body is not a valid leader request');
    const { node, rings, gateway, localPods, isPlacedHere } = this.#options;
    if (question.pod !== undefined)
      return this.#signed({ node, rings: [], waiting: [], hasPod: await isPlacedHere(question.pod) }, question, token);
    if (!gateway().apiServer().isKnown) return failure(503, 'it has not listed the pods yet');
    this.#keep(question.rosters);
    const reported: ReportedRing[] = [];
    const addresses = new Map(
      localPods().flatMap(({ pod, plan }) => plan.fences.map(({ name }) => [name, pod.addresses])),
    );
    for (const ring of rings()) {
      // Read the digest before building the report. If the settings change in between, the report must not claim to be
      // based on the new ones.
      const settings = digestOf(this.#options.statusOf(ring.name)?.settings);
      const report = await ring.report();
      if (report !== undefined)
        reported.push({
          ...reportOf(ring, report, this.#options, addresses),
          settings,
          roster: this.#rosters.get(ring.name)?.digest,
        });
    }
    const waiting = localPods().flatMap(({ pod, plan, why, waits, waitsOnlyForStage, isPortTaken, kernelProblem }) => {
      const reason = plan.fences.length > 0 ? (why ?? waits) : undefined;
      const rings = plan.fences.map(({ cluster }) => cluster);
      return reason === undefined
        ? []
        : {
            rings,
            text: escapeText(`${nameOf(pod)} ${reason}`, WAITING_MAX_BYTES),
            ...(isPortTaken && { isPortTaken }),
            ...(waitsOnlyForStage && { isOnlyStage: true }),
            ...(kernelProblem !== undefined && { kernelProblem: escapeText(kernelProblem, WAITING_MAX_BYTES) }),
          };
    });
    const idleRings = ringsWithoutGossip(localPods(), reported);
    return this.#signed(
      { node, rings: reported, waiting, ...(idleRings.length > 0 && { idleRings }) },
      question,
      token,
    );
  }

  #signed(report: NodeReport, question: Question, token: string): AdminResponse {
    const text = JSON.stringify({ ...report, ...reportSteps(this.#options.rings()) } satisfies NodeReport);
    const headers = { [SIGNATURE_HEADER]: signReport(token, question.nonce, text) };
    return { status: 200, contentType: JSON_TYPE, body: text, headers };
  }

  /**
   * Stores the rosters from a request. A new leader sends none in its first round, so the existing rosters of local
   * rings are kept until they expire.
   */
  #keep(sent: Question['rosters']): void {
    const confirmedMs = this.#options.clock.now();
    const gatheredMs = this.#lastQuestionMs;
    this.#lastQuestionMs = confirmedMs;
    const here = new Set(this.#options.rings().map(({ name }) => name));
    const rosters = new Map([...this.#rosters].filter(([ring]) => here.has(ring)));
    for (const { ring, digest, roster } of sent) {
      const kept = rosters.get(ring);
      if (roster !== undefined) {
        const fences = groupBy(roster.fences, ({ addresses }) => addresses);
        rosters.set(ring, { digest, fences, gateways: roster.gateways, confirmedMs, gatheredMs });
      } else if (kept?.digest === digest) rosters.set(ring, { ...kept, confirmedMs, gatheredMs });
    }
    this.#rosters = rosters;
  }
}

/** Returns the rings in which no local pod, fenced or not, listens on the gossip port. */
function ringsWithoutGossip(pods: readonly LocalPod[], reported: readonly ReportedRing[]): string[] {
  const byRing = groupBy(pods, ({ plan }) => (plan.rings ?? []).map(({ cluster }) => cluster));
  return [...byRing].flatMap(([ring, members]) => {
    const fences = reported.find((one) => one.ring === ring)?.fences ?? [];
    const unused = new Set(fences.flatMap(({ name, isUnused }) => (isUnused ? name : [])));
    const isSilent = ({ hasNoListener, plan }: LocalPod) =>
      hasNoListener || plan.fences.some(({ name }) => unused.has(name));
    return members.every(isSilent) ? ring : [];
  });
}

function readQuestion(body: string): Question | undefined {
  try {
    return questionSchema.safeParse(JSON.parse(body)).data;
  } catch {
    return undefined;
  }
}

function refusedLabelsOf({ inspection, context }: FenceState): Pick<RosterFence, 'refusedLabels'> {
  const joins = inspection.gossip?.openJoins.all(context.now()) ?? [];
  const labels = joins.flatMap(({ address, otherLabel }) =>
    otherLabel && context.admission().admits(address) ? otherLabel : [],
  );
  return labels.length === 0 ? {} : { refusedLabels: [...new Set(labels)].slice(-LISTED_MAX.refusedLabels).sort() };
}

function wayBackFacts(ring: Ring, report: RingReport): Pick<ReportedRing, 'unfencedMembers' | 'canGoBack'> {
  const unfenced = report.fences
    .flatMap(({ cutOffs }) => cutOffs)
    .filter(({ cause }) => cause.code === 'unfenced' && cause.endsAt === BACK_STAGE);
  const names = new Set(unfenced.flatMap(({ isProven, name = '' }) => (isProven ? escapeText(name) : [])));
  // Whether a member is compatible with lowering the ring's stage. If its admin port refuses connections, no fence is
  // running there, and the kernel fallback is compatible with every stage.
  const follows = ({ address, listed, fence }: Evidence) =>
    listed &&
    (ring.leader.fencesAt(address) !== undefined ||
      fence?.outcome === 'none' ||
      unfenced.some((one) => one.address === address));
  const canGoBack = ring.fences.every(({ adoption, inspection: { gossip }, context }) => {
    if (gossip !== undefined && hasSignsOfMerge(gossip, context.now())) return false;
    const { admitsOnlyPods, evidence } = adoption.evidence.situation();
    return admitsOnlyPods && evidence.filter(isLiving).every(follows);
  });
  return { unfencedMembers: [...names].slice(0, LISTED_MAX.against), canGoBack };
}

/**
 * Whether there is any sign of a merge. Reports omit signs that have another explanation, but lowering the stage must
 * take all of them into account.
 */
function hasSignsOfMerge(gossip: GossipView, nowMs: number): boolean {
  if (gossip.alarms(nowMs).length > 0) return true;
  // A negative grace period also lists the warnings that are still pending.
  const all = gossip.warnings(nowMs, -1);
  return all.length > 0 && (all.some(({ outside }) => outside !== undefined) || gossip.warnings(nowMs).length > 0);
}

function listingFacts({ name, fences }: Ring, { isNew, statusOf }: FollowerOptions): ListingStatus {
  if (fences.some(({ config }) => config.needsListing)) return { needsListing: true };
  // A ring that has been fenced from its very start cannot have pre-existing outside members.
  const isBorn = isNew(name) && fences.every(({ env }) => env.foundRunning === false);
  return { outsideMembers: isBorn ? [] : findOutsideMembers(fences, statusOf(name)?.outsideMembers) };
}

function reportOf(
  ring: Ring,
  report: RingReport,
  options: FollowerOptions,
  addresses: ReadonlyMap<string, readonly string[]>,
): Omit<ReportedRing, 'settings'> {
  const gateway = options.gateway();
  const findings = ringFindings(ring, report, { ...options, gateway });
  const reading = readingOf(report, gateway);
  const { knocks } = knocksOf(reading);
  const { next } = report;
  const [cutOff] = cutOffFacts(reading);
  const apps = new Map(
    ring.fences.map((fence) => {
      const { config, app, inspection, adoption } = fence;
      const appLabel = app.learned && hexOf(app.learned.label);
      const stageFacts = { ownStage: config.ownStage, isRaised: adoption.machine.isRaised() };
      return [
        config.name,
        {
          ...stageFacts,
          appLabel,
          hasKeys: inspection.keys.count() > 0,
          ...refusedLabelsOf(fence),
          ...natEndpointOf(fence),
          ...(adoption.loneApp.isAlone() && { isAppAlone: true }),
          ...(adoption.unusedPort.isUnused() && { isUnused: true }),
        },
      ];
    }),
  );
  const knowsMembers = ring.fences.some(({ adoption }) => {
    const { tableMs, alone } = adoption.evidence.situation();
    return tableMs > 0 || alone;
  });
  const unadmitted = report.members.flatMap(({ member, shown }) =>
    isLiving(member) && shown?.admitted === false && !isForeigner(shown) ? member.address : [],
  );
  const foreign = new Set(ring.fences.flatMap(({ adoption }) => foreignAddressesIn(adoption.evidence.evidence())));
  const outsiders = report.members.filter(({ member, shown }) => isLiving(member) && shown?.listed === false);
  const others = report.members.flatMap(({ member, shown }) =>
    isLiving(member) &&
    shown?.fence?.outcome === 'fence' &&
    !shown.fence.starting &&
    !ring.leader.fencesAt(member.address)
      ? shown.fence.stage
      : [],
  );
  return {
    ring: ring.name,
    cutOff: cutOff && { ...cutOff, who: cutOff.who.slice(0, LISTED_MAX.outsiders) },
    ...wayBackFacts(ring, report),
    ...listingFacts(ring, options),
    otherStages: STAGES.filter((stage) => others.includes(stage)),
    fences: report.fences
      .map(({ config, app, stage, starting, auto, isHeld, isIdle, step, needsFreshAnswers, settleMs }) => ({
        ...{
          name: config.name,
          addresses: [...(addresses.get(config.name) ?? [])],
          cluster: ring.id,
          label: hexOf(config.label),
          secondLabel: config.secondLabel && hexOf(config.secondLabel),
          isLabelShared: config.isLabelShared,
          member: app ?? null,
        },
        ...apps.get(config.name),
        ...{
          stage,
          starting,
          auto,
          isHeld,
          floor: config.floor,
          // An idle fence reports the step as not safe. Otherwise a leader of an earlier release would advance a ring
          // in which no pod gossips.
          isSafe: step?.readiness === 'safe' && !needsFreshAnswers && !isIdle,
          settleMs,
        },
        ...(needsFreshAnswers && { needsFreshAnswers }),
      }))
      .sort((a, b) => (a.name < b.name ? -1 : 1)),
    verdict: ringVerdict(findings, reading, knocks),
    findings: oneOfEachCode(findings.filter(isNotable)).map(told),
    knocks,
    hasAlarms: report.alarms.length > 0,
    foreigners: foreignersIn(reading)
      .slice(0, LISTED_MAX.foreigners)
      .map(({ member }) => escapeText(member.name)),
    foreignAddresses: [...foreign].slice(0, LISTED_MAX.outsiders),
    hasQuarantine: ring.fences.every(({ config }) => config.quarantine),
    outsiders: outsiders.slice(0, LISTED_MAX.outsiders).map(({ member }) => member.address),
    unadmitted: knowsMembers ? unadmitted.slice(0, LISTED_MAX.outsiders) : undefined,
    next: next && {
      to: next.to,
      isUnsafe: next.readiness === 'unsafe',
      against: next.against
        .slice(0, LISTED_MAX.against)
        .map(({ objection }) => sayObjection(objection, gateway.peerText)),
      objections: next.against
        .slice(0, LISTED_MAX.against)
        .map(({ objection }) => ({ key: objectionKey(objection), cuts: objection.cuts })),
      againstTotal: next.againstTotal,
      waitMs: next.waitMs,
    },
  };
}
