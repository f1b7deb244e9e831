/** Findings as the admin API shows them. */

import { groups } from '../../../base/process/group-by.ts';
import { type Finding, rowOf, withFenceNames } from '../../findings/finding.ts';
import { withFullStop } from '../../findings/words.ts';
import type { RingOverview, ShownFinding, Verdict } from './model.ts';

/** A gateway may have a hundred fences, and each may report a finding with the same code. */
const ALIKE_MAX = 10;

export function showFinding(finding: Finding, isListed: boolean): ShownFinding {
  const { remedy = null } = rowOf(finding);
  return { ...withFenceNames(finding), remedy, fences: finding.fences ?? [], isListed };
}

/** `all` must already be ranked. `said` is the ring's verdict, which is shown above the findings. */
export function aboutFindings(
  all: readonly Finding[],
  said?: Verdict,
): Pick<RingOverview, 'problems' | 'notes'> & { readonly findings: readonly ShownFinding[] } {
  const findings = groups(all, ({ code }) => code)
    .flatMap((alike): readonly Finding[] => {
      const { code, level } = alike[0];
      const more = alike.length - ALIKE_MAX;
      return more > 0
        ? [...alike.slice(0, ALIKE_MAX), { code, level, subject: 'more', text: `And ${more} more of this kind` }]
        : alike;
    })
    .map((one) => {
      const { hasOwnPlace, verdict } = rowOf(one);
      const isInHeadline = one.code === said?.code || (verdict !== undefined && one.level === 'note');
      return showFinding({ ...one, text: withFullStop(one.text) }, !hasOwnPlace && !isInHeadline);
    });
  const textsOf = (isProblem: boolean) =>
    findings.flatMap(({ level, text, isListed }) => (isListed && (level === 'problem') === isProblem ? text : []));
  return { findings, problems: textsOf(true), notes: textsOf(false) };
}
