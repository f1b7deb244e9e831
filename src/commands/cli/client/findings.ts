/** Selects and formats the findings in an admin API response, for `status` and `watch`. */
import { type Text, toned } from '../../../base/terminal/text.ts';
import type { RingOverview } from '../../../control/api/overview.ts';
import type { ShownFinding } from '../../../report/admin/overview/model.ts';
import { rowOf } from '../../../report/findings/finding.ts';
import type { Level } from '../../../report/findings/row.ts';

type WithFindings = Pick<RingOverview, 'findings'>;

/**
 * Returns the findings that have the `wanted` level, such as `problem`. If another part of the output already shows a
 * finding, its `isListed` is false and this function omits it.
 */
export function findingsAt({ findings = [] }: WithFindings, wanted: Level): readonly ShownFinding[] {
  return findings.filter(({ level, isListed }) => isListed && level === wanted);
}

/**
 * Returns the ring's problems that do not concern a particular fence. The other problems are omitted because a gateway
 * lists each of them under the fence's pod.
 */
export function problemsBesidePods({ findings = [] }: WithFindings = {}): readonly string[] {
  return findingsAt({ findings }, 'problem').flatMap(({ fences, text }) => (fences.length === 0 ? text : []));
}

/** Returns a gateway's problems. If a ring is chosen, the problems of other rings are omitted. */
export function gatewayProblems(gateway: WithFindings | null, chosen: string | undefined): readonly string[] {
  const all = findingsAt(gateway ?? {}, 'problem');
  return all.flatMap(({ ring = chosen, text }) => (chosen === undefined || ring === chosen ? text : []));
}

export function findingText(finding: Pick<ShownFinding, 'code' | 'text'>): Text {
  const { title = '' } = rowOf(finding);
  const length = finding.text.startsWith(title) ? title.length : 0;
  return [toned('warn', finding.text.slice(0, length)), finding.text.slice(length)];
}
