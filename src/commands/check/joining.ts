/**
 * Advice on the two settings that can prevent members from joining each other: the peers that they dial, and the
 * address that they advertise. No I/O.
 */

import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { AppKind } from './read-pod.ts';
import { someOf } from './some-of.ts';

export const JOIN_SETTINGS: Readonly<Record<AppKind, Record<'join' | 'advertise', string>>> = {
  dskit: { join: 'memberlist.join_members', advertise: 'memberlist.advertise_addr' },
  alertmanager: { join: '--cluster.peer', advertise: '--cluster.advertise-address' },
  cortex_alertmanager: { join: '-alertmanager.cluster.peers', advertise: '-alertmanager.cluster.advertise-address' },
};

/** Returns the message for a ring in which every member lists only itself. */
export function allAloneText(members: readonly { readonly pod: Pod; readonly app: AppKind }[]): string {
  const app = members[0]?.app ?? 'dskit';
  const harm = app === 'dskit' ? '' : ', so each Alertmanager sends its own alert notifications';
  return `Its members have not found each other: ${someOf(members.map(({ pod }) => pod.name))} list only themselves as members${harm}. Set ${JOIN_SETTINGS[app].join} to the peers' addresses. For example, use the name of a headless Service with publishNotReadyAddresses. Open the gossip port for TCP and UDP. Then restart the members one by one.`;
}
