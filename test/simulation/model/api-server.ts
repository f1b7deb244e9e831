/** The objects of the Kubernetes API server, with resource versions and watches. It validates no schema and checks no permissions. */

import { isDeepStrictEqual } from 'node:util';
import { fieldsOf } from '../../../src/inputs/kubernetes/fields.ts';

export interface ApiObject {
  readonly metadata: {
    readonly name: string;
    readonly namespace?: string | undefined;
    readonly uid?: string;
    readonly resourceVersion?: string;
    readonly generation?: number;
    readonly creationTimestamp?: string;
    readonly labels?: Readonly<Record<string, string>>;
  };
  readonly spec?: unknown;
  readonly status?: unknown;
}

export interface ObjectKey {
  /** The plural, such as `pods`. */
  readonly resource: string;
  readonly namespace?: string | undefined;
  readonly name: string;
}

export interface Change {
  readonly type: 'ADDED' | 'MODIFIED' | 'DELETED';
  readonly resource: string;
  readonly object: ApiObject;
  /** The object before this change. Undefined if it is new. */
  readonly previous: ApiObject | undefined;
}

export class ApiServer {
  readonly #objects = new Map<string, Change>();
  /** The change at index N has the resource version N + 1. */
  readonly #history: Change[] = [];
  readonly #watchers = new Set<(change: Change) => void>();

  get version(): number {
    return this.#history.length;
  }

  get(key: ObjectKey): ApiObject | undefined {
    return this.#objects.get(textOf(key))?.object;
  }

  list(resource: string): readonly ApiObject[] {
    return [...this.#objects.values()].filter((change) => change.resource === resource).map(({ object }) => object);
  }

  /** The last state of each object that has been deleted. */
  listDeleted(resource: string): readonly ApiObject[] {
    const deletions = this.#history.filter((change) => change.type === 'DELETED' && change.resource === resource);
    return deletions.map(({ object }) => object);
  }

  create(resource: string, object: ApiObject): ApiObject {
    const creationTimestamp = new Date(Date.now()).toISOString();
    const metadata = { ...object.metadata, uid: `uid-${this.version + 1}`, generation: 1, creationTimestamp };
    return this.#record('ADDED', resource, { ...object, metadata });
  }

  /** Applies a JSON merge patch. Undefined if there is no such object. */
  patch(key: ObjectKey, patch: object): ApiObject | undefined {
    const before = this.get(key);
    if (before === undefined) return undefined;
    const after = merge(before, patch) as ApiObject;
    const generation = (before.metadata.generation ?? 0) + (isDeepStrictEqual(before.spec, after.spec) ? 0 : 1);
    return this.#record('MODIFIED', key.resource, { ...after, metadata: { ...after.metadata, generation } });
  }

  replaceStatus(key: ObjectKey, status: unknown): ApiObject | undefined {
    const before = this.get(key);
    return before && this.#record('MODIFIED', key.resource, { ...before, status });
  }

  delete(key: ObjectKey): ApiObject | undefined {
    const before = this.get(key);
    return before && this.#record('DELETED', key.resource, before);
  }

  /** Reports every change after `version`, until the returned function is called. */
  watch(version: number, onChange: (change: Change) => void): () => void {
    for (const change of this.#history.slice(version)) onChange(change);
    this.#watchers.add(onChange);
    return () => this.#watchers.delete(onChange);
  }

  #record(type: Change['type'], resource: string, written: ApiObject): ApiObject {
    const metadata = { ...written.metadata, resourceVersion: `${this.version + 1}` };
    const object: ApiObject = JSON.parse(JSON.stringify({ ...written, metadata }));
    const key = textOf({ resource, namespace: metadata.namespace, name: metadata.name });
    const change = { type, resource, object, previous: this.#objects.get(key)?.object };
    if (type === 'DELETED') this.#objects.delete(key);
    else this.#objects.set(key, change);
    this.#history.push(change);
    for (const onChange of this.#watchers) onChange(change);
    return object;
  }
}

function textOf({ resource, namespace = '', name }: ObjectKey): string {
  return `${resource}/${namespace}/${name}`;
}

/** RFC 7386. */
function merge(target: unknown, patch: unknown): unknown {
  if (typeof patch !== 'object' || patch === null || Array.isArray(patch)) return patch;
  const merged = { ...fieldsOf(target) };
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete merged[key];
    else if (value !== undefined) merged[key] = merge(merged[key], value);
  }
  return merged;
}
