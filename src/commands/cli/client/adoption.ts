/** Queries and reads /api/v1/adoption. */

import { type CliError, commandError, oneLine } from '../../../base/process/exit.ts';
import {
  type Adoption,
  adoptionSchema,
  type BriefAdoption,
  type BriefFence,
  briefAdoptionSchema,
} from '../../../control/api/adoption.ts';
import { BRIEF_ADOPTION_PATH } from '../../../control/api/peer-fence.ts';
import { readResponse } from '../../../control/api/read.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { type AdminCall, callAdmin } from './admin.ts';

/**
 * Returns the path of the full response. If `fence` is set, the path asks for that fence only. This keeps the response
 * small, because the response lists up to a thousand members per fence.
 */
export function adoptionPath(fence: string | undefined): string {
  return `/api/v1/adoption${fence === undefined ? '' : `?fence=${encodeURIComponent(fence)}`}`;
}

/** Rejects with a CliError. */
export async function askAdoption(call: AdminCall): Promise<Adoption> {
  const adoption = readResponse(adoptionSchema, await callAdmin(call));
  if (adoption === undefined) throw invalidAdoption();
  return adoption;
}

/** Rejects with a CliError. */
export async function askBriefAdoption(call: Omit<AdminCall, 'path'>): Promise<BriefAdoption> {
  const adoption = readResponse(briefAdoptionSchema, await callAdmin({ ...call, path: BRIEF_ADOPTION_PATH }));
  if (adoption === undefined) throw invalidAdoption();
  return adoption;
}

export function invalidAdoption(): CliError {
  return commandError('the response to /api/v1/adoption did not come from a fence');
}

/** Sorts fences so that those whose app has not gossiped yet come last, because they know no members. */
export function informedFirst(a: BriefFence, b: BriefFence): number {
  return Number(a.member === null) - Number(b.member === null);
}

/** Escapes a fence's `member` field, so that it can be compared with the names in a list of members. */
export function memberNameOf({ member }: Pick<BriefFence, 'member'>): string | undefined {
  return member === null ? undefined : oneLine(escapeText(member));
}
