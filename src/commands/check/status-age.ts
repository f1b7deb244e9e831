/** Decides which GossipRings the check can trust. */
import type { Clock } from '../../base/process/clock.ts';
import { groups } from '../../base/process/group-by.ts';
import type { PageReader } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import type { InstallationName } from '../../inputs/kubernetes/off-switch.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/members/known-apps.ts';
import type { RingStatus } from '../../modes/leader/status/status.ts';
import { type LeaseResponse, type LeaseState, readLeaseState } from './leader-lease.ts';

const LEASE_LIMITS = { maxMs: 10_000, maxBytes: 1024 * 1024 } as const;

export type InstalledLease = InstallationName & LeaseState;

export interface StatusAges {
  /** The statuses that are current, or whose age is unknown. */
  readonly trusted: readonly RingStatus[];
  /** Why each of the other statuses is out of date, keyed by `status.ring`. */
  readonly outdated: ReadonlyMap<string, string>;
  /** Messages about statuses whose age is unknown. */
  readonly unknown: readonly string[];
}

/** Reads the Lease of each installation. Anyone can copy a gateway's pod labels, but not its privileges. */
export function readLeases(api: PageReader, gateways: readonly Pod[], clock: Clock): Promise<InstalledLease[]> {
  const names = gateways
    .filter(({ isPrivileged }) => isPrivileged)
    .map(({ namespace, labels }) => ({ namespace, release: labels[RELEASE_LABEL] ?? '' }));
  return Promise.all(
    groups(names, ({ namespace, release }) => `${namespace}/${release}`).map(async ([name]) => ({
      ...name,
      ...(await readLeaseState(name, () => getLease(api, name), clock)),
    })),
  );
}

async function getLease(api: PageReader, { namespace, release }: InstallationName): Promise<LeaseResponse> {
  const path = `/apis/coordination.k8s.io/v1/namespaces/${encodeURIComponent(namespace)}/leases/${encodeURIComponent(release)}`;
  try {
    return { lease: JSON.parse(await api.page(path, LEASE_LIMITS)) };
  } catch (error) {
    if (error instanceof SyntaxError) return { error: 'the response is not JSON' };
    if (!(error instanceof ApiError)) throw error;
    if (error.status === 404) return 'missing';
    return error.status === 403 ? 'forbidden' : { error: error.message };
  }
}

/** `leases` is undefined if the gateways could not be listed. */
export function sortByAge(statuses: readonly RingStatus[], leases: readonly InstalledLease[] | undefined): StatusAges {
  const trusted: RingStatus[] = [];
  const outdated = new Map<string, string>();
  const unknown = new Set<string>();
  for (const status of statuses) {
    if (status.ring === undefined) continue;
    const lease = leases === undefined ? GATEWAYS_UNLISTED : leaseOf(status, leases);
    // Without a Lease, the status has no gateways either, which gone-gateways.ts reports.
    if (lease === undefined) continue;
    if (lease.kind === 'expired') outdated.set(status.ring, lease.why);
    else trusted.push(status);
    if (lease.kind === 'unreadable') unknown.add(`The age of the GossipRings is unknown: ${lease.why}.`);
  }
  return { trusted, outdated, unknown: [...unknown] };
}

const GATEWAYS_UNLISTED: LeaseState = { kind: 'unreadable', why: 'the gateway pods could not be listed' };
const OTHER_INSTALLATION: LeaseState = { kind: 'expired', why: 'an earlier installation wrote it' };

function leaseOf({ installation, release }: RingStatus, leases: readonly InstalledLease[]): LeaseState | undefined {
  const own = leases.find((lease) => lease.kind === 'current' && lease.uid === installation);
  if (own !== undefined) return own;
  const candidates = leases.filter((lease) => release === undefined || lease.release === release);
  if (candidates.length === 0) return undefined;
  return candidates.find(({ kind }) => kind !== 'current') ?? OTHER_INSTALLATION;
}
