/** What the status says about the hold, for one fence or several: when they were away, and which members' marks arrive. Keys are part of the API. */
import type { Marks } from '../../control/adoption/readiness/marks.ts';
import { membersText, spanText, whoText } from '../../control/adoption/readiness/texts.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { agoMs, awayOf, awayText, awayToTell } from '../../control/telemetry/away.ts';
import { time } from './http.ts';

/** Members without marks that are listed; /api/v1/adoption has all. */
const MISSING_MAX = 20;

/** The absences of the last hour; null where there was none. `note` is null once they are no longer worth a sentence. */
export function awayStatus(fences: readonly FenceState[]) {
  const away = awayOf(fences);
  if (away === undefined) return null;
  const { count, ms, endMs, passed, dropped } = away;
  const [note = null] = awayNote(fences);
  return { fences: away.fences, count, seconds: Math.round(ms) / 1_000, until: time(endMs), passed, dropped, note };
}

export function awayNote(fences: readonly FenceState[]): string[] {
  const away = awayToTell(fences);
  if (away === undefined) return [];
  return [`WAS AWAY: until ${spanText(agoMs(away, fences))} ago, ${awayText(away, fences.length)}.`];
}

/** Null where marks play no part, and while nothing is known of them. `note` is null where nothing would be lost. */
export function marksStatus(marks: Marks | undefined, fences: number) {
  if (marks === undefined) return null;
  const { arriving, missing, losses } = marks;
  const [note = null] = marksNote(marks, fences);
  return {
    arriving: arriving.length,
    missing: { total: missing.length, shown: missing.slice(0, MISSING_MAX).map(whoText) },
    losses,
    note,
  };
}

const CAUSES =
  'The fence there may be missing, older, still at observe or set to send no marks, or the network may reset DSCP (docs/hold.md).';

/** Names the members whose marks do not arrive, if the ring would lose something for that. */
export function marksNote(marks: Marks | undefined, fences: number): string[] {
  if (marks === undefined || marks.losses.length === 0) return [];
  const { missing, losses } = marks;
  const [them, their] = missing.length === 1 ? ['that member', 'its'] : ['those members', 'their'];
  const here = fences === 1 ? 'this fence' : 'a fence here';
  const stops = losses.includes('labelled_gossip')
    ? `gossip with ${them} would stop while ${their} own fence or ${here} is away, as the app cannot speak the label`
    : losses.includes('gossip') && `gossip with ${them} would stop while ${here} is away`;
  const whose = missing.length === 1 ? "that member's address" : 'such an address';
  const getsIn = losses.includes('new_owner') && `a new owner of ${whose} would get in while ${here} is away`;
  return [`NO DSCP MARKS from ${membersText(missing)}: ${[stops, getsIn].filter(Boolean).join('; and ')}. ${CAUSES}`];
}
