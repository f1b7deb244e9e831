/**
 * Brings a step down by `ringfence stage --fleet` to the fences that missed it. The gateways that took it report it for as long as it holds their fences. The
 * elected gateway passes it on in the ring's object, and a gateway that hears nothing of the elected one asks other members' gateways itself.
 */
import { randomInt } from 'node:crypto';
import { type FleetStep, nearestPossible } from '../../control/adoption/stage-guard.ts';
import type { Ring } from '../../control/ring/ring.ts';
import { isBelow, STAGE_INDEX } from '../../core/policy/stage.ts';
import type { AskGateway } from './gather.ts';

/** Some or all fences of a ring on this node. */
export type RingFences = Pick<Ring, 'name' | 'fences'>;

/** Members whose gateways are asked at a time. */
const ASKED_MAX = 2;

/** Of the fences that took one command, the lowest counts, because others may be unable to go that far down. */
export function newestOf(steps: readonly (FleetStep | undefined)[]): FleetStep | undefined {
  const [newest] = steps
    .filter((step) => step !== undefined)
    .sort((a, b) => b.atMs - a.atMs || STAGE_INDEX[a.stage] - STAGE_INDEX[b.stage]);
  return newest && { stage: newest.stage, atMs: newest.atMs };
}

/** The step that holds fences of the ring on this node. */
export function fleetStepOf({ fences }: RingFences): FleetStep | undefined {
  return newestOf(fences.map(({ adoption }) => adoption.machine.fleetStep()));
}

/** Takes the ring's fences down to the step, except those that an operator has moved since. */
export function followFleetStep(ring: RingFences, told: FleetStep | undefined): void {
  const step = newestOf([told, fleetStepOf(ring)]);
  if (step === undefined) return;
  for (const { config, adoption } of ring.fences) {
    const stage = nearestPossible(step.stage, config);
    if (!isBelow(stage, adoption.machine.stage()) || adoption.machine.movedByHandMs() >= step.atMs) continue;
    const by = 'a --fleet command that this fence had missed';
    void adoption.machine.request({ stage, force: true, origin: 'api', by, fleetMs: step.atMs });
  }
}

/** Asks at the addresses of a few members of other nodes, which are known also without the API server. Only a signed answer counts. */
export function askForFleetStep(ring: RingFences, local: ReadonlySet<string>, ask: AskGateway): void {
  const closed = ring.fences.find(({ config, adoption }) => adoption.machine.stage() !== config.floor);
  const others = closed?.adoption.admission.expected().filter((address) => !local.has(address)) ?? [];
  for (let asked = 0; asked < ASKED_MAX && others.length > 0; asked++) {
    const [address = ''] = others.splice(randomInt(others.length), 1);
    void ask(address, []).then((report) => {
      if (typeof report === 'string') return;
      const step = report.fleetSteps?.find((one) => one.ring === ring.name);
      followFleetStep(ring, step);
    });
  }
}
