/**
 * Delivers the last `ringfence stage --fleet` command to fences that missed it. Each gateway reports the command that
 * its fences have recorded, and the leader publishes it in the GossipRing. A gateway that has no contact with the
 * leader queries the gateways of other members directly.
 */
import { randomInt } from 'node:crypto';
import { type FleetStep, isAfter, lastFleetStep, orderAfter } from '../../control/adoption/manual-step.ts';
import type { FenceState } from '../../control/fence/state.ts';
import type { Ring } from '../../control/ring/ring.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import type { AskGateway } from './gather.ts';
import type { NodeReport } from './messages.ts';
import type { RingStatus } from './status.ts';

/** The number of members whose gateways are queried at a time. */
const ASKED_MAX = 2;

/**
 * A command as it appears in a status or a report. Releases up to adc8b49 know only `fleetStep`, which always lowers
 * the stage.
 */
export type PassedStep = Pick<RingStatus, 'manualStep' | 'fleetStep'>;

/** Converts a command into the fields that a status or a report carries. */
export function passOn(step: FleetStep | undefined): PassedStep {
  return { manualStep: step, fleetStep: step?.kind === 'down' ? { stage: step.stage, atMs: step.atMs } : undefined };
}

/** Returns the command that takes precedence among those in `passed`. */
export function lastPassedStep(passed: readonly (PassedStep | undefined)[]): FleetStep | undefined {
  const counted = lastFleetStep(passed.map((one) => one?.manualStep));
  // Commands from earlier releases have no sequence number. The newest of them applies, unless a numbered command is
  // more recent.
  const uncounted = passed.flatMap((one) => (one?.manualStep === undefined ? (one?.fleetStep ?? []) : []));
  const atMs = Math.max(counted?.atMs ?? 0, ...uncounted.map((step) => step.atMs));
  const newest = uncounted
    .filter((step) => step.atMs === atMs)
    .map(({ stage }): FleetStep => ({ kind: 'down', stage, sequence: counted?.sequence ?? 0, atMs }));
  return lastFleetStep([counted, ...newest]);
}

/** Returns the last command of each of a gateway's rings, for its report to the leader. */
export function reportSteps(rings: readonly Ring[]): Pick<NodeReport, 'manualSteps' | 'fleetSteps'> {
  const passed = rings.map((ring) => ({ ring: ring.name, ...passOn(ring.recordedFleetStep()) }));
  return {
    manualSteps: passed.flatMap(({ ring, manualStep }) => (manualStep === undefined ? [] : { ring, ...manualStep })),
    fleetSteps: passed.flatMap(({ ring, fleetStep }) => (fleetStep === undefined ? [] : { ring, ...fleetStep })),
  };
}

export function reportedStep(report: NodeReport | undefined, ring: string): PassedStep {
  return {
    manualStep: report?.manualSteps?.find((step) => step.ring === ring),
    fleetStep: report?.fleetSteps?.find((step) => step.ring === ring),
  };
}

export interface FleetStepFacts {
  readonly before: PassedStep | undefined;
  readonly reported: readonly PassedStep[];
  /** The lowest stage among the ring's fences. Undefined unless all nodes have just reported their stages. */
  readonly lowest: Stage | undefined;
}

/**
 * Returns the last command, for the leader to store in the status. A command that lowered the stage also ends without
 * another `--fleet` command, once every fence has been advanced individually.
 */
export function ringFleetStep({ before, reported, lowest }: FleetStepFacts): FleetStep | undefined {
  const step = lastPassedStep([before, ...reported]);
  if (step?.kind !== 'down' || lowest === undefined || !isBelow(step.stage, lowest)) return step;
  const isStillHeld = reported.some(({ fleetStep }) => fleetStep !== undefined);
  return isStillHeld ? step : { ...step, kind: 'ended', ...orderAfter(step) };
}

/**
 * The placeholder that the status has while commands were only given to individual gateways. Without a record, the next
 * `--fleet` command would look like an old one that a leader of an earlier release had omitted.
 */
export const NO_FLEET_STEP: FleetStep = { kind: 'ended', stage: 'observe', sequence: 0, atMs: 0 };

/** Returns `last` if it is known to be newer than the command in the previous status, `before`. */
export function newSince(before: PassedStep | undefined, last: FleetStep | undefined): FleetStep | undefined {
  const known = lastPassedStep([before]);
  return known !== undefined && last !== undefined && last.atMs > known.atMs ? last : undefined;
}

/** Whether `passed` has a command that lowered the stage, and the ring's last command has withdrawn it. */
export function isWithdrawn(passed: PassedStep | undefined, last: FleetStep | undefined): boolean {
  return passed?.fleetStep !== undefined && last !== undefined && last.kind !== 'down';
}

/** Passes the ring's last command to `fences`. `heard` is the command that the leader or another gateway reported. */
export function followFleetStep(ring: Ring, fences: readonly FenceState[], heard: PassedStep | undefined): void {
  const machines = fences.map(({ adoption }) => adoption.machine);
  // Read the fences' own records too, because a fence that has just started is not yet registered with the ring.
  const own = machines.map((machine) => machine.manualStep()).filter((step) => step?.isFleet);
  const known = lastFleetStep([ring.lastFleetStep(), ...own]);
  const step = lastPassedStep([passOn(known), heard]);
  if (step === undefined) return;
  // If the stage was raised manually at this gateway, that also applies to pods that start here afterwards.
  const isWithdrawnHere = ring.manualSteps().some((one) => !one.isFleet && one.kind === 'up' && isAfter(one, step));
  for (const machine of machines) {
    if (machine.manualStep() !== undefined || !isWithdrawnHere) void machine.hear(step);
  }
}

/**
 * Queries the gateways of other nodes for the last command. It contacts them at the addresses of a few members, which
 * are known even without the API server. Only signed responses are accepted.
 *
 * The query is skipped if all fences are at their lowest stage, unless a `--fleet` command put them there. The only
 * relevant command that such fences can have missed is the withdrawal of that one.
 */
export function askForFleetStep(ring: Ring, local: ReadonlySet<string>, ask: AskGateway): void {
  const isHeldByFleet = ring.recordedFleetStep()?.kind === 'down';
  const asker = ring.fences.find(({ config, adoption }) => isHeldByFleet || adoption.machine.stage() !== config.floor);
  const others = asker?.adoption.admission.expected().filter((address) => !local.has(address)) ?? [];
  for (let asked = 0; asked < ASKED_MAX && others.length > 0; asked++) {
    const [address = ''] = others.splice(randomInt(others.length), 1);
    void ask(address, []).then((report) => {
      if (typeof report !== 'string') followFleetStep(ring, ring.fences, reportedStep(report, ring.name));
    });
  }
}
