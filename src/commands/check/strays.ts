/** Names the pods that look as if they gossip, and that no checked ring has. Only their ports speak for that, so they change no verdict. No I/O. */

import { groups } from '../../base/process/group-by.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { APP_LABEL, installationOf } from '../../modes/gateway/known-apps.ts';
import { nameOf } from '../../modes/gateway/survey.ts';
import { someOf } from './some-of.ts';

/** memberlist's default. Alertmanager's 9094 counts only by its name, because Kafka uses that number too. */
const MEMBERLIST_PORT = 7946;
const GOSSIP_PORT_NAME = /gossip|memberlist|serf|cluster-?peer|^mesh-(tcp|udp)$/;

/** The port at which the pod seems to gossip. */
export function likelyGossipPort({ containers }: Pod): number | undefined {
  const listed = containers.flatMap(({ ports }) => ports);
  return listed.find(({ name, port }) => port === MEMBERLIST_PORT || GOSSIP_PORT_NAME.test(name))?.port;
}

/** One sentence for each app. An app with one pod has nobody to gossip with, although its chart lists the port. */
export function straysOf(pods: readonly Pod[]): readonly string[] {
  const appOf = (pod: Pod) => installationOf(pod) ?? `${pod.namespace}/${pod.labels[APP_LABEL] ?? pod.labels['app']}`;
  return groups(pods, appOf)
    .filter((same) => same.length > 1)
    .map((same) => `${someOf(same.map(nameOf))}, at port ${likelyGossipPort(same[0])}.`);
}
