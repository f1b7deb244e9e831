/** The detail about a peer that accompanies a rejection reason, such as that it is not in DNS. */

import { NOT_LISTED_YET } from '../../core/policy/reason.ts';
import { listingOf, type Source } from '../../core/policy/source.ts';
import type { Rejection } from '../../proxy/contract.ts';

/** Returns extra detail about a rejected peer, as one escaped line. Returns undefined if there is no such detail. */
export type PeerText = (rejection: {
  readonly peer: Pick<Rejection['peer'], 'address'>;
  readonly unlisted?: boolean;
}) => string | undefined;

/** For fences that discover their peers through DNS. */
export const dnsText: PeerText = ({ unlisted }) => (unlisted === true ? NOT_LISTED_YET : undefined);

const podsText: PeerText = ({ peer, unlisted }) =>
  unlisted === true ? `${peer.address} is not a pod that admit.pods selects` : undefined;

const bothText: PeerText = ({ peer, unlisted }) =>
  unlisted === true ? `${peer.address} is not in DNS, and is not a pod that admit.pods selects` : undefined;

/** For a fence that does not run in a gateway. */
export function peerTextOf(sources: readonly Source[]): PeerText {
  return { dns: dnsText, pods: podsText, both: bothText }[listingOf(sources)];
}
