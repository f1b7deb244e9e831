/**
 * Finds the network namespace of a pod of this node. Container runtimes keep a file for each namespace in one directory (/run/netns). The addresses in a
 * namespace tell which pod it belongs to.
 */
import { type FSWatcher, readdirSync, statSync, watch } from 'node:fs';
import { join } from 'node:path';
import type { Clock } from '../../../base/process/clock.ts';

/** How often all namespaces are looked at, ms: a pod may get a further address late, and the directory may report no change. */
const LOOK_INTERVAL_MS = 5_000;
/** How often a new namespace is looked at until it has an address, ms. The pod's containers start right after that. */
const NEW_INTERVAL_MS = 20;
/** How long that goes on, ms. */
const NEW_FOR_MS = 30_000;

export interface Namespaces {
  /** The file of the namespace that has one of these addresses; the latest, if an old one has not gone yet. */
  find(addresses: readonly string[]): string | undefined;
  /** Whether the file that `find` gave is still there. */
  has(file: string): boolean;
  start(): void;
  stop(): void;
}

export interface NamespaceListener {
  /** Called when the result of `find` may have changed. */
  onChange(): void;
  /** Why no namespaces are found, in one line; undefined once they are. */
  onProblem(why: string | undefined): void;
}

interface NamespacesOptions extends NamespaceListener {
  readonly directory: string;
  readonly clock: Clock;
  /** The addresses of the interfaces in a namespace, as formatAddress writes them. Throws when `file` stands for none, or not yet. */
  addressesIn(file: string): readonly string[];
}

interface Found {
  /** Tells a namespace from a later one whose file has the same name. */
  readonly id: string;
  readonly sinceMs: number;
  addresses: readonly string[];
}

export function createNamespaces(options: NamespacesOptions): Namespaces {
  const { directory, clock } = options;
  const found = new Map<string, Found>();
  let problem: string | undefined;
  let watcher: FSWatcher | undefined;
  let cancel = () => {};

  const setProblem = (why: string | undefined) => {
    if (why === problem) return;
    problem = why;
    options.onProblem(why);
  };
  const isNew = ({ addresses, sinceMs }: Found) => addresses.length === 0 && clock.now() - sinceMs < NEW_FOR_MS;

  /** Reads the directory, and the addresses of all namespaces or only of new ones. */
  const look = (all: boolean) => {
    const before = JSON.stringify([...found]);
    const ids = identify(directory);
    setProblem(ids === undefined ? `${directory} cannot be read: no pod of this node can be fenced` : undefined);
    // The namespaces that were found stay known meanwhile, because their pods keep running.
    if (ids === undefined) return;
    for (const [file, { id }] of found) if (ids.get(file) !== id) found.delete(file);
    for (const [file, id] of ids) {
      const known = found.get(file) ?? { id, sinceMs: clock.now(), addresses: [] };
      found.set(file, known);
      if (all || isNew(known)) known.addresses = readAddresses(options, file);
    }
    if (JSON.stringify([...found]) !== before) options.onChange();
  };
  const lookOn = (all: boolean) => {
    cancel();
    look(all);
    cancel = [...found.values()].some(isNew)
      ? clock.after(NEW_INTERVAL_MS, () => lookOn(false))
      : clock.after(LOOK_INTERVAL_MS, () => lookOn(true));
  };

  return {
    find(addresses) {
      const fits = [...found].filter(([, one]) => one.addresses.some((address) => addresses.includes(address)));
      return fits.sort(([, a], [, b]) => b.sinceMs - a.sinceMs)[0]?.[0];
    },
    has: (file) => found.has(file),
    start() {
      lookOn(true);
      try {
        watcher = watch(directory, () => lookOn(false));
        // The directory went away: `look` reports it.
        watcher.on('error', () => watcher?.close());
      } catch {
        // Without a watch, polling has to do.
      }
    },
    stop() {
      cancel();
      watcher?.close();
    },
  };
}

/**
 * Whether the directory has the namespace of this process. A gateway runs in a pod, so without it the container runtime keeps the namespaces of pods
 * elsewhere.
 */
export function hasOwnNamespace(directory: string): boolean {
  const own = idOf('/proc/self/ns/net');
  return [...(identify(directory)?.values() ?? [])].some((id) => id === own);
}

/** The files of a directory with what tells each namespace from others; undefined when it cannot be read. */
function identify(directory: string): ReadonlyMap<string, string> | undefined {
  let names: readonly string[];
  try {
    names = readdirSync(directory);
  } catch {
    return undefined;
  }
  const ids = new Map<string, string>();
  for (const name of names) {
    const file = join(directory, name);
    const id = idOf(file);
    if (id !== undefined) ids.set(file, id);
  }
  return ids;
}

function idOf(file: string): string | undefined {
  const stats = statSync(file, { throwIfNoEntry: false });
  return stats && `${stats.dev}:${stats.ino}`;
}

/** Empty also when the file does not stand for a namespace yet: it is made a moment before that. */
function readAddresses({ addressesIn }: NamespacesOptions, file: string): readonly string[] {
  try {
    return addressesIn(file);
  } catch {
    return [];
  }
}
