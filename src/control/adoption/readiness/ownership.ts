/**
 * Classifies a member or dskit instance in the app's own gossip as ours, foreign or unknown. Reports, stage checks,
 * join vetoes and the kernel fallback use this classification, and differ in how much proof they require. No I/O.
 *
 * Other questions need other proof, and have their own rules:
 * - May this address gossip with the app? policy/admission.ts and identity/address-owners.ts.
 * - Is this another ring's pod? merge/other-pods.ts and identity/neighbours.ts. Their answer is an input here.
 * - Is this one of our pods, although it sends another label? merge/own-pods.ts. Its answer is an input too.
 * - Is the app at an address ours, although gossip does not show it as alive? identity/cut-off/cut-off-cause.ts, which
 *   also judges that app's member list (fence/cut-off-probes.ts).
 * - Has an address proved since a given time that it is still ours? fence/repairs.ts.
 * - Would a member be cut off if the cluster label alone no longer allowed it? leader/outside-members.ts.
 */

import { instanceIds } from '../../../core/gossip/gossip.ts';
import { type GossipSigns, isAliveOrSuspect, type MemberView } from '../../../core/gossip/members.ts';
import type { Outside } from '../../../core/policy/admission.ts';
import { escapeBytes } from '../../../core/protocol/codec/text.ts';
import type { Evidence } from './evidence.ts';

type Owner =
  | { readonly is: 'own'; readonly by: 'app' | 'fence' | 'label' }
  /**
   * The member is proven to belong to another ring. `by` names the proof. `by: 'pod'` means that the member is a pod of
   * another ring. In that case the member's cluster label is unknown, and only the gateway can identify the other ring.
   */
  | { readonly is: 'foreign'; readonly by: 'label' | 'fence'; readonly label: Uint8Array }
  | { readonly is: 'foreign'; readonly by: 'pod'; readonly label?: undefined }
  /** A member of ours that died. Its address may have been reassigned. */
  | { readonly is: 'former' }
  /**
   * The member fails an allowlist rule, but nothing proves that it is foreign. It could be a new pod that DNS does not
   * list yet.
   */
  | { readonly is: 'outside'; readonly by: Outside }
  | { readonly is: 'unknown'; readonly why: 'unseen' | 'unproven' | 'shared_address' | 'other_fence' };

export type Ownership = Owner & {
  /** Whether quarantine is meant to remove this member (quarantined.ts). */
  readonly isStripped: boolean;
  /** Whether the member's name matches nothing in admit.names. The other facts about the member do not affect this. */
  readonly isMisnamed: boolean;
};

/**
 * Classifies the member or dskit instance with this name and address. `address` is undefined if the instance has a host
 * name instead of an IP address. If `port` is given, only the member with exactly that name and port matches.
 */
export type OwnershipOf = (name: string, address: string | undefined, port?: number) => Ownership;

type Observed = Pick<Evidence, 'fence' | 'hasRecentOwnLabel' | 'ambiguous' | 'quarantined'>;

/**
 * Classifies a member as ours, foreign or unknown. `signs` holds what gossip reports about the member. `shown` holds
 * what this fence observed directly. An `Evidence` object has the fields of both, so it can be passed for both
 * parameters.
 */
export function ownershipOf(signs: GossipSigns, shown: Observed | undefined): Ownership {
  return Object.assign(ownerOf(signs, shown), {
    isStripped: shown?.quarantined === true,
    isMisnamed: signs.isMisnamed === true,
  });
}

/** Returns the cluster label of the other ring that a member belongs to. Undefined for a pod of our own ring. */
export function reportedLabelOf({ foreignLabel, mayBeOwnPod }: GossipSigns): Uint8Array | undefined {
  return mayBeOwnPod ? undefined : foreignLabel;
}

/**
 * Being on the allowlist is no proof of ownership: rings share networks, and DNS keeps listing an address for a while
 * after it has been reassigned.
 */
function ownerOf(signs: GossipSigns, shown: Observed | undefined): Owner {
  const { app, isOtherPod, isFormer, outside } = signs;
  const foreignLabel = reportedLabelOf(signs);
  const hasOwnFence = shown?.fence?.outcome === 'fence';
  if (foreignLabel !== undefined)
    return { is: 'foreign', by: hasForeignFence(shown) ? 'fence' : 'label', label: foreignLabel };
  if (app) return { is: 'own', by: 'app' };
  if (isOtherPod && !hasOwnFence) return { is: 'foreign', by: 'pod' };
  if (isFormer) return { is: 'former' };
  // A fence of another ring responds at the member's address, but that fence did not report the member's name. So the
  // member may still be ours. It may have died, and its address may have been reassigned to the other ring.
  if (hasForeignFence(shown)) return { is: 'unknown', why: 'other_fence' };
  if (outside !== undefined) return { is: 'outside', by: outside };
  if (shown === undefined) return { is: 'unknown', why: 'unseen' };
  if (hasOwnFence) return { is: 'own', by: 'fence' };
  if (shown.hasRecentOwnLabel) return { is: 'own', by: 'label' };
  return { is: 'unknown', why: shown.ambiguous ? 'shared_address' : 'unproven' };
}

