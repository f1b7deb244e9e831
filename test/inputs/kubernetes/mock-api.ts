/** An API server in memory, with lists, watches and failures. It ignores namespaces, and stores no writes. */
import type { Query, WatchEvent, WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { matchesSelector } from '../../../src/inputs/kubernetes/selector.ts';

interface ApiObject {
  readonly metadata: { readonly uid: string; readonly labels?: Readonly<Record<string, string>> };
}

interface OpenWatch {
  readonly resource: string;
  readonly query: Query;
  send(event: WatchEvent | Error): void;
}

const resourceOf = (path: string) => path.split('/').at(-1) as string;
const isSelected = ({ metadata }: ApiObject, { labelSelector = '' }: Query) =>
  matchesSelector(labelSelector, metadata.labels ?? {});

export class MockApi implements WritableApi {
  readonly watches = new Set<OpenWatch>();
  /** The resources, such as `pods`, whose lists never arrive. */
  readonly hanging = new Set<string>();
  send: WritableApi['send'] = async (_method, _path, body) => body;
  readonly #objects = new Map<string, Map<string, ApiObject>>();
  readonly #failures = new Map<string, Error>();

  /** Creates or replaces an object. */
  put(resource: string, object: object): void {
    const stored = object as ApiObject;
    this.#objects.set(resource, (this.#objects.get(resource) ?? new Map()).set(stored.metadata.uid, stored));
    this.#notify(resource, 'MODIFIED', stored);
  }

  delete(resource: string, object: object): void {
    this.#objects.get(resource)?.delete((object as ApiObject).metadata.uid);
    this.#notify(resource, 'DELETED', object as ApiObject);
  }

  /** Fails the open watches and all later requests, until `recover` is called. */
  fail(resource: string, error: Error): void {
    this.#failures.set(resource, error);
    for (const watch of this.watches) if (watch.resource === resource) watch.send(error);
  }

  recover(): void {
    this.#failures.clear();
  }

  async get(path: string, query: Query, take: (object: unknown) => void): Promise<unknown> {
    const resource = this.#reach(path);
    if (this.hanging.has(resource)) await new Promise(() => {});
    for (const object of this.#objects.get(resource)?.values() ?? []) if (isSelected(object, query)) take(object);
    return { metadata: { resourceVersion: '1' }, items: [] };
  }

  async watch(path: string, query: Query, signal?: AbortSignal): Promise<AsyncIterable<WatchEvent>> {
    const queue: (WatchEvent | Error)[] = [];
    let wake = () => {};
    const watch: OpenWatch = {
      resource: this.#reach(path),
      query,
      send: (event) => {
        if (event instanceof Error) this.watches.delete(watch);
        queue.push(event);
        wake();
      },
    };
    this.watches.add(watch);
    signal?.addEventListener('abort', () => watch.send(new Error('aborted')));
    return (async function* () {
      for (;;) {
        while (queue.length === 0) await new Promise<void>((resolve) => (wake = resolve));
        const event = queue.shift() as WatchEvent | Error;
        if (event instanceof Error) throw event;
        yield event;
      }
    })();
  }

  #reach(path: string): string {
    const failure = this.#failures.get(resourceOf(path));
    if (failure !== undefined) throw failure;
    return resourceOf(path);
  }

  #notify(resource: string, type: WatchEvent['type'], stored: ApiObject): void {
    const object = { ...stored, metadata: { resourceVersion: '2', ...stored.metadata } };
    for (const watch of this.watches)
      if (watch.resource === resource && isSelected(object, watch.query)) watch.send({ type, object });
  }
}
