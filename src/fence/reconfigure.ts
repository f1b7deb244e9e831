/** Puts another configuration in force in one running fence: who is admitted first, then everything else together with its stage. */
import { nearestPossible, type StageRequest } from '../adoption/stage-guard.ts';
import type { OwnedStageMachine } from '../adoption/stages.ts';
import type { FenceConfig } from '../config/resolve.ts';
import type { FenceAdmission } from '../discovery/admission.ts';
import type { Stage } from '../policy/stage.ts';
import { policyOf, type RulesChange } from './rules.ts';

/** Holds the configuration of a fence. */
export interface ConfigKeeper {
  /** The configuration in force. */
  config(): FenceConfig;
  /** The configuration that is being put in force; the one in force while there is none. A new stage is judged by the dialects and the ceiling of this one. */
  incoming(): FenceConfig;
  set(config: FenceConfig): void;
  /** Runs `act` while `config` is the incoming one. */
  during<T>(config: FenceConfig, act: () => Promise<T>): Promise<T>;
}

export function createConfigKeeper(first: FenceConfig): ConfigKeeper {
  let current = first;
  let incoming: FenceConfig | undefined;
  return {
    config: () => current,
    incoming: () => incoming ?? current,
    set(config) {
      current = config;
    },
    async during(config, act) {
      incoming = config;
      try {
        return await act();
      } finally {
        incoming = undefined;
      }
    },
  };
}

export interface Reconfigure {
  /** Puts the admission rules of `next` in force, and nothing else of it. */
  admit(next: FenceConfig): Promise<void>;
  /** Why the stage that `next` asks for cannot be entered now; undefined when it can. `before` is the configuration that `next` replaces. */
  refusal(next: FenceConfig, before: FenceConfig): Promise<string | undefined>;
  /** Puts all of `next` in force, or returns why its stage cannot be entered. */
  take(next: FenceConfig, before: FenceConfig): Promise<string | undefined>;
}

interface FenceChange {
  readonly fence: { readonly reconfigure: Reconfigure };
  readonly to: FenceConfig;
  readonly from: FenceConfig;
}

/**
 * Puts new configurations in force in several fences, or returns why that has to wait. Who is admitted changes in any case and first, because a change of
 * stage is judged by that. The rest changes only if every fence can enter its new stage.
 */
export async function reconfigureAll(changes: readonly FenceChange[]): Promise<string | undefined> {
  for (const { fence, to } of changes) await fence.reconfigure.admit(to);
  for (const step of ['refusal', 'take'] as const) {
    for (const { fence, to, from } of changes) {
      const why = await fence.reconfigure[step](to, from);
      if (why !== undefined) return `${to.name}: ${why}`;
    }
  }
  return undefined;
}

interface ReconfigureOptions {
  readonly keeper: ConfigKeeper;
  readonly machine: OwnedStageMachine;
  readonly admission: Pick<FenceAdmission, 'rules' | 'change'>;
  /** Resolves when every thread uses the changed rules. */
  setRules(change: RulesChange): Promise<void>;
}

export function createReconfigure({ keeper, machine, admission, setRules }: ReconfigureOptions): Reconfigure {
  const admissionOf = ({ cidrs, dns, pods, names, graceMs }: FenceConfig) => ({ cidrs, dns, pods, names, graceMs });
  /** The change of stage that `next` needs: because it names another stage, or because its dialects make the present one impossible. */
  const stageRequestOf = (next: FenceConfig, before: FenceConfig): StageRequest | undefined => {
    const asked = next.stage !== before.stage && next.stage !== undefined;
    // A fence that is still finding out its stage has none that could be impossible.
    if (machine.starting() && !asked) return undefined;
    const stage: Stage = nearestPossible(asked ? next.stage : machine.stage(), next);
    return asked || stage !== machine.stage()
      ? { stage, force: false, origin: 'config', by: 'the configuration' }
      : undefined;
  };
  return {
    async admit(next) {
      const wanted = admissionOf(next);
      if (JSON.stringify(wanted) === JSON.stringify(admissionOf(keeper.config()))) return;
      keeper.set({ ...keeper.config(), ...wanted });
      admission.change(wanted);
      await setRules({ admission: admission.rules() });
    },
    async refusal(next, before) {
      const wanted = stageRequestOf(next, before);
      return wanted === undefined ? undefined : keeper.during(next, async () => machine.refusal(wanted)?.why);
    },
    async take(next, before) {
      const wanted = stageRequestOf(next, before);
      if (wanted !== undefined) {
        const answer = await keeper.during(next, () => machine.request(wanted));
        if (!answer.ok) return answer.why;
      }
      keeper.set(next);
      machine.setAuto(next.auto);
      await setRules({ policy: policyOf(next) });
      return undefined;
    },
  };
}
