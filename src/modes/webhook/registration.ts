/** Watches the webhook's MutatingWebhookConfiguration, and writes its caBundle. */
import type { X509Certificate } from 'node:crypto';
import type { WritableApi } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import { listPods } from '../../inputs/kubernetes/pod-watch.ts';
import { type Collection, listAll } from '../../inputs/kubernetes/watch.ts';
import { withValue } from '../sidecar/changes.ts';
import { desiredBundle } from './ca-bundle.ts';

const PATH = '/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations';
const FIELD_MANAGER = 'ringfence-webhook';
/** The label in the chart's webhook/_helpers.tpl. */
const REPLICA_SELECTOR = 'app.kubernetes.io/name=ringfence-webhook';

export interface ReplicaIdentity {
  /** The name of the MutatingWebhookConfiguration, and of the webhook's Service. */
  readonly registration: string;
  readonly namespace: string;
  readonly pod: string;
}

interface Registration {
  readonly uid: string;
  readonly resourceVersion: string;
  readonly managedFields: readonly unknown[];
  readonly webhooks: readonly unknown[];
}

export function registrationNamed(name: string): Collection<Registration> {
  return { path: PATH, query: { fieldSelector: `metadata.name=${name}` }, read: readRegistration };
}

/**
 * Makes the API server trust this replica's certificates, and removes those that no replica serves. Rejects with an
 * ApiError, whose status is 409 if someone else has changed the object meanwhile.
 */
export async function publishCertificates(
  api: WritableApi,
  { registration: name, namespace, pod }: ReplicaIdentity,
  ownCertificates: readonly X509Certificate[],
): Promise<void> {
  let [registration] = await listAll(api, [registrationNamed(name)]);
  if (registration === undefined) throw new ApiError(`the MutatingWebhookConfiguration ${name} does not exist`);
  const replicas = await listPods(api, [REPLICA_SELECTOR], [namespace]);
  // The other replicas would keep removing the certificates of a pod that they cannot see.
  if (!replicas.some((replica) => replica.name === pod && !replica.finished))
    throw new ApiError(`there is no pod ${namespace}/${pod} with the label ${REPLICA_SELECTOR}`);

  const patch = async (body: object): Promise<Registration> =>
    readRegistration(await api.send('PATCH', `${PATH}/${name}?fieldManager=${FIELD_MANAGER}`, body));
  const bundles = registration.webhooks.map((entry) => textOf(fieldsOf(fieldsOf(entry)['clientConfig'])['caBundle']));
  const desired = desiredBundle({ bundles, replicas, ownPod: pod, ownCertificates });
  if (bundles.some((bundle) => bundle !== desired)) {
    const webhooks = registration.webhooks.map((entry) => withValue(entry, ['clientConfig', 'caBundle'], desired));
    registration = await patch({ metadata: { resourceVersion: registration.resourceVersion }, webhooks });
  }
  // Give up the ownership of the field. Otherwise a server-side apply that sets it, as a Helm rollback can, would fail
  // with a conflict. The API server records the owner after it has applied a patch, so this takes a second one.
  const managedFields = registration.managedFields.filter((entry) => fieldsOf(entry)['manager'] !== FIELD_MANAGER);
  if (managedFields.length < registration.managedFields.length)
    await patch({ metadata: { resourceVersion: registration.resourceVersion, managedFields } });
}

function readRegistration(object: unknown): Registration {
  const { metadata, webhooks } = fieldsOf(object);
  const { uid, resourceVersion, managedFields } = fieldsOf(metadata);
  return {
    uid: textOf(uid),
    resourceVersion: textOf(resourceVersion),
    managedFields: listOf(managedFields),
    webhooks: listOf(webhooks),
  };
}
