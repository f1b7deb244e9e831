/** Names two settings that keep members from joining each other: whom they dial, and which address they advertise. No I/O. */

import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { type Finding, findingOf } from './finding.ts';
import type { Advertised, AppName } from './read-pod.ts';
import { someOf } from './some-of.ts';

const SETTINGS: Readonly<Record<AppName, Record<'join' | 'advertise', string>>> = {
  dskit: { join: 'memberlist.join_members', advertise: 'memberlist.advertise_addr' },
  alertmanager: { join: '--cluster.peer', advertise: '--cluster.advertise-address' },
  cortex_alertmanager: { join: '-alertmanager.cluster.peers', advertise: '-alertmanager.cluster.advertise-address' },
};

/** The words for a ring in which every member lists only itself. */
export function allAloneText(members: readonly { readonly pod: Pod; readonly app: AppName }[]): string {
  const app = members[0]?.app ?? 'dskit';
  const harm = app === 'dskit' ? '' : ', so each sends its own notifications';
  return `Its members have not found each other: ${someOf(members.map(({ pod }) => pod.name))} list only themselves${harm}. Let ${SETTINGS[app].join} name the others, as through a headless Service that also publishes pods that are not ready, and open the gossip port for TCP and UDP. Then restart them one by one.`;
}

/**
 * For the pods that advertise an address which they do not have, in a ring of several. NAT may lead from such an address to the pod. So it is wrong only
 * if no other host can dial it, or if its member is alone.
 */
export function wrongAddresses(all: readonly (Advertised & { readonly pod: Pod })[]): readonly Finding[] {
  const wrong = all.filter(({ address, isAlone }) => isAlone || isHostLocal(address));
  if (wrong[0] === undefined) return [];
  const who = someOf(wrong.map(({ pod, address }) => `${pod.name} advertises ${address}`));
  const cure = `Set ${SETTINGS[wrong[0].app].advertise} to the pod's own address (status.podIP).`;
  return [findingOf('wrong_address', `A member cannot be reached at an address that is not its own: ${who}. ${cure}`)];
}
