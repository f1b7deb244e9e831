/** Runs `ringfence stage`, and tells the stage model what the command says that it did. */

import { isBelow, STAGES, type Stage } from '../../src/core/policy/stage.ts';
import type { Fault } from '../days/harms.ts';
import type { GatewayPod } from './model/gateway.ts';
import type { SimulatedRing } from './ring.ts';
import type { RoundState } from './round.ts';
import type { ManualStep } from './stage-model.ts';

export interface StageCommand {
  readonly stage: Stage;
  /** The number of the node whose gateway runs it. */
  readonly node: string;
  readonly fleet: boolean;
  readonly force: boolean;
}

const STEP_IN_OUTPUT = new RegExp(`(${STAGES.join('|')}) -> (?:${STAGES.join('|')})`, 'g');
/** A request that timed out, or whose connection broke, may have been carried out. */
const NO_RESPONSE_IN_OUTPUT = /no response within|closed before the response/;

export async function runStageCommand(round: RoundState, ring: SimulatedRing, command: StageCommand): Promise<void> {
  const { world } = round.cluster;
  const { stage, node, fleet, force } = command;
  const running = { ring, overlaps: false };
  for (const other of round.commands) {
    if (other.ring !== ring) continue;
    other.overlaps = true;
    running.overlaps = true;
  }
  round.commands.add(running);
  round.cluster.faults.recordStages(ring.name, [stage]);
  if (force) for (const one of nodesForcedApart(round, command)) recordForcedStage(round, ring, stage, { node: one });
  const { isOk, output } = await world.gateway(node).runStageCommand(stage, { ring: ring.id, fleet, force });
  round.commands.delete(running);
  world.log('scene', `ringfence stage ${stage} ${isOk ? 'succeeded' : 'failed'}:\n${output}`);

  if (isOk && fleet && force && stage === 'observe' && !running.overlaps) assertNoneFilters(round, ring);

  const origins = [...output.matchAll(STEP_IN_OUTPUT)].map(([, from]) => from as Stage);
  const directions = new Set(origins.map((from): ManualStep['direction'] => (isBelow(from, stage) ? 'up' : 'down')));
  const [direction] = directions;
  // A forced step down reaches the gateways that missed it later.
  const reachesAll = fleet && (isOk || (force && direction === 'down'));
  // A fence that is at the stage already keeps a step down of its own. A forced command also renews that of the ring.
  const mayStayLowered =
    (force || ring.model.mayHavePartialStepDown) && direction === 'up' && output.includes('already at');
  if (fleet && (!isOk || output.includes('already at'))) round.missedCommands.add(ring);
  if (direction !== undefined && directions.size === 1 && !mayStayLowered && reachesAll && !running.overlaps) {
    ring.model.recordFleetStep({ direction, stage });
  } else {
    const isUnclear = NO_RESPONSE_IN_OUTPUT.test(output) || output.includes('already at');
    for (const possible of isUnclear ? (['up', 'down'] as const) : directions)
      ring.model.recordPossibleStep({ direction: possible, stage });
  }
}

/** A command without `--fleet` changes only its own node. One with `--fleet` misses the nodes that it cannot reach. */
function nodesForcedApart({ cluster: { world } }: RoundState, { node, fleet }: StageCommand): readonly string[] {
  const isUnreachable = (gateway: GatewayPod) => !gateway.process?.isRunning || gateway.node.isPartitioned;
  return (fleet ? world.gateways.filter(isUnreachable) : [world.gateway(node)]).map((gateway) => gateway.node.name);
}

/** Records a fault if some fences are forced to a stage that may be two or more away from that of the others. */
export function recordForcedStage(
  { cluster: { faults } }: RoundState,
  ring: SimulatedRing,
  stage: Stage,
  fences: Pick<Fault, 'node' | 'pod'>,
): void {
  faults.recordForcedStage({ ring: ring.name, ...fences }, stage, ring.model.stagesInRound());
}

/** The emergency command's exit code 0 promises this. The kernel fallback of a gateway that is down does not count. */
function assertNoneFilters({ annotatedPods }: RoundState, ring: SimulatedRing): void {
  const fences = ring.fences().filter(({ pod }) => !annotatedPods.has(pod.spec.name));
  const filtering = fences.filter(({ pod, stage }) => stage !== 'observe' && pod.sandbox?.path?.isOpen);
  if (filtering.length > 0)
    throw new Error(`the emergency command succeeded, but ${filtering.map(({ pod }) => pod.spec.name)} still filter`);
}
