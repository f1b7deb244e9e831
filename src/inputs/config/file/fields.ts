/** Looks up a path, either in the configuration's schema or in the values of a configuration file. */
import type { Path } from '../problem.ts';
import { configJsonSchema } from '../schema.ts';

/** A part of the JSON Schema. */
export interface Field {
  readonly type?: string;
  readonly enum?: readonly string[];
  readonly pattern?: string;
  readonly minItems?: number;
  readonly required?: readonly string[];
  readonly items?: Field;
  readonly properties?: Readonly<Record<string, Field>>;
}

/** Built on first use, because a file that is valid as written does not need it. */
let root: Field | undefined;

export function fieldAt(path: Path): Field {
  root ??= configJsonSchema() as Field;
  return path.reduce<Field>(
    (field, part) => (typeof part === 'number' ? field.items : field.properties?.[part]) ?? {},
    root,
  );
}

/** Whether the setting is an `address:port`. */
export function isEndpoint(path: Path): boolean {
  return path.at(-1) === 'listen' || path.at(-1) === 'address';
}

/** Returns the file's value at `path`, or undefined if it is not set. */
export function valueAt(file: unknown, path: Path): unknown {
  let node = file;
  for (const part of path) {
    if (node === null || typeof node !== 'object' || !Object.hasOwn(node, part)) return undefined;
    node = (node as Record<string | number, unknown>)[part];
  }
  return node;
}
