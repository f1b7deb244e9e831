/** `ringfence stage NAME`: moves a running fence to another stage. */

import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import type { Block } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { toned } from '../../../base/terminal/text.ts';
import { ADOPTION_PATH } from '../../../control/probe/fleet.ts';
import { STAGES } from '../../../core/policy/stage.ts';
import type { WriteToken } from '../../../report/admin/auth.ts';
import {
  AdminRefusal,
  adoptionFences,
  againstLines,
  callAdmin,
  fieldsOf,
  listOf,
  noSuchRing,
  textOf,
} from '../client/admin.ts';
import { openFleet, stepFleet } from './fleet.ts';
import { keyOf } from './fleet-members.ts';
import { type RemarkKind, remark, restartWarnings } from './remark.ts';
import { sayRing } from './ring.ts';

export interface StageFlags {
  readonly admin: string;
  readonly force?: boolean;
  readonly fleet?: boolean;
  readonly fence?: string;
  readonly ring?: string;
  readonly token?: WriteToken;
}

/** If the fence refuses, rejects with a CliError that has its reason, the members that the step would cut off, and the missing evidence. */
export async function setStage(stage: string, flags: StageFlags): Promise<number> {
  if (!STAGES.some((name) => name === stage)) {
    throw new CliError(EXIT.usage, [oneLine(`ringfence: no stage named ${stage}; there are: ${STAGES.join(', ')}`)]);
  }
  if (flags.fleet === true)
    return stage === 'observe' && flags.force === true ? openFleet(flags) : stepFleet(stage, flags);
  const { admin, token, fence: only, force = false } = flags;
  const whom = flags.ring === undefined ? { fence: only } : { label: await ringKeyAt(flags.ring, flags) };
  const call = { admin, token, path: '/api/v1/stage', timeoutMs: RING_TIME_MS };
  const answer = await ask({ ...call, body: { stage, force, ...whom } });
  const { fences } = fieldsOf(answer);
  if (Array.isArray(fences)) return sayRing(stage, listOf(fences).map(fieldsOf));
  const { fence, from, stage: now, cuts, unknown, againstTotal, notes } = fieldsOf(answer);
  const [name, before, to] = [fence, from, now].map((part) => oneLine(String(part)));
  print([
    before === to ? `${name}: already at ${to}` : toned('good', `${name}: ${before} -> ${to}`),
    ...named('cuts', cuts, unknown, againstTotal),
    ...noted(notes),
    ...restartWarnings([fieldsOf(answer)]),
  ]);
  return EXIT.ok;
}

/** The timeout of a stage request, in ms. Each fence of the ring asks all others first. */
const RING_TIME_MS = 30_000;

/** What a request calls the ring that the API shows as `ring`. Rejects with a CliError when there is none. */
async function ringKeyAt(ring: string, { admin, token }: StageFlags): Promise<string> {
  const fences = adoptionFences(await callAdmin({ admin, path: ADOPTION_PATH, token }), undefined) ?? [];
  const found = fences.find(({ cluster }) => cluster === ring);
  if (found !== undefined) return keyOf(found);
  throw noSuchRing(
    ring,
    fences.map(({ cluster }) => cluster),
  );
}

async function ask(call: Parameters<typeof callAdmin>[0]): Promise<unknown> {
  try {
    return await callAdmin(call);
  } catch (error) {
    if (!(error instanceof AdminRefusal)) throw error;
    const { against, unknown, againstTotal, notes } = fieldsOf(error.answer);
    const lines = [toned('bad', error.message), ...named('would cut', against, unknown, againstTotal), ...noted(notes)];
    throw new Refusal(lines, { cause: error });
  }
}

/** A line for each member that the answer names, and a count of those that it leaves out. */
function named(what: RemarkKind, cuts: unknown, unknown: unknown, total: unknown): Block[] {
  const lines = [...rows(what, cuts), ...rows('unknown', unknown)];
  const more = typeof total === 'number' ? total - lines.length : 0;
  return more > 0 ? [...lines, `  and ${more} more`] : lines;
}

/** Notes that do not block the step, such as foreign members that it cuts off. */
function noted(notes: unknown): Block[] {
  return listOf(notes).flatMap((note) => {
    const text = textOf(note);
    return text === undefined ? [] : [remark('note', text)];
  });
}

function rows(what: RemarkKind, value: unknown): Block[] {
  return againstLines(value).map(({ text }) => remark(what, text));
}
