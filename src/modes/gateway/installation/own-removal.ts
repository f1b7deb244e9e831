/**
 * Watches whether this gateway's DaemonSet or namespace is being deleted. Only watches can tell: an uninstall deletes
 * the gateway's RBAC permissions at the same time, but an open watch outlives them. A failed request is never evidence.
 */
import { fieldsOf, listOf, textOf } from '../../../inputs/kubernetes/fields.ts';
import { createWatch, type Watch, type WatchOptions } from '../../../inputs/kubernetes/watch.ts';
import type { GatewayInstallation } from './other-gateways.ts';

interface Lifecycle {
  readonly uid: string;
  readonly isDeleting: boolean;
  /** Whether it is being deleted with `--cascade=orphan`, so that its pods keep running. */
  readonly isOrphaning: boolean;
  /** The DaemonSet that owns it. */
  readonly owner: { readonly name: string; readonly uid: string } | undefined;
}

export class OwnRemovalWatch {
  readonly #options: WatchOptions;
  readonly #namespaceName: string;
  readonly #namespace: Watch<Lifecycle>;
  readonly #pod: Watch<Lifecycle>;
  /** Watches the pod's owner. Kustomize can rename the DaemonSet without the gateway knowing. */
  #daemonSet: Watch<Lifecycle> | undefined;
  #owner: Lifecycle['owner'];
  #orphaningUid: string | undefined;

  constructor({ namespace, pod }: GatewayInstallation, options: WatchOptions) {
    this.#options = options;
    this.#namespaceName = namespace;
    this.#namespace = this.#watch('/api/v1/namespaces', namespace);
    this.#pod = this.#watch(`/api/v1/namespaces/${namespace}/pods`, pod);
  }

  /** False again if the DaemonSet is recreated. */
  isRemoved(): boolean {
    if (this.#namespace.objects().some(({ isDeleting }) => isDeleting)) return true;
    if (this.#owner === undefined || this.#owner.uid === this.#orphaningUid) return false;
    return this.#daemonSet?.synced() === true && this.#daemonSet.objects().every(({ isDeleting }) => isDeleting);
  }

  start(): void {
    this.#namespace.start();
    this.#pod.start();
  }

  stop(): void {
    for (const watch of [this.#namespace, this.#pod, this.#daemonSet]) watch?.stop();
  }

  #watch(path: string, name: string): Watch<Lifecycle> {
    const collection = { path, query: { fieldSelector: `metadata.name=${name}` }, read: readLifecycle };
    return createWatch([collection], { ...this.#options, onChange: () => this.#update() });
  }

  /** Another DaemonSet can adopt an orphaned pod. Only a list from after that shows whether it exists. */
  #setOwner(owner: Lifecycle['owner']): void {
    if (owner?.uid === this.#owner?.uid) return;
    this.#owner = owner;
    this.#daemonSet?.stop();
    this.#daemonSet = owner && this.#watch(`/apis/apps/v1/namespaces/${this.#namespaceName}/daemonsets`, owner.name);
    this.#daemonSet?.start();
  }

  #update(): void {
    // A force-deleted pod runs on for a moment, so it keeps its last owner.
    for (const { owner } of this.#pod.objects()) this.#setOwner(owner);
    // An orphaned pod also loses its owner, but the pod's watch may report that late.
    for (const { uid, isOrphaning } of this.#daemonSet?.objects() ?? []) if (isOrphaning) this.#orphaningUid = uid;
    this.#options.onChange();
  }
}

function readLifecycle(object: unknown): Lifecycle | undefined {
  const { uid, deletionTimestamp, finalizers, ownerReferences } = fieldsOf(fieldsOf(object)['metadata']);
  if (typeof uid !== 'string') return undefined;
  const isDeleting = typeof deletionTimestamp === 'string';
  const owner = listOf(ownerReferences)
    .map(fieldsOf)
    .find(({ apiVersion, kind }) => apiVersion === 'apps/v1' && kind === 'DaemonSet');
  return {
    uid,
    isDeleting,
    isOrphaning: isDeleting && listOf(finalizers).includes('orphan'),
    owner: owner && { name: textOf(owner['name']), uid: textOf(owner['uid']) },
  };
}
