/**
 * Caches the result of `compute` for each object until that object is garbage collected. The object must not be
 * modified after the first call.
 */
export function memoize<Key extends object, Value>(compute: (key: Key) => Value): (key: Key) => Value {
  const results = new WeakMap<Key, Value>();
  return (key) => results.getOrInsertComputed(key, compute);
}
