/** Whether a member belongs to this ring. The API, the overview and the metrics all ask this one function. */

import type { MemberView } from '../../../core/gossip/members.ts';
import { escapeBytes } from '../../../core/protocol/codec/text.ts';
import { type Evidence, hasForeignFence } from './evidence.ts';
import { lately, type Situation } from './situation.ts';

export interface Belonging {
  readonly belongs: 'own' | 'foreign' | 'unknown';
  /** Why, as a sentence, escaped. */
  readonly evidence: string;
}

const OUTSIDE = {
  address: 'Its address is outside of the admission rules.',
  name: 'Its name matches none of admit.names.',
} as const;

/**
 * A member is foreign by the signs that raise the merge alarm, and by no others. It is ours if it has proved that itself, and nothing speaks against it.
 * Matching the admission rules proves nothing: clusters share networks, and DNS lists an address for a while after it has changed hands.
 */
export function belongingOf(
  { app, foreignLabel, outside }: Pick<MemberView, 'app' | 'foreignLabel' | 'outside'>,
  shown: Pick<Evidence, 'fence' | 'ownMs' | 'ambiguous'> | undefined,
  situation: Situation,
): Belonging {
  if (foreignLabel !== undefined) {
    const how = hasForeignFence(shown) ? 'Its fence guards it for' : 'It was seen under the label of';
    return { belongs: 'foreign', evidence: `${how} ${escapeBytes(foreignLabel)}.` };
  }
  if (app) return own('It is behind this fence.');
  // That fence did not name the member: a member of ours may have died, and lost its address.
  if (hasForeignFence(shown)) return unknown('The fence at its address guards another cluster.');
  if (outside !== undefined) return unknown(OUTSIDE[outside]);
  if (shown === undefined) return unknown('Nothing was seen of it lately.');
  if (shown.fence?.outcome === 'fence') return own('Its fence guards it for this ring.');
  if (lately(shown.ownMs, situation)) return own("It lately sent this ring's label.");
  if (shown.ambiguous) return unknown('It shares its address with others, so what is seen there proves nothing.');
  return unknown("It has shown neither this ring's label nor a fence.");
}

function own(evidence: string): Belonging {
  return { belongs: 'own', evidence };
}

function unknown(evidence: string): Belonging {
  return { belongs: 'unknown', evidence };
}
