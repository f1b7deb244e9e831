/** What must hold of a ring's stages and of its GossipRing's status. The judge of test/days checks the members and the verdict. */

import { highestOf, isBelow, lowestOf, STAGES, type Stage } from '../../src/core/policy/stage.ts';
import { foreignersIn, readyOf, type Sight } from '../days/judge.ts';
import type { SimulatedRing } from './ring.ts';

/**
 * Each fault begins with STAGE or STATUS. While a gateway is down, its fences cannot move and no step goes up, so call this only once all run. `wasAtObserve` is
 * true if the ring was at `observe` in this round.
 */
export function judgeStages(ring: SimulatedRing, wasAtObserve: boolean): readonly string[] {
  // Without a second member nothing shows that a step up is safe. After a merge at `observe`, someone has to separate the rings first.
  const canAdvance = ring.size > 1 && !(wasAtObserve && ring.hasMetForeignMember);
  const faults = stageFaults(ring, canAdvance);
  return faults.length > 0 ? faults : statusFaults(ring, canAdvance);
}

/**
 * Whether a member is cut off because its app started without a fence. While its gateway is down, someone must run the command that the status gives.
 */
export function needsLowerStage({ status }: Sight): boolean {
  return status?.verdict === 'CutOff';
}

/**
 * Whether a member is cut off while its fence is at `observe` and its app lists a foreign member. A join retry would
 * merge the rings, so the fences do not retry. Someone must then follow the advice in the status.
 */
export function keepsOutObservingMember(ring: SimulatedRing, { fenced, status }: Sight): boolean {
  const observing = ring.fences().flatMap(({ pod, stage }) => (stage === 'observe' ? pod.spec.name : []));
  const side = { ...fenced, tables: fenced.tables.filter(({ pod }) => observing.includes(pod)) };
  const isAdvised = /If the member's fence is at observe/.test(readyOf(status)?.message ?? '');
  return status?.verdict === 'CutOff' && isAdvised && foreignersIn(side, 0).living.length > 0;
}

function stageFaults(ring: SimulatedRing, canAdvance: boolean): readonly string[] {
  const fences = ring.fences();
  const faults: string[] = [];
  // A new fence learns its stage when its app first gossips, which a single member never does.
  if (fences.length < ring.size && ring.size > 1)
    faults.push(`STAGE: only ${fences.length} of ${ring.size} members have a fence`);
  const firstPod = `${ring.name}-0`;
  // The annotation of the first pod applies only once its fence knows its stage.
  const isFirstStarted = fences.some(({ pod }) => pod.spec.name === firstPod);
  for (const { pod, stage } of fences) {
    const range = ring.model.allowedStages(pod.spec.name === firstPod);
    const { lowest } = range;
    const highest = isFirstStarted
      ? range.highest
      : (highestOf([range.highest, ring.model.ringStages().highest]) as Stage);
    const allowed = lowest === highest ? lowest : `${lowest} to ${highest}`;
    const isTooLow = isBelow(stage, lowest) && canAdvance;
    if (isTooLow || isBelow(highest, stage)) faults.push(`STAGE: ${pod.spec.name} is at ${stage}, not at ${allowed}`);
  }
  const indices = fences.map(({ stage }) => STAGES.indexOf(stage));
  if (Math.max(...indices) - Math.min(...indices) > 1) faults.push('STAGE: its fences are more than one stage apart');
  return faults;
}

function statusFaults(ring: SimulatedRing, canAdvance: boolean): readonly string[] {
  const status = ring.status();
  if (status === undefined) return ['STATUS: the ring has no GossipRing with a status'];
  const { model } = ring;
  const faults: string[] = [];
  const lowest = lowestOf(ring.fences().map(({ stage }) => stage));
  const pods = ring.indices.length;
  const isManual = model.mayHaveStep('down') || model.mayHaveStep('up');
  if (lowest !== undefined && status.stage !== lowest)
    faults.push(`STATUS: its stage is ${status.stage}, but the lowest fence is at ${lowest}`);
  if (status.members !== pods || status.fenced !== pods)
    faults.push(`STATUS: it has ${status.fenced} of ${status.members} pods fenced, but there are ${pods}`);
  if (status.heldAt !== undefined && !model.mayHaveStep('down'))
    faults.push(`STATUS: it is held at ${status.heldAt}, but no step down is in force`);
  if (status.goalSource === 'operator' && !isManual)
    faults.push('STATUS: its goal is from a manual step, but none is in force');
  if (status.merges !== undefined && !ring.hasEverMetForeignMember)
    faults.push(`STATUS: it remembers a merge that did not happen: ${JSON.stringify(status.merges)}`);
  const ready = readyOf(status);
  if (ready?.status !== 'True' && !isManual && model.podAnnotation === undefined && canAdvance)
    faults.push(`STATUS: it is at its goal, but not Ready: ${ready?.message}`);
  return faults;
}
