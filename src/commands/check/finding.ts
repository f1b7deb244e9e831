/** The findings that `ringfence check` reports about a ring, and the verdicts that follow from them. */

import { rowOf } from '../../report/findings/finding.ts';
import type { FindingCode } from '../../report/findings/table.ts';

/** Ordered from worst to best. */
export const VERDICTS = [
  'cut_off',
  'merged',
  'split',
  'partition_without_owner',
  'dead_instance',
  'gateways_gone',
  'no_label',
  'verification_off',
  'shared_label',
  'unknown',
  'no_gossip',
  'well',
] as const;
export type CheckVerdict = (typeof VERDICTS)[number];

export interface CheckFinding {
  /**
   * Normally a FindingCode. The code can be any string if it comes from a GossipRing written by a newer Ringfence
   * release.
   */
  readonly code: string;
  readonly kind: Exclude<CheckVerdict, 'no_gossip' | 'well'>;
  readonly text: string;
  /** Shell commands that fix the problem. The check never runs them. */
  readonly commands?: readonly string[];
}

export function findingOf(code: FindingCode, text: string): CheckFinding {
  return { kind: kindOf(code), text, code };
}

/**
 * Returns the verdict for a finding code. That is the verdict with the same name as the code, or the verdict that the
 * table of findings gives for the code. If there is neither, returns `unknown`.
 */
export function kindOf(code: string): CheckFinding['kind'] {
  const kinds = VERDICTS.filter((kind) => kind !== 'no_gossip' && kind !== 'well');
  return kinds.find((kind) => kind === code || kind === rowOf({ code }).verdict) ?? 'unknown';
}

export const verdictRank = (verdict: CheckVerdict): number => VERDICTS.indexOf(verdict);
