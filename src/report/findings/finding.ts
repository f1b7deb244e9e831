/**
 * An active finding: a row of the table of findings (table.ts), with its text filled in from the facts. A finding may
 * come from another gateway that runs a later Ringfence release, so its code may have no row in this release's table.
 */
import { groups } from '../../base/process/group-by.ts';
import type { ReportedFinding } from '../../control/api/summaries.ts';
import type { FindingRow, Headline, VerdictKind } from './row.ts';
import { type FactsOf, FINDING_CODES, FINDINGS, type FindingCode } from './table.ts';
import { nameList, sentences } from './words.ts';

export interface Finding extends ReportedFinding {
  readonly headline?: Headline & { readonly kind: VerdictKind };
  /** The names of the fences that have this problem. */
  readonly fences?: readonly string[];
  /** The members or addresses that the finding is about. They come from `who` in its facts. */
  readonly peers?: readonly string[];
}

type Facts<Code extends FindingCode> = FactsOf<Code> extends undefined ? [] : [facts: FactsOf<Code>, subject?: string];

/**
 * Creates a finding. A finding is normally identified by its code and its text. If the text contains counts or
 * durations that change over time, pass a `subject`, which identifies the finding in place of the text.
 */
export function found<Code extends FindingCode>(code: Code, ...given: Facts<Code>): Finding;
export function found(code: FindingCode, facts?: unknown, subject?: string): Finding {
  const { level, verdict = 'unsure', title, remedy = '', say } = FINDINGS[code];
  const words = say(facts as never, remedy);
  const { who } = (facts ?? {}) as { readonly who?: unknown };
  const finding = { code, level, ...(subject !== undefined && { subject }), ...(Array.isArray(who) && { peers: who }) };
  if (typeof words === 'string') return { ...finding, text: title === undefined ? words : `${title}: ${words}` };
  return { ...finding, text: sentences(`${words.head}.`, words.text), headline: { kind: verdict, ...words } };
}

type Coded = { readonly code?: string | undefined };

export function rowOf({ code = '' }: Coded): Partial<FindingRow> {
  return Object.hasOwn(FINDINGS, code) ? FINDINGS[code as FindingCode] : {};
}

/** Returns the finding's rank. A lower rank is worse. */
export function rankOf({ code }: Coded): number {
  const rank = FINDING_CODES.indexOf(code as FindingCode);
  return rank < 0 ? FINDING_CODES.length : rank;
}

/** Returns a key that stays the same while the finding is active. */
export function keyOf({ code, subject, text }: ReportedFinding): string {
  return `${code} ${subject ?? text}`;
}

/** Deduplicates findings and sorts them, worst first. */
export function ranked(all: readonly (Finding | false | undefined)[]): Finding[] {
  const findings = all.flatMap((one) => one || []);
  return groups(findings, keyOf)
    .map((same) => (same[0].fences ? { ...same[0], fences: same.flatMap(({ fences = [] }) => fences) } : same[0]))
    .sort((a, b) => rankOf(a) - rankOf(b));
}

/** Drops the findings that another one hides (`hiddenBy`). A finding that is itself hidden hides nothing. */
export function withoutHidden(all: readonly Finding[]): Finding[] {
  const detected = new Set(all.map(({ code }) => code));
  const isShown = (code: string): boolean => detected.has(code) && !rowOf({ code }).hiddenBy?.some(isShown);
  return all.filter(({ code }) => isShown(code));
}

/** Drops the fences' findings that one of the leader's findings hides. The fences could not have known about it. */
export function withoutHiddenByLeader(all: readonly Finding[]): Finding[] {
  const ofLeader = new Set(all.flatMap((finding) => (rowOf(finding).scope === 'leader' ? finding.code : [])));
  return all.filter((finding) => !rowOf(finding).hiddenBy?.some((code) => ofLeader.has(code)));
}

export function oneOfEachCode<One extends ReportedFinding>(findings: readonly One[]): One[] {
  return groups(findings, ({ code }) => code).map(([first]) => first);
}

/** Whether the finding belongs in the metrics and in the GossipRing. */
export function isNotable(finding: ReportedFinding): boolean {
  return finding.level !== 'note' || rowOf(finding).verdict !== undefined;
}

/**
 * Prefixes a finding's text with the names of its fences, for places that do not otherwise show which fences it
 * concerns.
 */
export function withFenceNames({ code, level, subject, text, fences }: Finding): ReportedFinding {
  return {
    code,
    level,
    ...(subject !== undefined && { subject }),
    text: fences ? `${nameList(fences)}: ${text}` : text,
  };
}
