/**
 * Delivers the last `ringfence stage --fleet` command to fences that missed it. Each gateway reports the command that
 * its fences have recorded, and the leader publishes it in the GossipRing. A gateway that has no contact with the
 * leader queries the gateways of other members directly.
 */
import { randomInt } from 'node:crypto';
import { type FleetStep, lastFleetStep, orderAfter } from '../../../control/adoption/manual-step.ts';
import type { FenceState } from '../../../control/fence/state.ts';
import type { Ring } from '../../../control/ring/ring.ts';
import { isBelow, lowestOf, type Stage } from '../../../core/policy/stage.ts';
import type { QueryGateway } from '../collect-reports.ts';
import type { NodeReport, ReportedFence } from '../messages.ts';
import { type FleetStepFields, type RingStatus, toFleetStepFields } from '../status/status.ts';

/**
 * A gateway that has no contact with the leader asks other gateways whether it has missed a `--fleet` command. This is
 * how many it asks at a time. It reaches them at the addresses of the ring's members.
 */
const QUERIED_PEERS_MAX = 2;

/** Returns the command that takes precedence among those in `records`. */
export function latestFleetStepOf(records: readonly (FleetStepFields | undefined)[]): FleetStep | undefined {
  const numbered = lastFleetStep(records.map((one) => one?.manualStep));
  // A status that Ringfence 0.1.0 stored has no sequence number, so compare such commands by time. The newest of them
  // applies, unless a command with a sequence number is more recent.
  const unnumbered = records.flatMap((one) => (one?.manualStep === undefined ? (one?.fleetStep ?? []) : []));
  const atMs = Math.max(numbered?.atMs ?? 0, ...unnumbered.map((step) => step.atMs));
  const newest = unnumbered
    .filter((step) => step.atMs === atMs)
    .map(({ stage }): FleetStep => ({ kind: 'down', stage, sequence: numbered?.sequence ?? 0, atMs }));
  return lastFleetStep([numbered, ...newest]);
}

/** Returns the last command of each of a gateway's rings, for its report to the leader. */
export function reportSteps(rings: readonly Ring[]): Pick<NodeReport, 'manualSteps' | 'fleetSteps'> {
  const records = rings.map((ring) => ({ ring: ring.name, ...toFleetStepFields(ring.recordedFleetStep()) }));
  return {
    manualSteps: records.flatMap(({ ring, manualStep }) => (manualStep === undefined ? [] : { ring, ...manualStep })),
    fleetSteps: records.flatMap(({ ring, fleetStep }) => (fleetStep === undefined ? [] : { ring, ...fleetStep })),
  };
}

export function reportedStep(report: NodeReport | undefined, ring: string): FleetStepFields {
  return {
    manualStep: report?.manualSteps?.find((step) => step.ring === ring),
    fleetStep: report?.fleetSteps?.find((step) => step.ring === ring),
  };
}

/**
 * Returns the stage that the whole ring has reached, which ends a manual step down to a lower stage. A pod's annotation
 * raises only that pod. So the result is undefined if only such pods remain, for example while the others are replaced.
 */
export function reachedStageOf(fences: readonly FenceStage[]): Stage | undefined {
  return fences.every(owesStageToAnnotation) ? undefined : lowestOf(fences.map(({ stage }) => stage));
}

type FenceStage = Pick<ReportedFence, 'stage' | 'ownStage' | 'isRaised' | 'isRaisedByAnnotation'>;

/**
 * A fence keeps its stage when its annotation is removed, so a past annotation counts too. It does not at `enforce`,
 * because no command could raise that fence and so end the step down.
 */
function owesStageToAnnotation({ stage, ownStage, isRaised, isRaisedByAnnotation = false }: FenceStage): boolean {
  return !isRaised && (stage === ownStage || (isRaisedByAnnotation && stage !== 'enforce'));
}

export interface FleetStepFacts {
  readonly before: FleetStepFields | undefined;
  readonly reported: readonly FleetStepFields[];
  /** The result of `reachedStageOf`. Undefined unless all nodes have just reported their stages. */
  readonly lowest: Stage | undefined;
}

/**
 * Returns the last `--fleet` command, for the leader to store in the status. A command that lowered the stage normally
 * stays in effect until another `--fleet` command withdraws it. But users may instead raise the stage of every fence
 * individually. In that case, the returned command has the kind `ended`.
 */
