/** A stage machine on a fake clock, with a readiness that a test writes, for the tests of this room. */

import type { ManualStep } from '../../../src/control/adoption/manual-step.ts';
import type { Objection, Readiness, Step } from '../../../src/control/adoption/readiness/readiness.ts';
import type { StageRequest } from '../../../src/control/adoption/stage-guard.ts';
import {
  createStageMachine,
  type StageChange,
  type StageMachineOptions,
} from '../../../src/control/adoption/stages.ts';
import type { PeerStage } from '../../../src/control/adoption/start/peer-stages.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

export const NONE = { sends: 'none', takes: 'none', wire: 'none' } as const;

export function against(name: string, text = 'drops labelled pings', cuts = true): Objection {
  return { code: cuts ? 'drops_labelled' : 'not_heard', cuts, name, address: '10.0.0.7', port: 7946, text };
}

export function stepTo(to: Stage, readiness: Readiness, ...rows: readonly Objection[]): Step {
  return { to, readiness, against: rows, againstTotal: rows.length, notes: [] };
}

export function wish(stage: Stage, change: Partial<StageRequest> = {}): StageRequest {
  return { stage, force: false, origin: 'api', by: '127.0.0.1', ...change };
}

/** The record of a command that one fence has taken. */
export function manualStep(kind: ManualStep['kind'], stage: Stage, change: Partial<ManualStep> = {}): ManualStep {
  return { kind, stage, sequence: 0, atMs: 0, isFleet: false, from: 'label', ...change };
}

/** The responses of fences that know the ring's stage. */
export function known(...stages: readonly Stage[]): PeerStage[] {
  return stages.map((stage) => ({ stage, status: 'known' }));
}

export function machineAt(stage: Stage, change: Partial<StageMachineOptions> = {}) {
  const clock = createFakeClock();
  const applied: Stage[] = [];
  const changes: StageChange[] = [];
  const waits: (string | undefined)[] = [];
  const steps = new Map<Stage, Step>();
  const machine = createStageMachine({
    clock,
    start: { stage, origin: 'config' },
    starting: false,
    auto: false,
    settleMs: () => 30_000,
    random: () => 0.5,
    bounds: () => ({ labelModes: NONE, ceiling: undefined }),
    step: (to) => steps.get(to) ?? stepTo(to, 'safe'),
    refresh: async () => {},
    apply: async (to) => void applied.push(to),
    onChange: (made) => changes.push(made),
    persist: async () => {},
    onWaitReason: (text) => waits.push(text),
    ...change,
  });
  return { clock, machine, applied, changes, waits, steps };
}
