/** The rules that one fence applies to frames. They form one immutable value, which is replaced as a whole. */

import {
  type Admission,
  type AdmissionRules,
  createAdmission,
  NO_ADMISSION_RULES,
} from '../../core/policy/admission.ts';
import { createSnapshot, type PolicySettings, type Snapshot } from '../../core/policy/decide.ts';
import type { AppModes } from '../../core/policy/learned-label.ts';
import type { Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { DataPath, FenceRules, KnownAddresses } from '../../proxy/contract.ts';

/** A change to the rules of a running fence. Omitted fields keep their values. */
export interface RulesChange {
  readonly stage?: Stage;
  readonly starting?: boolean;
  readonly admission?: AdmissionRules;
  readonly addresses?: KnownAddresses;
  /**
   * If this field is omitted, changing the stage or the policy closes the kernel path. It stays closed until the fence
   * next checks whether to open it.
   */
  readonly isKernelPathOpen?: boolean;
  readonly policy?: Partial<Omit<PolicySettings, 'stage'>>;
}

/** Returns the policy settings of a configuration, without the stage. */
export function policyOf(
  { unterminatedTls, shield, streams, secondLabel, isLabelShared }: FenceConfig,
  modes: AppModes,
): Omit<PolicySettings, 'stage'> {
  const { pushPullNodes, userStateBytes, decompressedBytes } = streams.limits;
  // When the rules change, an omitted field keeps its old value. So reset the optional fields explicitly.
  const unset = { learnsLabel: undefined, appLabel: undefined, takesAny: undefined, keepsAppLabel: undefined };
  const shieldLimits = { pushPullNodes, userStateBytes, decompressedBytes };
  return { ...unset, ...modes, secondLabel, isLabelShared, unterminatedTls, shield, shieldLimits };
}

/** Holds the current rules, and the lookup tables that the main thread derives from them. */
export class FenceRuleSet {
  #current: FenceRules;
  #snapshot: Snapshot;
  #admission: Admission;

  constructor(config: FenceConfig, modes: AppModes, first: { readonly stage: Stage; readonly starting: boolean }) {
    this.#current = {
      policy: { stage: first.stage, ...policyOf(config, modes) },
      admission: { ...NO_ADMISSION_RULES, cidrs: config.cidrs },
      starting: first.starting,
    };
    this.#snapshot = createSnapshot(this.#current.policy);
    this.#admission = createAdmission(this.#current.admission);
  }

  get current(): FenceRules {
    return this.#current;
  }

  get snapshot(): Snapshot {
    return this.#snapshot;
  }

  get admission(): Admission {
    return this.#admission;
  }

  /** Changes the rules. The change applies from the next frame that this thread handles. */
  change(change: RulesChange): void {
    const before = this.#current;
    const { stage, admission, starting, addresses = before.addresses } = change;
    const { needsListing } = admission ?? before.admission;
    const policy = needsListing === before.policy.needsListing ? change.policy : { ...change.policy, needsListing };
    const hasNewPolicy = stage !== undefined || policy !== undefined;
    const { isKernelPathOpen = before.isKernelPathOpen && !hasNewPolicy } = change;
    this.#current = {
      policy: { ...before.policy, ...policy, ...(stage === undefined ? {} : { stage }) },
      admission: admission ?? before.admission,
      starting: starting ?? before.starting,
      ...(addresses && { addresses }),
      ...(isKernelPathOpen && { isKernelPathOpen }),
    };
    if (hasNewPolicy) this.#snapshot = createSnapshot(this.#current.policy);
    if (admission !== undefined) this.#admission = createAdmission(admission);
  }
}

/**
 * Changes the rules of a running fence. Resolves once the engine thread uses them too. The caller must check that the
 * change is safe.
 */
export function applyRules(
  { rules, path }: { readonly rules: FenceRuleSet; readonly path: DataPath },
  change: RulesChange,
): Promise<void> {
  rules.change(change);
  return path.rulesChanged();
}
