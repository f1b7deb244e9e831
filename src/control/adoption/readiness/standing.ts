/** Whose is this member, or this dskit instance? `standingOf` is the one answer. Readers differ only in how much proof they demand of it. Pure. */

import { instanceIds } from '../../../core/gossip/gossip.ts';
import { type GossipSigns, isLiving } from '../../../core/gossip/members.ts';
import type { Outside } from '../../../core/policy/admission.ts';
import { escapeBytes } from '../../../core/protocol/codec/text.ts';
import type { Evidence } from './evidence.ts';

type Whose =
  | { readonly is: 'own'; readonly by: 'app' | 'fence' | 'label' }
  /** It is proven to be another ring's. Of another ring's pod, only the gateway can name the ring. */
  | { readonly is: 'foreign'; readonly by: 'label' | 'fence'; readonly label: Uint8Array }
  | { readonly is: 'foreign'; readonly by: 'pod'; readonly label?: undefined }
  /** It was ours, and died. Its address may be anybody's by now. */
  | { readonly is: 'former' }
  /** Only a rule speaks against it, as against a new pod that DNS does not list yet. */
  | { readonly is: 'outside'; readonly by: Outside }
  | { readonly is: 'unknown'; readonly why: 'unseen' | 'unproven' | 'shared_address' | 'other_fence' };

export type Standing = Whose & {
  /** Whether quarantine is meant to remove this member (quarantined.ts). */
  readonly isStripped: boolean;
  /** Whether its name matches none of admit.names, whatever else is known of it. */
  readonly isMisnamed: boolean;
};

/** The standing of any name at any address. The address is undefined for an instance that has a host name. With a port, it is of that very member. */
export type StandingOf = (name: string, address: string | undefined, port?: number) => Standing;

type Shown = Pick<Evidence, 'fence' | 'showsLabel' | 'ambiguous' | 'quarantined'>;

/** `signs` is what gossip says of it, and `shown` what it has shown itself. A row of evidence holds both. */
export function standingOf(signs: GossipSigns, shown: Shown | undefined): Standing {
  return Object.assign(whose(signs, shown), {
    isStripped: shown?.quarantined === true,
    isMisnamed: signs.isMisnamed === true,
  });
}

/** Matching the admission rules proves nothing: clusters share networks, and DNS lists an address for a while after it has changed hands. */
function whose({ app, foreignLabel, isOtherPod, isFormer, outside }: GossipSigns, shown: Shown | undefined): Whose {
  const hasOwnFence = shown?.fence?.outcome === 'fence';
  if (foreignLabel !== undefined)
    return { is: 'foreign', by: hasForeignFence(shown) ? 'fence' : 'label', label: foreignLabel };
  if (app) return { is: 'own', by: 'app' };
  if (isOtherPod && !hasOwnFence) return { is: 'foreign', by: 'pod' };
  if (isFormer) return { is: 'former' };
  // That fence did not name the member: a member of ours may have died, and lost its address.
  if (hasForeignFence(shown)) return { is: 'unknown', why: 'other_fence' };
  if (outside !== undefined) return { is: 'outside', by: outside };
  if (shown === undefined) return { is: 'unknown', why: 'unseen' };
  if (hasOwnFence) return { is: 'own', by: 'fence' };
  if (shown.showsLabel) return { is: 'own', by: 'label' };
  return { is: 'unknown', why: shown.ambiguous ? 'shared_address' : 'unproven' };
}

/** What a living member has shown counts for its dskit instances too. */
export function standingsOf(
  signsOf: (name: string, address: string | undefined) => GossipSigns,
  evidence: readonly Evidence[],
): StandingOf {
  const rows = new Map<string, Evidence>();
  for (const row of evidence.filter(isLiving)) {
    for (const id of instanceIds(row.name as string)) rows.set(`${row.address} ${id}`, row);
  }
  return (name, address, port) => {
    const row = rows.get(`${address} ${name}`);
    const isSame = port === undefined || (row?.name === name && row.port === port);
    const signs = signsOf(name, address);
    return isSame ? standingOf(signs, row) : standingOf({ ...signs, app: false }, undefined);
  };
}

/** Whether the fence at a member's address guards another cluster. */
export function hasForeignFence(shown: Pick<Evidence, 'fence'> | undefined): boolean {
  return shown?.fence?.outcome === 'unknown' && shown.fence.problem === 'other_cluster';
}

/** Whether cutting the member off is what a step is for. Another ring's pod is spared wherever quarantined.ts spares it. */
export function isForeigner(row: Evidence): boolean {
  const standing = standingOf(row, row);
  return standing.isStripped || (standing.is === 'foreign' && standing.by !== 'pod');
}

/** Whether the member's address is another ring's, even if the member itself may have been ours. */
export function isAtForeignAddress(row: Evidence): boolean {
  return isForeigner(row) || hasForeignFence(row);
}

/** A standing as the API and the metrics show it. */
export interface Belonging {
  readonly belongs: 'own' | 'foreign' | 'unknown';
  /** Why, as a sentence, escaped. */
  readonly evidence: string;
}

const SENTENCES = {
  app: "It is this fence's own app.",
  fence: 'Its fence belongs to this ring.',
  label: "It recently sent this ring's cluster label.",
  pod: "It has the name and the address of another ring's pod.",
  former: 'It was a member of this ring, but its address is no longer in DNS or the pod list.',
  address: 'Its address is not on the allowlist.',
  name: 'Its name does not match admit.names.',
  unseen: 'No recent traffic was seen from it.',
  unproven: "It has not sent this ring's cluster label, and no fence was found for it.",
  shared_address: 'It shares its address with other members, so its traffic cannot be identified.',
  other_fence: 'The fence at its address belongs to another cluster.',
} as const;

/** `belongs` is `foreign` only by the signs that raise the merge alarm. */
export function belongingOf(standing: Standing): Belonging {
  switch (standing.is) {
    case 'own':
      return { belongs: 'own', evidence: SENTENCES[standing.by] };
    case 'foreign': {
      if (standing.by === 'pod') return { belongs: 'unknown', evidence: SENTENCES.pod };
      const how = standing.by === 'fence' ? 'Its fence belongs to' : 'It appeared in gossip labelled';
      return { belongs: 'foreign', evidence: `${how} ${escapeBytes(standing.label)}.` };
    }
    case 'former':
      return { belongs: 'unknown', evidence: SENTENCES.former };
    case 'outside':
      return { belongs: 'unknown', evidence: SENTENCES[standing.by] };
    case 'unknown':
      return { belongs: 'unknown', evidence: SENTENCES[standing.why] };
  }
}
