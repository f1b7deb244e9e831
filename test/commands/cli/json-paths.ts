/** Lists and changes the fields of a JSON value by their paths. */

export function setPath(target: unknown, [key = '', ...rest]: readonly string[], value: unknown): void {
  if (typeof target !== 'object' || target === null) return;
  if (rest.length === 0) Reflect.set(target, key, value);
  else setPath(Reflect.get(target, key), rest, value);
}

/** The paths of all fields in `value`. In a list, only the first row counts. */
export function pathsIn(value: unknown, path: string): string[] {
  if (typeof value !== 'object' || value === null) return [];
  const entries = Object.entries(value).slice(0, Array.isArray(value) ? 1 : undefined);
  return entries.flatMap(([key, field]) => [`${path}.${key}`, ...pathsIn(field, `${path}.${key}`)]);
}
