/** Watches objects in a list of namespaces. A request can cover only one namespace, or all of them. */
import { fieldsOf, textOf } from './fields.ts';
import { type Collection, createWatch, type Watch, type WatchOptions } from './watch.ts';

/**
 * Every watch costs the API server a connection, and a gateway needs a dozen for each namespace. With more namespaces
 * than this, it watches the whole cluster and ignores the objects of other namespaces.
 */
export const SEPARATE_NAMESPACES_MAX = 3;

export interface InNamespaces extends WatchOptions {
  /** The namespaces to watch, or empty for the whole cluster. */
  readonly namespaces: readonly string[];
}

interface NamespacedWatchOptions extends WatchOptions {
  /** Whether a cluster can have many objects of this kind. It applies only to a watch of the whole cluster. */
  readonly mayBeLarge?: boolean;
}

/** An empty list of namespaces stands for the whole cluster, both in `namespaces` and for `collectionsIn`. */
export function createNamespacedWatch<T extends { readonly uid: string }>(
  namespaces: readonly string[],
  collectionsIn: (namespaces: readonly string[]) => readonly Collection<T>[],
  { mayBeLarge = false, ...options }: NamespacedWatchOptions,
): Watch<T> {
  const names = new Set(namespaces);
  const clusterWide = collectionsIn([]).map((all): Collection<T> => ({ ...all, mayBeLarge }));
  if (names.size === 0) return createWatch(clusterWide, options);
  const watchSeparately = (): Watch<T> => createWatch(collectionsIn([...names]), options);
  if (names.size <= SEPARATE_NAMESPACES_MAX) return watchSeparately();

  const filtered = clusterWide.map(
    (all): Collection<T> => ({
      ...all,
      read: (object) => (names.has(namespaceOf(object)) ? all.read(object) : undefined),
    }),
  );
  let hasReportedProblem = false;
  let separate: Watch<T> | undefined;
  const wide: Watch<T> = createWatch(filtered, {
    ...options,
    onProblem(why) {
      // RBAC may grant access only to the listed namespaces.
      if (wide.isForbidden()) {
        wide.stop();
        separate = watchSeparately();
        separate.start();
        if (hasReportedProblem) options.onProblem(undefined);
      } else {
        hasReportedProblem = why !== undefined;
        options.onProblem(why);
      }
    },
  });
  const running = (): Watch<T> => separate ?? wide;
  /** The known objects must not disappear while the separate watches list them. */
  const source = (): Watch<T> => (wide.synced() && !running().synced() ? wide : running());
  return {
    start: () => running().start(),
    stop: () => running().stop(),
    objects: () => source().objects(),
    live: () => source().live(),
    synced: () => source().synced(),
    lastAnswerMs: () => source().lastAnswerMs(),
    problem: () => running().problem(),
    isForbidden: () => running().isForbidden(),
    isMissing: () => running().isMissing(),
  };
}

/** Returns the path of a resource in each namespace, or in the whole cluster. `api` is a prefix such as `/api/v1`. */
export function pathsIn(namespaces: readonly string[], api: string, resource: string): readonly string[] {
  if (namespaces.length === 0) return [`${api}/${resource}`];
  return [...new Set(namespaces)].map((name) => `${api}/namespaces/${encodeURIComponent(name)}/${resource}`);
}

/** A Namespace counts as part of itself. */
function namespaceOf(object: unknown): string {
  const { namespace, name } = fieldsOf(fieldsOf(object)['metadata']);
  return textOf(namespace ?? name);
}
