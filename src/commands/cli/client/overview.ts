/**
 * Reads the overview for `status` and `watch`. The server provides the verdicts and their text, and this file only
 * selects rings and colours.
 */

import { commandError } from '../../../base/process/exit.ts';
import { type Block, paragraph } from '../../../base/terminal/layout.ts';
import { type Text, type Tone, toned } from '../../../base/terminal/text.ts';
import { overviewSchema } from '../../../control/api/overview.ts';
import { readResponse } from '../../../control/api/read.ts';
import type { WriteToken } from '../../../report/admin/auth.ts';
import type {
  Advice,
  ForeignTraffic,
  MergeRemedy,
  Overview,
  RingOverview,
  Verdict,
} from '../../../report/admin/overview/model.ts';
import { allWithProgram, PROGRAM_VARIABLE } from '../../../report/findings/commands.ts';
import { type AdminCall, callAdmin } from './admin.ts';

/** The flags that select a fence or a ring. */
export interface Choice {
  readonly fence?: string | undefined;
  readonly ring?: string | undefined;
}

/** The flags of every command that queries a running fence. */
export interface AdminFlags extends Choice {
  readonly admin: string;
  readonly token?: WriteToken | undefined;
}

/** Rejects with a CliError if the request fails. */
export async function askOverview(call: Omit<AdminCall, 'path'>): Promise<Overview> {
  const overview = readOverview(await callAdmin({ ...call, path: '/api/v1/overview' }));
  if (overview === undefined) throw commandError("the response is not a fence's overview");
  return overview;
}

/** If the kubectl plugin has started this process, the overview's commands are changed to use the plugin. */
export function readOverview(answer: unknown): Overview | undefined {
  const program = process.env[PROGRAM_VARIABLE];
  return readResponse(overviewSchema, program && answer ? allWithProgram(answer, program) : answer);
}

export function chosenRings(overview: Overview, { fence, ring }: Choice): readonly RingOverview[] {
  return overview.rings.filter(
    ({ id, fences }) => (ring === undefined || id === ring) && (fence === undefined || fences.includes(fence)),
  );
}

/** The verdict on the chosen ring, or on all rings if none is chosen. */
export function chosenVerdict(overview: Overview, choice: Choice): Verdict | undefined {
  return (choice.fence ?? choice.ring) === undefined ? overview.verdict : chosenRings(overview, choice)[0]?.verdict;
}

type AnyAnswer = Verdict | ForeignTraffic | Advice;

const TONES: Readonly<Record<AnyAnswer['kind'], Tone>> = {
  own: 'good',
  no_merge_seen: 'good',
  unsure: 'warn',
  split: 'bad',
  merged: 'bad',
  cut_off: 'bad',
  none: 'strong',
  rejected: 'warn',
  let_in: 'bad',
  safe: 'good',
  unsafe: 'bad',
  unknown: 'warn',
  top: 'strong',
};

export function headOf({ kind, head }: AnyAnswer): Text {
  return toned(TONES[kind], `${head}.`);
}

export function shortOf({ kind, short }: AnyAnswer): Text {
  return toned(TONES[kind], short);
}

export function sentenceOf(answer: AnyAnswer): Text {
  return [headOf(answer), answer.text === '' ? '' : ` ${answer.text}`];
}

export function belongsText(belongs: string): Text {
  return belongs === 'foreign' ? toned('bad', 'FOREIGN') : toned(belongs === 'own' ? 'good' : 'warn', belongs);
}

/** Formats the counts of alive members, as in "own 5, foreign 3, unknown 0". */
export function aliveMembersText({ living: { own, foreign, unknown } }: RingOverview): Text {
  return [`own ${own}, `, toned(foreign > 0 ? 'bad' : undefined, `foreign ${foreign}`), `, unknown ${unknown}`];
}

/** Numbers the steps. A command is never wrapped, so that it can be copied. */
export function remedyStepLines({ steps }: MergeRemedy, indentWidth: number): Block[] {
  const indent = ' '.repeat(indentWidth);
  return steps.flatMap(({ text, code }, i) => [
    paragraph(`${indent}${i + 1}. `, text),
    ...(code?.split('\n') ?? []).map((one) => () => [[`${indent}   `, toned('command', one)]]),
  ]);
}
