/**
 * Some charts label pods as members although the pods never open the gossip port. Tempo's query-frontend is an example.
 * Such a pod is idle while two conditions hold: the pod's fence confirms that the port is unused, and that fence is
 * within one stage of the ring. Other fences do not expect an idle pod in gossip, and it blocks no stage change. No
 * I/O.
 */
import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { STAGE_INDEX, type Stage } from '../../../core/policy/stage.ts';
import type { Evidence, UnusedFence } from './evidence.ts';

/** Whether two stages are equal or adjacent. Fences that are further apart reject each other's gossip. */
export function isWithinOneStage(a: Stage, b: Stage): boolean {
  return Math.abs(STAGE_INDEX[a] - STAGE_INDEX[b]) <= 1;
}

/** Returns the peer's fence, if it reports that the gossip port is unused. A fence on another port cannot know that. */
export function unusedFenceOf({ fence, name, port, listedPort }: Evidence): UnusedFence | undefined {
  if (fence?.outcome !== 'unknown') return undefined;
  const gossipPort = listedPort ?? (name === undefined ? undefined : port);
  return gossipPort === undefined || fence.ports?.includes(gossipPort) !== false ? fence.unused : undefined;
}

/**
 * Whether the pod could start to gossip with a ring at `stage`. That is always possible if the pod's fence has no stage
 * yet (`starting`), because the fence will take its stage from its first peers.
 */
export function canJoinAt(stage: Stage, fence: UnusedFence): boolean {
  return fence.starting || isWithinOneStage(fence.stage, stage);
}

/**
 * Whether the peer is an idle pod, meaning a pod that has never opened its gossip port. `stage` is the stage of our own
 * fence. Gossip may still list a dead or departed member that had the pod's address earlier. That member is ignored if
 * the pod's fence has responded since the member died or left.
 */
export function isIdle(row: Evidence, stage: Stage): boolean {
  const unused = unusedFenceOf(row);
  if (unused === undefined || !row.listed || isAliveOrSuspect(row) || row.foreignLabel !== undefined) return false;
  return (row.fence?.atMs ?? 0) >= (row.changedMs ?? 0) && canJoinAt(stage, unused);
}
