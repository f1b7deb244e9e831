/** The rules by which one fence judges frames. They are one value, which is replaced as a whole. */
import type { FenceConfig } from '../config/resolve.ts';
import { type Admission, type AdmissionRules, createAdmission, NO_ADMISSION_RULES } from '../policy/admission.ts';
import { createSnapshot, type PolicySettings, type Snapshot } from '../policy/decide.ts';
import type { Stage } from '../policy/stage.ts';
import type { FenceRules, KnownAddresses } from '../proxy/engine.ts';

/** A change of the rules while the fence runs. What it leaves out stays as it is. */
export interface RulesChange {
  readonly stage?: Stage;
  readonly starting?: boolean;
  readonly admission?: AdmissionRules;
  readonly addresses?: KnownAddresses;
  readonly policy?: Partial<Omit<PolicySettings, 'stage'>>;
}

export interface RulesKeeper {
  rules(): FenceRules;
  snapshot(): Snapshot;
  admission(): Admission;
  /** Takes effect with the next frame of this thread. */
  change(change: RulesChange): void;
}

/** The policy settings of a configuration, without the stage. */
export function policyOf({ dialects, unterminatedTls, shield, streams }: FenceConfig): Omit<PolicySettings, 'stage'> {
  const { pushPullNodes, userStateBytes, decompressedBytes } = streams.limits;
  return { ...dialects, unterminatedTls, shield, shieldLimits: { pushPullNodes, userStateBytes, decompressedBytes } };
}

export function createRulesKeeper(config: FenceConfig, first: { stage: Stage; starting: boolean }): RulesKeeper {
  let rules: FenceRules = {
    policy: { stage: first.stage, ...policyOf(config) },
    admission: { ...NO_ADMISSION_RULES, cidrs: config.cidrs },
    starting: first.starting,
  };
  let snapshot = createSnapshot(rules.policy);
  let admission = createAdmission(rules.admission);
  return {
    rules: () => rules,
    snapshot: () => snapshot,
    admission: () => admission,
    change({ stage, policy, admission: admissionRules, starting, addresses = rules.addresses }) {
      rules = {
        policy: { ...rules.policy, ...policy, ...(stage === undefined ? {} : { stage }) },
        admission: admissionRules ?? rules.admission,
        starting: starting ?? rules.starting,
        ...(addresses && { addresses }),
      };
      if (stage !== undefined || policy !== undefined) snapshot = createSnapshot(rules.policy);
      if (admissionRules !== undefined) admission = createAdmission(admissionRules);
    },
  };
}
