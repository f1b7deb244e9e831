/**
 * Finds the network namespaces of this node's pods. Container runtimes keep a file for each namespace in one directory
 * (/run/netns). The IP addresses in a namespace identify the pod that it belongs to.
 */
import { type FSWatcher, readdirSync, statSync, watch } from 'node:fs';
import { join } from 'node:path';
import type { Clock } from '../../../base/process/clock.ts';

/**
 * The interval between full scans of the network namespaces. Scans are needed because a pod can get an additional
 * address later, and the directory watch can miss changes.
 */
const SCAN_INTERVAL_MS = 5_000;
/**
 * A new network namespace is polled at this interval until it has an address. The interval is short, because the pod's
 * containers start as soon as the address is assigned.
 */
const NEW_NETNS_POLL_MS = 20;
/** How long a new namespace is polled every NEW_NETNS_POLL_MS. */
const NEW_NETNS_PERIOD_MS = 30_000;

export interface NetworkNamespaces {
  /** Returns the path of the namespace that has one of these addresses. If several do, the newest one wins. */
  find(addresses: readonly string[]): string | undefined;
  /** Whether a path that `find` returned still exists. */
  has(file: string): boolean;
  start(): void;
  stop(): void;
}

export interface NetnsListener {
  /** Called when the result of `find` may have changed. */
  onChange(): void;
  /** Called with a one-line reason when namespaces cannot be found, and with undefined once they can. */
  onProblem(why: string | undefined): void;
}

interface NetnsOptions extends NetnsListener {
  readonly directory: string;
  readonly clock: Clock;
  /**
   * Returns the interface addresses in a network namespace, formatted by formatAddress. Throws if `file` is not a
   * namespace. A newly created file may not be one yet.
   */
  addressesIn(file: string): readonly string[];
}

interface NetnsEntry {
  /** Distinguishes a namespace from a later one with the same file name. */
  readonly id: string;
  readonly sinceMs: number;
  addresses: readonly string[];
}

export function watchNetworkNamespaces(options: NetnsOptions): NetworkNamespaces {
  const { directory, clock } = options;
  const namespaces = new Map<string, NetnsEntry>();
  let problem: string | undefined;
  let watcher: FSWatcher | undefined;
  let cancel = () => {};

  const setProblem = (why: string | undefined) => {
    if (why === problem) return;
    problem = why;
    options.onProblem(why);
  };
  const isNew = ({ addresses, sinceMs }: NetnsEntry) =>
    addresses.length === 0 && clock.now() - sinceMs < NEW_NETNS_PERIOD_MS;

  /** Reads the directory, and then the addresses of either all namespaces or only the new ones. */
  const scan = (all: boolean) => {
    const before = JSON.stringify([...namespaces]);
    const ids = readNamespaceIds(directory);
    setProblem(ids === undefined ? `${directory} cannot be read, so no pod on this node can be fenced` : undefined);
    // Keep the known namespaces while the directory is unreadable, because their pods are still running.
    if (ids === undefined) return;
    for (const [file, { id }] of namespaces) if (ids.get(file) !== id) namespaces.delete(file);
    for (const [file, id] of ids) {
      const known = namespaces.getOrInsert(file, { id, sinceMs: clock.now(), addresses: [] });
      if (all || isNew(known)) known.addresses = readAddresses(options, file);
    }
    if (JSON.stringify([...namespaces]) !== before) options.onChange();
  };
  const scanAndReschedule = (all: boolean) => {
    cancel();
    scan(all);
    cancel = [...namespaces.values()].some(isNew)
      ? clock.after(NEW_NETNS_POLL_MS, () => scanAndReschedule(false))
      : clock.after(SCAN_INTERVAL_MS, () => scanAndReschedule(true));
  };

  return {
    find(addresses) {
      const matches = [...namespaces].filter(([, one]) => one.addresses.some((address) => addresses.includes(address)));
      return matches.sort(([, a], [, b]) => b.sinceMs - a.sinceMs)[0]?.[0];
    },
    has: (file) => namespaces.has(file),
    start() {
      scanAndReschedule(true);
      try {
        watcher = watch(directory, () => scanAndReschedule(false));
        // The directory has disappeared. The next scan reports that.
        watcher.on('error', () => watcher?.close());
      } catch {
        // If the directory cannot be watched, rely on polling alone.
      }
    },
    stop() {
      cancel();
      watcher?.close();
    },
  };
}

/**
 * Whether the directory contains the network namespace of this process. A gateway runs in a pod itself. So if the
 * gateway's namespace is missing, the container runtime must keep the namespaces of pods somewhere else.
 */
export function hasOwnNamespace(directory: string): boolean {
  const own = idOf('/proc/self/ns/net');
  return [...(readNamespaceIds(directory)?.values() ?? [])].some((id) => id === own);
}

/** Maps each file in the directory to the ID of its namespace. Undefined if the directory cannot be read. */
function readNamespaceIds(directory: string): ReadonlyMap<string, string> | undefined {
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

/**
 * Returns the addresses in a network namespace. The container runtime creates the file shortly before it mounts the
 * namespace there. Until the mount, this returns an empty list.
 */
function readAddresses({ addressesIn }: NetnsOptions, file: string): readonly string[] {
  try {
    return addressesIn(file);
  } catch {
    return [];
  }
}
