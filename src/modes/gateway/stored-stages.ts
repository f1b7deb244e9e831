/** Decides which stages in the state file still apply to a pod that gets its fences. A fence without a stored stage asks its peers. No I/O. */

import type { StateFile } from '../../control/adoption/state-file.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { isExtraFence } from './extra-ports.ts';
import type { PodPast } from './pod-keeper.ts';

type Past = Pick<PodPast, 'podUid' | 'wasGuarded' | 'foundRunning' | 'needsTrial' | 'wasNotAdvanced'>;

/** The state file without the stages that may be stale for the pod. */
export function stateFor(past: Past, fences: readonly FenceConfig[], stateFile?: StateFile): StateFile | undefined {
  if (stateFile === undefined) return undefined;
  // The ring of a new pod, or of one that has run without rules, may have advanced since the stage was stored.
  if (!past.foundRunning || past.needsTrial) return { ...stateFile, stageOf: () => undefined };
  const doubted = fences
    .filter((fence) => past.wasNotAdvanced || mayHaveBeenSuspended(fence, past, stateFile))
    .map(({ name }) => name);
  return {
    ...stateFile,
    stageOf(name, label) {
      const stage = stateFile.stageOf(name, label);
      // `observe` stays, because a manual step down is stored with it.
      return stage === 'observe' || !doubted.includes(name) ? stage : undefined;
    },
  };
}

/**
 * An extra ring runs without fences while a gateway of an earlier release exists. Either this gateway has then guarded the pod without that fence, or the
 * earlier release has rewritten the state file, which drops the pod's UID.
 */
function mayHaveBeenSuspended(fence: FenceConfig, past: Past, stateFile: StateFile): boolean {
  return isExtraFence(fence) && (past.wasGuarded || stateFile.ringOf(fence.name, fence.label).podUid !== past.podUid);
}
