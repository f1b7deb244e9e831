/** Decides how the drawing of a ring names its members. */
import type { MemberRow } from '../../admin/overview/model.ts';
import { labelWords } from '../format.ts';
import { captionsFit, NUMBERED_MAX, seatingOf } from './geometry.ts';
import { shortNames } from './short-names.ts';

/** Both lists are in the order of the members. At most one of them has entries. */
export interface Captions {
  /** The lines of text next to each dot: the member's name, and then its details. */
  readonly inline: readonly (readonly string[])[];
  /** The names to list below the drawing. Each dot then shows only its position in this list. */
  readonly numbered: readonly string[];
}

/** A name that is cut to fit may lose the part that identifies it, so the dots are numbered unless all names fit. */
export function captionsOf(members: readonly MemberRow[]): Captions {
  if (members.length > NUMBERED_MAX) return { inline: [], numbered: [] };
  const names = shortNames(members);
  const inline = members.map((member, i) => [names[i] ?? '', ...detailsOf(member)]);
  return captionsFit(seatingOf(members.length), inline) ? { inline, numbered: [] } : { inline: [], numbered: names };
}

function detailsOf({ zone, state, labelState }: MemberRow): string[] {
  return [zone ?? '', state === 'alive' ? labelWords(labelState) : state].filter(Boolean);
}
