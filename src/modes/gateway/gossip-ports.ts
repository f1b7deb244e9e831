/** Recognises container ports that look like gossip ports, whatever the settings say. No I/O. */

import type { ContainerPort, Pod } from '../../inputs/kubernetes/pod.ts';

/** memberlist's default. Alertmanager's 9094 counts only by its name, because Kafka uses that number too. */
const MEMBERLIST_PORT = 7946;
const GOSSIP_PORT_NAME = /gossip|memberlist|serf|cluster-?peer|^alert-clu|^mesh-(tcp|udp)$/;

/** The listed ports at which the pod seems to gossip. A port that is listed for TCP and for UDP appears twice. */
export function likelyGossipPorts({ containers }: Pick<Pod, 'containers'>): readonly ContainerPort[] {
  const listed = containers.flatMap(({ ports }) => ports);
  return listed.filter(({ name, port }) => port === MEMBERLIST_PORT || GOSSIP_PORT_NAME.test(name));
}
