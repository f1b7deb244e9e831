/** Recognises container ports that look like gossip ports, regardless of the settings. No I/O. */

import type { ContainerPort, Pod } from './pod.ts';

/**
 * memberlist's default port. Alertmanager's 9094 is recognised only by its name, because Kafka uses that number too.
 */
const MEMBERLIST_PORT = 7946;
const GOSSIP_PORT_NAME = /gossip|memberlist|serf|cluster-?peer|^alert-clu|^mesh-(tcp|udp)$/;

/**
 * Returns the container ports on which the pod appears to gossip. A port that is listed for both TCP and UDP appears
 * twice.
 */
export function likelyGossipPorts({ containers }: Pick<Pod, 'containers'>): readonly ContainerPort[] {
  const listed = containers.flatMap(({ ports }) => ports);
  return listed.filter(({ name, port }) => port === MEMBERLIST_PORT || GOSSIP_PORT_NAME.test(name));
}
