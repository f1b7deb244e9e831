/** Finds an installation by whatever the cluster has left of it. */

import { fieldsOf, listOf, textOf, textsOf } from '../../../inputs/kubernetes/fields.ts';
import { type InstallationName, offServiceNameOf } from '../../../inputs/kubernetes/off-switch.ts';
import { type Collection, listAll } from '../../../inputs/kubernetes/watch.ts';
import { APP_NAME_LABEL, RELEASE_LABEL } from '../../../modes/gateway/known-apps.ts';
import { INSTALLATIONS } from '../../check/recorded-installation.ts';
import {
  type ClusterApi,
  getObject,
  ignoreStatus,
  installationNameOf,
  listAllGateways,
  type RemovalTarget,
} from '../../cli/removal/installation.ts';
import type { GatewayFilter } from '../installation.ts';
import { pluginError } from '../messages.ts';

/** The namespace and the release that the documentation installs. */
const USUAL: InstallationName = { namespace: 'ringfence', release: 'ringfence' };

export interface FoundInstallation extends RemovalTarget {
  readonly hasGateways: boolean;
  /** False if only the flags and the defaults name it. */
  readonly hasTraces: boolean;
}

/** Rejects with a CliError if several installations match. */
export async function findRemains(api: ClusterApi, filter: GatewayFilter): Promise<FoundInstallation> {
  const assumed = { namespace: filter.namespace ?? USUAL.namespace, release: filter.release ?? USUAL.release };
  const matches = ({ namespace, release }: InstallationName) =>
    namespace === (filter.namespace ?? namespace) && release === (filter.release ?? release);
  const list = async <T extends InstallationName & { readonly uid: string }>(collection: Collection<T>) =>
    ((await listAll(api, [collection]).catch(ignoreStatus(403))) ?? []).filter(matches);
  const read = (object: unknown) => nameOf(object, assumed.release);

  const recorded = await list(INSTALLATIONS);
  const gateways = (await listAllGateways(api)).filter((pod) => matches(installationNameOf(pod)));
  let names: readonly InstallationName[] = [...recorded, ...gateways.map(installationNameOf)];
  // A tenant can create these two, so they count only if nothing else is left.
  if (names.length === 0)
    names = await list({
      path: '/apis/apps/v1/daemonsets',
      query: { labelSelector: `${APP_NAME_LABEL}=ringfence` },
      read,
    });
  if (names.length === 0) {
    const fieldSelector = `metadata.name=${offServiceNameOf(assumed.release)}`;
    names = await list({ path: '/api/v1/services', query: { fieldSelector }, read });
  }
  const choices = new Set(names.map(({ namespace, release }) => `-n ${namespace} --release ${release}`));
  if (choices.size > 1) throw pluginError(`the cluster has several installations. Use ${[...choices].join(', or ')}`);

  const { namespace, release } = names[0] ?? assumed;
  const daemonSet = await getObject(api, `/apis/apps/v1/namespaces/${namespace}/daemonsets/${release}`);
  const template = readTemplate(daemonSet);
  const [record] = recorded;
  // Without the chart's ClusterRoleBinding, trust a DaemonSet only in the namespace that the user expects.
  const trusted = namespace === assumed.namespace ? template : undefined;
  const source = record?.image === undefined ? trusted : record;
  return {
    namespace,
    release,
    image: source?.image,
    netnsDir: source?.netnsDir,
    pullSecrets: source?.pullSecrets,
    serviceAccount: template.serviceAccount,
    // The DaemonSet may have another name, or may have orphaned its pods.
    hasGateways: daemonSet !== undefined || gateways.some(({ leaving }) => !leaving),
    hasTraces: names.length > 0,
  };
}

function nameOf(object: unknown, defaultRelease: string): InstallationName & { readonly uid: string } {
  const { uid, namespace, labels } = fieldsOf(fieldsOf(object)['metadata']);
  return { uid: textOf(uid), namespace: textOf(namespace), release: textsOf(labels)[RELEASE_LABEL] ?? defaultRelease };
}

function readTemplate(daemonSet: unknown): Omit<RemovalTarget, keyof InstallationName> {
  const { spec } = fieldsOf(fieldsOf(fieldsOf(daemonSet)['spec'])['template']);
  const { containers, volumes, imagePullSecrets, serviceAccountName } = fieldsOf(spec);
  const named = (items: unknown, wanted: string) =>
    listOf(items)
      .map(fieldsOf)
      .find(({ name }) => name === wanted);
  return {
    image: textOf(named(containers, 'gateway')?.['image']) || undefined,
    netnsDir: textsOf(named(volumes, 'netns')?.['hostPath'])['path'],
    pullSecrets: listOf(imagePullSecrets).map((secret) => textOf(fieldsOf(secret)['name'])),
    serviceAccount: textOf(serviceAccountName) || undefined,
  };
}