export function ringFleetStep({ before, reported, lowest }: FleetStepFacts): FleetStep | undefined {
  const step = latestFleetStepOf([before, ...reported]);
  if (step?.kind !== 'down' || lowest === undefined || !isBelow(step.stage, lowest)) return step;
  const isStillLowered = reported.some(({ fleetStep }) => fleetStep !== undefined);
  return isStillLowered ? step : { ...step, kind: 'ended', ...orderAfter(step) };
}

/**
 * A placeholder for a GossipRing's status that means "there has been no `--fleet` command". The leader writes it when
 * users have changed the stage only at individual gateways.
 *
 * An empty field would be ambiguous, because a leader that runs an earlier Ringfence release may omit a command from
 * the status. If a gateway later reported a `--fleet` command, the leader could not tell a new command from an old one
 * that had been omitted.
 */
export const NO_FLEET_STEP: FleetStep = { kind: 'ended', stage: 'observe', sequence: 0, atMs: 0 };

/**
 * Returns the latest `--fleet` command (`last`) if it is newer than the command in the previous status (`before`).
 *
 * If that status has no command, `last` is either the ring's first command, or an old one that was omitted (see
 * NO_FLEET_STEP). It then counts as new only if it raises the stage and cannot cancel a manual step down. Such a
 * command can only make the ring advance, with safety checks.
 */
export function newCommandSince(
  before: Pick<RingStatus, keyof FleetStepFields | 'heldAt'> | undefined,
  last: FleetStep | undefined,
): FleetStep | undefined {
  if (before === undefined || last === undefined) return undefined;
  const known = latestFleetStepOf([before]);
  const isNew = known === undefined ? last.kind === 'up' && before.heldAt === undefined : last.atMs > known.atMs;
  return isNew ? last : undefined;
}

/**
 * Whether a `--fleet` command that lowered the stage has since been withdrawn. `record` holds that command, and `last`
 * is the ring's latest `--fleet` command.
 */
export function isWithdrawn(record: FleetStepFields | undefined, last: FleetStep | undefined): boolean {
  return record?.fleetStep !== undefined && last !== undefined && last.kind !== 'down';
}

/**
 * Passes the ring's last `--fleet` command to `fences`. There are two candidates, and the later one wins: the command
 * that this node knows, and the command in `reportedFields`. `reportedFields` comes from the leader or from another
 * gateway.
 */
export function applyFleetStep(
  ring: Ring,
  fences: readonly FenceState[],
  reportedFields: FleetStepFields | undefined,
): void {
  const machines = fences.map(({ adoption }) => adoption.machine);
  // `ring` does not yet know about a fence that has just started. So also ask each fence which `--fleet` command it has
  // recorded.
  const own = machines.map((machine) => machine.manualStep()).filter((step) => step?.isFleet);
  const known = lastFleetStep([ring.lastFleetStep(), ...own]);
  const step = latestFleetStepOf([toFleetStepFields(known), reportedFields]);
  if (step === undefined) return;
  // After the `--fleet` command, a user may have raised the stage manually at this gateway. The manual change overrides
  // the `--fleet` command, even for pods that start on this node later.
  const isWithdrawnHere = ring.wasRaisedLocallyAfter(step);
  for (const machine of machines) {
    if (machine.manualStep() !== undefined || !isWithdrawnHere) void machine.applyFleetStep(step);
  }
}

/**
 * Asks the gateways of other nodes for the last `--fleet` command. It contacts them at the addresses of a few members,
 * because those addresses are known even without the API server. Only signed responses are accepted.
 *
 * If every fence is already at the lowest stage that its configuration allows, no missed command could lower it
 * further. The query is then skipped, unless a `--fleet` command lowered the fences to that stage. In that case they
 * may have missed the withdrawal of that command.
 */
export function queryPeersForFleetStep(ring: Ring, local: ReadonlySet<string>, queryGateway: QueryGateway): void {
  const isLoweredByFleet = ring.recordedFleetStep()?.kind === 'down';
  const queryingFence = ring.fences.find(
    ({ config, adoption }) => isLoweredByFleet || adoption.machine.stage() !== config.floor,
  );
  const others = queryingFence?.adoption.admission.expected().filter((address) => !local.has(address)) ?? [];
  for (let asked = 0; asked < QUERIED_PEERS_MAX && others.length > 0; asked++) {
    const [address = ''] = others.splice(randomInt(others.length), 1);
    void queryGateway(address, [], { isForMember: true }).then((report) => {
      if (typeof report !== 'string') applyFleetStep(ring, ring.fences, reportedStep(report, ring.name));
    });
  }
}
