/**
 * Finds the addresses of this node's pods without waiting for the API server, which can take seconds to report them.
 * The container runtime caches the CNI plugin's result for each pod in a file. Only root can read those files, so the
 * gateway reads them through a `grep` process that has the necessary capability.
 */

import { execFile } from 'node:child_process';
import { Backoff } from '../../../base/process/backoff.ts';
import type { Clock } from '../../../base/process/clock.ts';
import { parseJson } from '../../../base/process/json.ts';
import { formatAddress, parseAddress } from '../../../core/protocol/address.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { withCapability } from './capabilities.ts';

/** The delay before the files are read again while a pod has no address yet. It doubles with each attempt. */
const RETRY_MS = 30;
const RETRY_MAX_MS = 2_000;
const READ_TIMEOUT_MS = 2_000;
/** The limit on the output of `grep`. Each pod's CNI result is a few KiB, and a node has at most a few hundred pods. */
const OUTPUT_MAX_BYTES = 16 * 1024 * 1024;

/** The addresses that the CNI plugin has assigned to a pod in one network. */
export interface CniResult {
  readonly uid: string | undefined;
  readonly namespace: string | undefined;
  readonly name: string | undefined;
  readonly addresses: readonly string[];
}

export interface NodeAddresses {
  /** Returns the addresses of the pod with this UID, formatted by formatAddress. Empty while they are unknown. */
  addressesOf(uid: string): readonly string[];
  /** Polls for the addresses of these pods until all are found, or until the next call replaces the list. */
  pollFor(uids: readonly string[]): void;
  /**
   * Rereads the CNI results and returns the UIDs of all pods that were assigned one of this pod's addresses. Empty if
   * the results cannot be read. Never rejects.
   */
  ownersOf(pod: Pick<Pod, 'uid' | 'namespace' | 'name' | 'addresses'>): Promise<readonly string[]>;
  /** Rereads the CNI results. Empty if they cannot be read. Never rejects. */
  readPods(): Promise<readonly CniResult[]>;
  stop(): void;
}

interface NodeAddressesOptions {
  readonly clock: Clock;
  /** Resolves with the contents of all result files, one line per file. Rejects if they cannot be read. */
  read(): Promise<string>;
  /** Called when an address was found. */
  onChange(): void;
  /** Receives each new one-line reason why the CNI results cannot be read, and undefined once they can. */
  onProblem(why: string | undefined): void;
}

export function createNodeAddresses({ clock, read, onChange, onProblem }: NodeAddressesOptions): NodeAddresses {
  let known: ReadonlyMap<string, readonly string[]> = new Map();
  let wanted: readonly string[] = [];
  const backoff = new Backoff(RETRY_MS, RETRY_MAX_MS);
  let isReading = false;
  let problem: string | undefined;
  let cancel = () => {};

  const missing = () => wanted.filter((uid) => !known.has(uid));
  const poll = async () => {
    if (isReading || missing().length === 0) return;
    cancel();
    isReading = true;
    const before = known;
    let newProblem: string | undefined;
    try {
      known = parseCniResults(await read());
    } catch (error) {
      newProblem = error instanceof Error ? error.message : String(error);
    }
    isReading = false;
    if (newProblem !== problem) onProblem(newProblem);
    problem = newProblem;
    if (wanted.some((uid) => known.has(uid) && !before.has(uid))) onChange();
    cancel = clock.after(backoff.next(), () => void poll());
  };

  return {
    addressesOf: (uid) => known.get(uid) ?? [],
    pollFor(uids) {
      wanted = uids;
      backoff.reset();
      void poll();
    },
    async ownersOf({ addresses, ...pod }) {
      const results = parseCniResults(await read().catch(() => ''), pod);
      return [...results].flatMap(([uid, assigned]) =>
        assigned.some((address) => addresses.includes(address)) ? uid : [],
      );
    },
    readPods: async () => parseResults(await read().catch(() => '')),
    stop() {
      wanted = [];
      cancel();
    },
  };
}

/**
 * Returns the addresses of each pod by UID. The node and the API server use different UIDs for a static pod. So if a
 * result has the same namespace and name as `pod`, it is stored under `pod.uid`.
 */
export function parseCniResults(
  text: string,
  pod?: Pick<Pod, 'uid' | 'namespace' | 'name'>,
): ReadonlyMap<string, readonly string[]> {
  const addressesByUid = new Map<string, string[]>();
  for (const { namespace, name, addresses, ...result } of parseResults(text)) {
    const uid = pod !== undefined && namespace === pod.namespace && name === pod.name ? pod.uid : result.uid;
    // A pod with several networks has one file per network.
    if (uid !== undefined) addressesByUid.getOrInsert(uid, []).push(...addresses);
  }
  return addressesByUid;
}

/** Parses libcni's cache (libcni/api.go `cachedInfo`), which has one JSON object per line. Other lines are ignored. */
function parseResults(text: string): readonly CniResult[] {
  return text.split('\n').flatMap((line) => {
    const { ifName, cniArgs, result } = parseLine(line);
    const argument = (key: string) => cniArgs?.find(([name]) => name === key)?.[1];
    const addresses = (result?.ips ?? []).flatMap(({ address = '' }) => {
      const bytes = parseAddress(address.replace(/\/\d+$/, ''));
      return bytes === undefined ? [] : [formatAddress(bytes)];
    });
    // containerd also caches a result for the loopback interface, and writes it before the pod has its address.
    if (ifName === 'lo' || addresses.length === 0) return [];
    return {
      uid: argument('K8S_POD_UID'),
      namespace: argument('K8S_POD_NAMESPACE'),
      name: argument('K8S_POD_NAME'),
      addresses,
    };
  });
}

interface CachedInfo {
  readonly ifName?: string;
  readonly cniArgs?: readonly (readonly [string, string])[];
  readonly result?: { readonly ips?: readonly { readonly address?: string }[] };
}

function parseLine(line: string): CachedInfo {
  // The file may still be incomplete.
  return line.startsWith('{') ? ((parseJson(line) ?? {}) as CachedInfo) : {};
}

/** Reads all files of `directory`. */
export function readCniResults(directory: string): Promise<string> {
  const [command = '', ...args] = [...withCapability('dac_read_search'), 'grep', '-rhs', '^{', directory];
  return new Promise((resolve, reject) => {
    execFile(command, args, { timeout: READ_TIMEOUT_MS, maxBuffer: OUTPUT_MAX_BYTES }, (error, stdout, stderr) => {
      // grep exits with 1 if no line matched.
      if (error === null || error.code === 1) resolve(stdout);
      else reject(new Error(stderr.trim().split('\n')[0] || error.message));
    });
  });
}
