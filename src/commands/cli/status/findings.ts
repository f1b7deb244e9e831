/**
 * Formatting shared by all forms of `ringfence status`: the overall verdict, member counts, and the obstacles to
 * a stage change.
 */

import { oneLine } from '../../../base/process/exit.ts';
import { type Block, field, paragraph, render } from '../../../base/terminal/layout.ts';
import { withReminder } from '../../../base/terminal/print.ts';
import { styleOf } from '../../../base/terminal/style.ts';
import { type Text, type Tone, toned } from '../../../base/terminal/text.ts';
import type { AdoptionStep } from '../../../control/api/adoption.ts';
import type { Overview } from '../../../control/api/overview.ts';
import type { AdoptionStatus } from '../../../control/api/status.ts';
import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import type { RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { gatewayProblems } from '../client/findings.ts';
import { obstacleText } from '../client/obstacles.ts';
import { aliveMembersText, headOf, sentenceOf } from '../client/overview.ts';

/** Prints the verdict and then the parts, with an empty line between them. */
export function printReport(verdict: Verdict | undefined, parts: readonly (readonly Block[])[]): void {
  const out = process.stdout;
  const all = verdict === undefined ? parts : [[sentenceOf(verdict)], ...parts];
  const text = all
    .filter((blocks) => blocks.length > 0)
    .map((blocks) => render(blocks, styleOf(out)))
    .join('\n\n');
  out.write(`${withReminder(text, verdict === undefined ? '' : headOf(verdict), out)}\n`);
}

/** A name of this length fits on one line. A pod's name with dskit's suffix is shorter. */
export const NAME_SHOWN_MAX_CHARS = 78;

/** Whether the output has already shown a ring's verdict. `said` is the overall verdict at the top of the output. */
export function isSaid(verdict: Verdict, said: Verdict | undefined): boolean {
  return said?.head === verdict.head && said.text.startsWith(verdict.text);
}

/** The maximum number of foreign members to list. `--fleet --verbose` lists all of them. */
const FOREIGN_MEMBERS_MAX = 5;

/**
 * Returns the ring's verdict, followed by the ring's own members and the members from other rings. The ring's verdict
 * is omitted if `said`, the verdict at the top of the output, already includes it. `width` is the width of the name
 * column.
 */
export function belongingLines(ring: RingOverview | undefined, said: Verdict | undefined, width: number): Block[] {
  if (ring === undefined) return [];
  const named = ring.members.rows
    .filter((member) => member.belongs === 'foreign' && isAliveOrSuspect(member))
    .slice(0, FOREIGN_MEMBERS_MAX);
  const more = ring.living.foreign - named.length;
  return [
    ...(isSaid(ring.verdict, said) ? [] : [field('verdict', sentenceOf(ring.verdict), width)]),
    ...(ring.living.total === 0 ? [] : [field('belongs', aliveMembersText(ring), width)]),
    ...named.map((one) => field(toned('bad', 'FOREIGN'), `${one.name} ${formatEndpoint(one)}: ${one.evidence}`, width)),
    ...(more > 0 ? [field('', `and ${more} more; see --fleet --verbose`, width)] : []),
  ];
}

export function gatewayProblemLines({ gateway }: Overview, ring?: string): Block[] {
  return gatewayProblems(gateway, ring).map((text) => paragraph('', [toned('bad', 'PROBLEM'), `: ${text}`], 2));
}

export function readinessTone(readiness: string): Tone {
  return readiness === 'safe' ? 'good' : readiness === 'unsafe' ? 'bad' : 'warn';
}

/**
 * Formats the obstacles to a stage change (`step`). Lists the members that the change would cut off, then the members
 * for which the effect is unknown, and then any notes on the change.
 */
export function stepLines(step: AdoptionStep | NonNullable<AdoptionStatus['next']>, indent: number): Block[] {
  const line = (head: Text, text: string): Block => paragraph([' '.repeat(indent), head], text);
  const lines = step.against.map((obstacle) => {
    // /api/v1/status sends only the text of each obstacle.
    if (typeof obstacle === 'string') return line(toned('warn', 'blocks   '), oneLine(obstacle));
    return line(obstacle.cuts ? toned('bad', 'cuts off ') : toned('warn', 'unknown  '), obstacleText(obstacle));
  });
  const more = step.againstTotal - lines.length;
  return [
    ...lines,
    ...(more > 0 ? [line('', `and ${more} more`)] : []),
    ...step.notes.map((note) => line(toned('dim', 'note     '), oneLine(note))),
  ];
}
