/**
 * Brings the last `ringfence stage --fleet` command to the fences that missed it. Each gateway reports the command that
 * its fences have recorded. The leader passes it on in the GossipRing, and a gateway that hears nothing from the leader
 * asks other members' gateways itself.
 */
import { randomInt } from 'node:crypto';
import { type FleetStep, isAfter, lastFleetStep, orderAfter } from '../../control/adoption/manual-step.ts';
import type { FenceState } from '../../control/fence/state.ts';
import type { Ring } from '../../control/ring/ring.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import type { AskGateway } from './gather.ts';
import type { NodeReport } from './messages.ts';
import type { RingStatus } from './status.ts';

/** Members whose gateways are asked at a time. */
const ASKED_MAX = 2;

/** A command as a status or a report has it. Releases up to adc8b49 know only `fleetStep`, which is a step down. */
export type PassedStep = Pick<RingStatus, 'manualStep' | 'fleetStep'>;

/** The form in which `step` is passed on. */
export function passOn(step: FleetStep | undefined): PassedStep {
  return { manualStep: step, fleetStep: step?.kind === 'down' ? { stage: step.stage, atMs: step.atMs } : undefined };
}

/** The command that counts among those that were passed on. */
export function lastPassedStep(passed: readonly (PassedStep | undefined)[]): FleetStep | undefined {
  const counted = lastFleetStep(passed.map((one) => one?.manualStep));
  // Earlier releases have no counter. Their newest step counts, unless a known command is later.
  const uncounted = passed.flatMap((one) => (one?.manualStep === undefined ? (one?.fleetStep ?? []) : []));
  const atMs = Math.max(counted?.atMs ?? 0, ...uncounted.map((step) => step.atMs));
  const newest = uncounted
    .filter((step) => step.atMs === atMs)
    .map(({ stage }): FleetStep => ({ kind: 'down', stage, sequence: counted?.sequence ?? 0, atMs }));
  return lastFleetStep([counted, ...newest]);
}

/** The commands of a gateway's rings, for its report. */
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
  /** The lowest stage of the ring's fences. Undefined unless all nodes have just reported theirs. */
  readonly lowest: Stage | undefined;
}

/**
 * The leader's record of the last command. A step down also ends without a `--fleet` command, once each fence has been
 * advanced on its own.
 */
export function ringFleetStep({ before, reported, lowest }: FleetStepFacts): FleetStep | undefined {
  const step = lastPassedStep([before, ...reported]);
  if (step?.kind !== 'down' || lowest === undefined || !isBelow(step.stage, lowest)) return step;
  const isStillHeld = reported.some(({ fleetStep }) => fleetStep !== undefined);
  return isStillHeld ? step : { ...step, kind: 'ended', ...orderAfter(step) };
}

/**
 * The status has this record while only single gateways were given commands. Without a record the next command would
 * look like an old one that a leader of an earlier release has left out.
 */
export const NO_FLEET_STEP: FleetStep = { kind: 'ended', stage: 'observe', sequence: 0, atMs: 0 };

/** `last`, if it is known to be later than what the status `before` had. */
export function newSince(before: PassedStep | undefined, last: FleetStep | undefined): FleetStep | undefined {
  const known = lastPassedStep([before]);
  return known !== undefined && last !== undefined && last.atMs > known.atMs ? last : undefined;
}

/** Whether a step down that `passed` has is withdrawn by the ring's last command. */
export function isWithdrawn(passed: PassedStep | undefined, last: FleetStep | undefined): boolean {
  return passed?.fleetStep !== undefined && last !== undefined && last.kind !== 'down';
}

/** Tells `fences` of the ring's last command. `heard` is what another gateway has reported. */
export function followFleetStep(ring: Ring, fences: readonly FenceState[], heard: PassedStep | undefined): void {
  const machines = fences.map(({ adoption }) => adoption.machine);
  // A fence that has just started is not among the ring's fences yet.
  const own = machines.map((machine) => machine.manualStep()).filter((step) => step?.isFleet);
  const known = lastFleetStep([ring.lastFleetStep(), ...own]);
  const step = lastPassedStep([passOn(known), heard]);
  if (step === undefined) return;
  // A step up at this gateway also applies to the pods that start here after it.
  const isWithdrawnHere = ring.manualSteps().some((one) => !one.isFleet && one.kind === 'up' && isAfter(one, step));
  for (const machine of machines) {
    if (machine.manualStep() !== undefined || !isWithdrawnHere) void machine.hear(step);
  }
}

/**
 * Asks at the addresses of a few members of other nodes, which are known also without the API server. Only a signed
 * answer counts. A fence at its lowest stage can have missed nothing but the withdrawal of a step down.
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
