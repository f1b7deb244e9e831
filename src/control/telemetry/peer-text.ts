/** What is known of a rejected peer besides the reason. */

import { NOT_LISTED_YET } from '../../core/policy/reason.ts';
import { listingOf, type Source } from '../../core/policy/source.ts';
import type { Rejection } from '../../proxy/contract.ts';

/** One line, escaped; undefined where there is nothing to say. */
export type PeerText = (rejection: {
  readonly peer: Pick<Rejection['peer'], 'address'>;
  readonly unlisted?: boolean;
}) => string | undefined;

/** For fences that know their peers by DNS. */
export const dnsText: PeerText = ({ unlisted }) => (unlisted === true ? NOT_LISTED_YET : undefined);

const podsText: PeerText = ({ peer, unlisted }) =>
  unlisted === true ? `${peer.address} is not a pod that admit.pods selects` : undefined;

const bothText: PeerText = ({ peer, unlisted }) =>
  unlisted === true ? `${peer.address} is neither in DNS nor a pod that admit.pods selects` : undefined;

/** For a fence outside of a gateway. */
export function peerTextOf(sources: readonly Source[]): PeerText {
  return { dns: dnsText, pods: podsText, both: bothText }[listingOf(sources)];
}
