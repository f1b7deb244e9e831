/** What a row of the table of findings (table.ts) consists of. */
import type { ToldFinding } from '../../control/telemetry/gateway-state.ts';

/** The worst first. `Verdict` in admin/overview/model.ts says what each means. */
export const VERDICT_KINDS = ['cut_off', 'merged', 'split', 'unsure', 'no_merge_seen', 'own'] as const;
export type VerdictKind = (typeof VERDICT_KINDS)[number];

/** Whether a ring with this verdict is known to have other members than it should. */
export function isBroken(kind: string): boolean {
  return kind === 'cut_off' || kind === 'merged' || kind === 'split';
}

/** A `problem` needs a person now, and a `warning` needs a look. A `note` needs nobody, so only `--verbose` and the page's details show it. */
export type Level = ToldFinding['level'];

export interface Headline {
  /** A heading, without a full stop. */
  readonly head: string;
  /** The sentences that follow the heading. */
  readonly text: string;
  /** A few words, for a row in a list of rings. */
  readonly short: string;
}

export interface FindingAlert {
  /** Several rows may share an alert. */
  readonly name: string;
  readonly severity: 'critical' | 'warning' | 'info';
  /** How long the finding must stand before the alert fires, as Prometheus writes a duration. */
  readonly for: string;
}

export interface FindingRow {
  readonly level: Level;
  /** Set if the finding can be the headline of its ring. `say` then returns a Headline. */
  readonly verdict?: VerdictKind;
  /** Unset for what fences find in their ring. `process`: it concerns no single ring. `leader`, `check`: only the elected gateway, or only that command, finds it. */
  readonly scope?: 'process' | 'leader' | 'check';
  readonly alert?: FindingAlert;
  /** What the finding means and what to do about it, without any names. The alerts and the manual use both. A mere note has neither. */
  readonly summary?: string;
  readonly remedy?: string;
  /** Capitals that stand before the sentence. */
  readonly title?: string;
  /** Its reason in the conditions and Events of a GossipRing. With `effect`, it makes Ready False; `stalled` also makes Stalled True. Such a finding has an Event only with `hasEvent`. */
  readonly object?: { readonly reason: string; readonly effect?: 'unready' | 'stalled'; readonly hasEvent?: true };
  /** The overview has a place of its own for it, so it is not among a ring's problems and notes. */
  readonly hasOwnPlace?: true;
  /** Its cause is logged at the moment when it happens, so the log of findings leaves it out. */
  readonly isLoggedAtOnce?: true;
  /** Words the facts, whose texts are escaped. It is given the row's remedy, for sentences that have no more specific advice. */
  say(facts: never, remedy: string): string | Headline;
}
