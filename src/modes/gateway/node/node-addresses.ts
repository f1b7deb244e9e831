/**
 * The addresses of this node's pods before the API server has them, which can take seconds. The container runtime keeps what its network plugin (CNI) gave to
 * each pod. Only root may read those files, so `grep` reads them, with a capability of its own.
 */
import { execFile } from 'node:child_process';
import { Backoff } from '../../../base/process/backoff.ts';
import type { Clock } from '../../../base/process/clock.ts';
import { formatAddress, parseAddress } from '../../../core/protocol/address.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { withCapability } from './capabilities.ts';

/** The delay before the files are read again for a pod that has no address yet, ms. It doubles each time. */
const AGAIN_MS = 30;
const AGAIN_MAX_MS = 2_000;
const READ_TIMEOUT_MS = 2_000;
/** A pod's file has some KiB, and a node has a few hundred pods. */
const OUTPUT_MAX_BYTES = 16 * 1024 * 1024;

export interface NodeAddresses {
  /** Those of the pod with this uid, as formatAddress writes them; empty while they are not known. */
  of(uid: string): readonly string[];
  /** Looks for these pods until they have addresses, or others are asked for. */
  find(uids: readonly string[]): void;
  /** The uids of the pods that were given one of this pod's addresses, read anew. Empty where that cannot be read. Never rejects. */
  ownersOf(pod: Pick<Pod, 'uid' | 'namespace' | 'name' | 'addresses'>): Promise<readonly string[]>;
  stop(): void;
}

interface NodeAddressesOptions {
  readonly clock: Clock;
  /** Resolves with the text of all files, a line each; rejects when they cannot be read. */
  read(): Promise<string>;
  /** Called when an address was found. */
  onChange(): void;
  /** Why no addresses are found, in one line, whenever that changes. */
  onProblem(why: string | undefined): void;
}

export function createNodeAddresses({ clock, read, onChange, onProblem }: NodeAddressesOptions): NodeAddresses {
  let known: ReadonlyMap<string, readonly string[]> = new Map();
  let wanted: readonly string[] = [];
  const backoff = new Backoff(AGAIN_MS, AGAIN_MAX_MS);
  let isReading = false;
  let problem: string | undefined;
  let cancel = () => {};

  const missing = () => wanted.filter((uid) => !known.has(uid));
  const look = async () => {
    if (isReading || missing().length === 0) return;
    cancel();
    isReading = true;
    const before = missing().length;
    let found: string | undefined;
    try {
      known = parseResults(await read());
    } catch (error) {
      found = error instanceof Error ? error.message : String(error);
    }
    isReading = false;
    if (found !== problem) onProblem(found);
    problem = found;
    if (missing().length < before) onChange();
    cancel = clock.after(backoff.next(), () => void look());
  };

  return {
    of: (uid) => known.get(uid) ?? [],
    find(uids) {
      wanted = uids;
      backoff.reset();
      void look();
    },
    async ownersOf({ addresses, ...pod }) {
      const results = parseResults(await read().catch(() => ''), pod);
      return [...results].flatMap(([uid, given]) => (given.some((address) => addresses.includes(address)) ? uid : []));
    },
    stop() {
      wanted = [];
      cancel();
    },
  };
}

/**
 * Reads libcni's cache (libcni/api.go `cachedInfo`): a JSON object a line. Lines of anything else are passed over. A result with the name of
 * `pod` counts under its uid, because the node knows a static pod by another uid than the API server does.
 */
export function parseResults(
  text: string,
  pod?: Pick<Pod, 'uid' | 'namespace' | 'name'>,
): ReadonlyMap<string, readonly string[]> {
  const found = new Map<string, readonly string[]>();
  for (const line of text.split('\n')) {
    const { ifName, cniArgs, result } = parseLine(line);
    const argument = (key: string) => cniArgs?.find(([name]) => name === key)?.[1];
    const isPod =
      pod !== undefined && argument('K8S_POD_NAMESPACE') === pod.namespace && argument('K8S_POD_NAME') === pod.name;
    const uid = isPod ? pod.uid : argument('K8S_POD_UID');
    // containerd keeps a result for the loopback interface too, and writes it before the pod has its address.
    if (uid === undefined || ifName === 'lo') continue;
    const addresses = (result?.ips ?? []).flatMap(({ address = '' }) => {
      const bytes = parseAddress(address.replace(/\/\d+$/, ''));
      return bytes === undefined ? [] : [formatAddress(bytes)];
    });
    // A pod with several networks has a file for each.
    if (addresses.length > 0) found.set(uid, [...(found.get(uid) ?? []), ...addresses]);
  }
  return found;
}

interface CachedInfo {
  readonly ifName?: string;
  readonly cniArgs?: readonly (readonly [string, string])[];
  readonly result?: { readonly ips?: readonly { readonly address?: string }[] };
}

function parseLine(line: string): CachedInfo {
  try {
    return line.startsWith('{') ? (JSON.parse(line) as CachedInfo) : {};
  } catch {
    // A file that is being written.
    return {};
  }
}

/** Reads all files of `directory`. */
export function readResults(directory: string): Promise<string> {
  const [command = '', ...args] = [...withCapability('dac_read_search'), 'grep', '-rhs', '^{', directory];
  return new Promise((resolve, reject) => {
    execFile(command, args, { timeout: READ_TIMEOUT_MS, maxBuffer: OUTPUT_MAX_BYTES }, (error, stdout, stderr) => {
      // 1: no line matched.
      if (error === null || error.code === 1) resolve(stdout);
      else reject(new Error(stderr.trim().split('\n')[0] || error.message));
    });
  });
}
