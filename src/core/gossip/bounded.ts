/**
 * Size-limited tables for data that untrusted peers can supply. Lookups, insertions and evictions take constant time.
 */

/**
 * A table that evicts its least recently used entry. A protected entry is evicted only to store another protected
 * entry, so a flood of unconfirmed names cannot displace a confirmed member.
 */
export class BoundedTable<V> {
  readonly #limit: number;
  readonly #others = new LruMap<V>();
  readonly #protected = new LruMap<V>();
  #evictions = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get size(): number {
    return this.#others.size + this.#protected.size;
  }

  /** The number of entries that were evicted, or not stored because the table was full. */
  get evictions(): number {
    return this.#evictions;
  }

  get(key: string): V | undefined {
    return this.#protected.get(key) ?? this.#others.get(key);
  }

  has(key: string): boolean {
    return this.#protected.has(key) || this.#others.has(key);
  }

  /** Stores `value` as the newest entry. A protected entry stays protected. Returns false if the table was full. */
  put(key: string, value: V, isProtected: boolean): boolean {
    const tier = isProtected || this.#protected.has(key) ? this.#protected : this.#others;
    const known = tier.has(key) || this.#others.delete(key);
    if (!known && !this.#evictIfFull(isProtected)) return false;
    tier.set(key, value);
    return true;
  }

  delete(key: string): boolean {
    return this.#protected.delete(key) || this.#others.delete(key);
  }

  /** Removes every entry for which `isOver` returns true, without counting it as evicted. */
  prune(isOver: (value: V) => boolean): void {
    this.#others.prune(isOver);
    this.#protected.prune(isOver);
  }

  /**
   * Returns the values in a new array. It is not a generator, because tables with thousands of entries are iterated
   * every second, and a generator would allocate an object for each step.
   */
  values(): V[] {
    return this.#protected.values().concat(this.#others.values());
  }

  #evictIfFull(isProtected: boolean): boolean {
    if (this.size < this.#limit) return true;
    this.#evictions++;
    if (this.#others.size === 0 && !isProtected) return false;
    const tier = this.#others.size > 0 ? this.#others : this.#protected;
    tier.delete(tier.oldestKey() ?? '');
    return true;
  }
}

interface Node<V> {
  readonly key: string;
  value: V;
  older: Node<V> | undefined;
  newer: Node<V> | undefined;
}

/**
 * A map ordered by the time at which each entry was last set.
 *
 * A plain Map could keep that order if each entry were deleted and set again, but that makes the Map keep rebuilding
 * its hash table. Finding the oldest entry is then costly either way: a long-lived iterator keeps every earlier table
 * in memory, and a new iterator has to skip all the deleted entries at the front. So this class uses a linked list.
 */
export class LruMap<V> {
  readonly #nodes = new Map<string, Node<V>>();
  #oldest: Node<V> | undefined;
  #newest: Node<V> | undefined;

  get size(): number {
    return this.#nodes.size;
  }

  get(key: string): V | undefined {
    return this.#nodes.get(key)?.value;
  }

  has(key: string): boolean {
    return this.#nodes.has(key);
  }

  oldest(): V | undefined {
    return this.#oldest?.value;
  }

  oldestKey(): string | undefined {
    return this.#oldest?.key;
  }

  set(key: string, value: V): void {
    const known = this.#nodes.get(key);
    if (known === undefined) {
      const node = { key, value, older: undefined, newer: undefined };
      this.#nodes.set(key, node);
      this.#append(node);
      return;
    }
    known.value = value;
    if (known === this.#newest) return;
    this.#unlink(known);
    this.#append(known);
  }

  delete(key: string): boolean {
    const node = this.#nodes.get(key);
    if (node === undefined) return false;
    this.#nodes.delete(key);
    this.#unlink(node);
    return true;
  }

  /** Returns a new array, oldest entry first. */
  values(): V[] {
    const all: V[] = [];
    for (let node = this.#oldest; node !== undefined; node = node.newer) all.push(node.value);
    return all;
  }

  prune(isOver: (value: V) => boolean): void {
    for (let node = this.#oldest; node !== undefined; node = node.newer) if (isOver(node.value)) this.delete(node.key);
  }

  #append(node: Node<V>): void {
    node.older = this.#newest;
    node.newer = undefined;
    if (this.#newest === undefined) this.#oldest = node;
    else this.#newest.newer = node;
    this.#newest = node;
  }

  #unlink({ older, newer }: Node<V>): void {
    if (older === undefined) this.#oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
  }
}