/**
 * Returns a function that classifies members and hash ring instances. `evidence` describes only members. So to classify
 * an instance, the function uses the alive member that has the same address and a matching name.
 */
export function ownershipLookup(
  signsOf: (name: string, address: string | undefined) => GossipSigns,
  evidence: readonly Evidence[],
): OwnershipOf {
  const rows = new Map<string, Evidence>();
  for (const row of evidence.filter(isAliveOrSuspect)) {
    for (const id of instanceIds(row.name as string)) rows.set(`${row.address} ${id}`, row);
  }
  return (name, address, port) => {
    const row = rows.get(`${address} ${name}`);
    const isSame = port === undefined || (row?.name === name && row.port === port);
    const signs = signsOf(name, address);
    return isSame ? ownershipOf(signs, row) : ownershipOf({ ...signs, app: false }, undefined);
  };
}

export function hasForeignFence(shown: Pick<Evidence, 'fence'> | undefined): boolean {
  return shown?.fence?.outcome === 'unknown' && shown.fence.problem === 'other_cluster';
}

/**
 * Whether the member belongs to another ring. If so, a stage change may go ahead even if it blocks the member. The
 * member's cluster label or its fence must prove that it is foreign, or quarantine must have marked it for removal.
 * Having the name and address of another ring's pod is not enough by itself.
 */
export function isForeignMember(row: Evidence): boolean {
  const ownership = ownershipOf(row, row);
  return ownership.isStripped || (ownership.is === 'foreign' && ownership.by !== 'pod');
}

/**
 * Like `isForeignMember`, but a foreign cluster label counts even if the member seems to be one of our pods. A list of
 * pods can be stale, so use this wherever the result could allow more traffic.
 */
export function mayBeForeignMember(row: Evidence): boolean {
  return row.foreignLabel !== undefined || isForeignMember(row);
}

/** Whether the member's address belongs to another ring, even if the member itself may have been ours. */
export function isAtForeignAddress(row: Evidence): boolean {
  return isForeignMember(row) || hasForeignFence(row);
}

/** Whether a member belongs to this ring, in the form that the API and the metrics use. */
export interface Belonging {
  readonly belongs: 'own' | 'foreign' | 'unknown';
  /** A sentence that gives the reason for `belongs`. Any cluster label in it is escaped for display. */
  readonly evidence: string;
}

const SENTENCES = {
  app: "It is this fence's own app.",
  fence: 'Its fence belongs to this ring.',
  label: "It recently sent this ring's cluster label.",
  earlierLabel: "It sent this ring's cluster label earlier, but the latest gossip from its address did not have it.",
  pod: "It has the name and the address of another ring's pod.",
  former: 'It was a member of this ring, but its address is no longer in DNS or the pod list.',
  address: 'Its address is not on the allowlist.',
  name: 'Its name does not match admit.names.',
  unseen: 'No recent traffic was seen from it.',
  unproven: "It has not sent this ring's cluster label, and no fence was found for it.",
  shared_address: 'It shares its address with other members, so its traffic cannot be identified.',
  other_fence: 'The fence at its address belongs to another cluster.',
} as const;

/**
 * Converts a classification for the API and the metrics. `belongs` is `foreign` only if the member's cluster label or
 * its fence proves that it is foreign. Those are the kinds of proof that make Ringfence report merged rings.
 *
 * A cluster label proves ownership for `memory.window`, whereas reports show the label of the member's latest frame
 * (`latestLabel`) beside this sentence. So the sentence says if the two differ.
 */
export function belongingOf(ownership: Ownership, latestLabel?: MemberView['labelState']): Belonging {
  switch (ownership.is) {
    case 'own': {
      const hasStopped = ownership.by === 'label' && (latestLabel === 'none' || latestLabel === 'foreign');
      return { belongs: 'own', evidence: SENTENCES[hasStopped ? 'earlierLabel' : ownership.by] };
    }
    case 'foreign': {
      if (ownership.by === 'pod') return { belongs: 'unknown', evidence: SENTENCES.pod };
      const how = ownership.by === 'fence' ? 'Its fence belongs to' : 'It appeared in gossip labelled';
      return { belongs: 'foreign', evidence: `${how} ${escapeBytes(ownership.label)}.` };
    }
    case 'former':
      return { belongs: 'unknown', evidence: SENTENCES.former };
    case 'outside':
      return { belongs: 'unknown', evidence: SENTENCES[ownership.by] };
    case 'unknown':
      return { belongs: 'unknown', evidence: SENTENCES[ownership.why] };
  }
}
