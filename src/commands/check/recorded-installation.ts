/** Reads what the chart records on its ClusterRoleBinding, which outlives the gateways' namespace. No I/O. */

import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import type { InstallationName } from '../../inputs/kubernetes/off-switch.ts';
import { readAnnotations } from '../../inputs/kubernetes/pod.ts';
import type { Collection } from '../../inputs/kubernetes/watch.ts';
import { APP_NAME_LABEL } from '../../modes/gateway/members/known-apps.ts';

export interface RecordedInstallation extends InstallationName {
  readonly uid: string;
  readonly image: string | undefined;
  readonly netnsDir: string | undefined;
  readonly pullSecrets: readonly string[];
}

/** Only an administrator can write a ClusterRoleBinding, so its image may run with a gateway's privileges. */
export const INSTALLATIONS: Collection<RecordedInstallation> = {
  path: '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings',
  query: { labelSelector: `${APP_NAME_LABEL}=ringfence` },
  read: readInstallation,
};

function readInstallation(object: unknown): RecordedInstallation {
  const { metadata, subjects } = fieldsOf(object);
  const { uid, name, annotations } = fieldsOf(metadata);
  const recorded = readAnnotations(annotations);
  return {
    uid: textOf(uid),
    release: textOf(name),
    namespace: textOf(fieldsOf(listOf(subjects)[0])['namespace']),
    image: recorded['image'],
    netnsDir: recorded['netns-dir'],
    pullSecrets: textOf(recorded['pull-secrets'])
      .split(' ')
      .filter((secret) => secret !== ''),
  };
}
