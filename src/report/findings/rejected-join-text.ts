/** The text of the finding `join_rejected`. */
import { shellWord } from '../../core/protocol/codec/text.ts';
import type { Headline } from './row.ts';
import { nameList } from './words.ts';

/** What an app has tried to join: another ring, a Service's pods that no gateway selects, or an unknown address. */
export type JoinTarget = { readonly kind: 'ring' | 'service'; readonly name: string } | { readonly kind: 'address' };

interface RejectedJoinFacts {
  readonly ring: string;
  readonly target: JoinTarget;
  /** The dialled addresses. */
  readonly who: readonly string[];
}

export function rejectedJoinText({ ring, target, who }: RejectedJoinFacts): Headline {
  const addresses = nameList(who);
  const toStop = "Otherwise, remove the peer from the app's join addresses, and restart the members.";
  return {
    head: `Ringfence blocks ${ring} from joining ${targetText(target, addresses)}`,
    text: `${howToAllow(ring, target, addresses)} ${toStop}`,
    short: 'Join rejected',
  };
}

function targetText(target: JoinTarget, addresses: string): string {
  if (target.kind === 'address') return addresses;
  return target.kind === 'ring' ? target.name : `the pods of the Service ${target.name}`;
}

function howToAllow(ring: string, target: JoinTarget, addresses: string): string {
  const asOneRing = `Its app dialled ${addresses}. If the two releases should be one ring, as in a chart migration,`;
  switch (target.kind) {
    case 'ring':
      return `${asOneRing} add the annotation ringfence.dev/cluster=${shellWord(target.name)} to the pod templates of ${ring}.`;
    case 'service':
      return `${asOneRing} set the GossipRing's spec.stage to observe until the other release is gone, and restart one member.`;
    case 'address':
      return "Its app dialled a peer that is not one of its pods. To allow members outside the cluster, add them to the GossipRing's spec.admit.cidrs, and restart one member. If they have no fences, also set spec.stage to accept.";
  }
}
