/** Finds the namespace of a pod under review. */
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import {
  createNamespaceWatch,
  listNamespaces,
  type Namespace,
  type NamespaceWatch,
} from '../../inputs/kubernetes/namespace-watch.ts';
import type { WatchOptions } from '../../inputs/kubernetes/watch.ts';

/** The timeout of one request to the API server. It is well below the 10 s that the API server waits for the review. */
export const NAMESPACE_TIMEOUT_MS = 3_000;

export interface NamespaceLookup extends Omit<NamespaceWatch, 'namespaces'> {
  /**
   * Looks up a namespace. Namespaces are often created or labelled just before their pods, so the watch's cached copy
   * may be missing or stale. This method returns the cached copy if `isCurrent` accepts it, and otherwise queries the
   * API server. On failure, rejects with an ApiError.
   */
  find(name: string, isCurrent: (known: Namespace) => boolean): Promise<Namespace>;
}

export function createNamespaceLookup(options: Omit<WatchOptions, 'onChange'>): NamespaceLookup {
  const { namespaces, ...watch } = createNamespaceWatch({ ...options, namespaces: [], onChange() {} });
  return {
    ...watch,
    async find(name, isCurrent) {
      const known = namespaces().find((one) => one.name === name);
      if (known !== undefined && isCurrent(known)) return known;
      const limit = new AbortController();
      const timeoutMessage = `the API server did not return the namespace ${name} within ${NAMESPACE_TIMEOUT_MS / 1_000} s`;
      const cancel = options.clock.after(NAMESPACE_TIMEOUT_MS, () => limit.abort(new ApiError(timeoutMessage)));
      const [found] = await listNamespaces(options.api, [name], limit.signal).finally(cancel);
      if (found === undefined) throw new ApiError(`the namespace ${name} does not exist`);
      return found;
    },
  };
}
