/** What the check finds of a ring, and the verdicts that follow from it. */

import { FINDINGS, type FindingCode } from '../../report/findings/table.ts';

/** The worst first. */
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
export type Verdict = (typeof VERDICTS)[number];

export interface Finding {
  readonly code: FindingCode;
  readonly kind: Exclude<Verdict, 'no_gossip' | 'well'>;
  readonly text: string;
  /** Lines for a shell that end it. The check never runs them. */
  readonly commands?: readonly string[];
}

/** A finding gives the verdict that is named after its code, or after its verdict at a fence. Any other finding leaves the ring `unknown`. */
export function findingOf(code: FindingCode, text: string): Finding {
  return {
    kind:
      VERDICTS.filter((kind) => kind !== 'no_gossip' && kind !== 'well').find(
        (kind) => kind === code || kind === FINDINGS[code].verdict,
      ) ?? 'unknown',
    text,
    code,
  };
}

export const rankOf = (verdict: Verdict): number => VERDICTS.indexOf(verdict);
