/** The findings in an answer of the admin API, as `status` and `watch` print them. */
import { type Text, toned } from '../../../base/terminal/text.ts';
import type { ShownFinding } from '../../../report/admin/overview/model.ts';
import { rowOf } from '../../../report/findings/finding.ts';
import { levelOfNote, withoutFigures } from '../../../report/findings/released.ts';
import type { Level } from '../../../report/findings/row.ts';

interface Answered {
  readonly findings?: readonly ShownFinding[];
  readonly problems?: readonly string[];
  readonly notes?: readonly string[];
}

/** The findings of one level that have no place of their own. An earlier release has only their sentences. */
export function findingsAt(answer: Answered, wanted: Level): readonly ShownFinding[] {
  const { findings, problems = [], notes = [] } = answer;
  const released = (text: string, level = levelOfNote(text)): ShownFinding => ({
    ...{ code: '', level, text, subject: withoutFigures(text) },
    ...{ remedy: null, fences: [], isListed: true },
  });
  const all = findings ?? [
    ...problems.map((text) => released(text, 'problem')),
    ...notes.map((text) => released(String(text))),
  ];
  return all.filter(({ level, isListed }) => isListed && level === wanted);
}

/** A gateway lists the problems of its own fences by pod. These are the ring's other problems. */
export function problemsBesidePods({ findings = [] }: Answered = {}): readonly string[] {
  return findingsAt({ findings }, 'problem').flatMap(({ fences, text }) => (fences.length === 0 ? text : []));
}

/** A gateway's problems, without those of other rings if one is chosen. */
export function gatewayProblems(gateway: Answered | null, chosen: string | undefined): readonly string[] {
  const all = findingsAt(gateway ?? {}, 'problem');
  return all.flatMap(({ ring = chosen, text }) => (chosen === undefined || ring === chosen ? text : []));
}

/** The sentence, with its title in colour. */
export function findingText(finding: Pick<ShownFinding, 'code' | 'text'>): Text {
  const { title = '' } = rowOf(finding);
  const length = finding.text.startsWith(title) ? title.length : 0;
  return [toned('warn', finding.text.slice(0, length)), finding.text.slice(length)];
}
