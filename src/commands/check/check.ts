/**
 * Checks a cluster from outside, without changing anything. It finds the rings as a gateway would, reads the members'
 * status pages, and evaluates them.
 */

import { type Clock, sleep } from '../../base/process/clock.ts';
import { inLanes } from '../../base/process/lanes.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { KubernetesApi, PageReader } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import { suspectedGossipPort } from '../../inputs/kubernetes/gossip-ports.ts';
import { listRingObjects } from '../../inputs/kubernetes/gossip-ring.ts';
import { listNamespaces } from '../../inputs/kubernetes/namespace-watch.ts';
import { listPods, searchPods } from '../../inputs/kubernetes/pod-watch.ts';
import { listAll } from '../../inputs/kubernetes/watch.ts';
import { GATEWAY_PODS } from '../../modes/gateway/installation/other-gateways.ts';
import { type PendingGateway, pendingGateways } from '../../modes/gateway/installation/pending-gateways.ts';
import { knownAppOf } from '../../modes/gateway/members/known-apps.ts';
import { surveyPods, withNamespaces } from '../../modes/gateway/members/survey.ts';
import { listMembers } from '../../modes/gateway/watch/member-watch.ts';
import { readStatus } from '../../modes/leader/status/status.ts';
import { RENEWAL_MS, withDeadline } from './deadline.ts';
import { fencedStages } from './fenced-stages.ts';
import { type GatewayFit, judgeFit, readNode } from './gateway-fit.ts';
import { findGoneGateways, type Removal, removalOf } from './gone-gateways.ts';
import { readHashRings } from './hash-rings.ts';
import type { HashRings } from './instances.ts';
import { withListProgress } from './large-lists.ts';
import { lookUpOtherPods } from './other-pods.ts';
import { PodClient } from './pod-client.ts';
import type { PortForwarder } from './port-forward.ts';
import { MemberReader } from './read-members.ts';
import { INSTALLATIONS } from './recorded-installation.ts';
import { peerKey, podPortsOf } from './rings.ts';
import { readLeases, sortByAge } from './status-age.ts';
import { findStrays, sortStrays } from './strays.ts';
import { commandFor, type Target } from './target.ts';
import { checkRings, type RingCheck } from './verdict.ts';

/** The time for reading status pages, which every response renews. Any remaining pods count as unread. */
export const PAGES_MAX_MS = 45_000;

/**
 * The limits for reading hash rings. This step gets whatever time is left of PAGES_MAX_MS, plus `moreMs`, and every
 * finished ring renews it. Concurrency (`lanes`) is low, because one hash ring can be several megabytes in size.
 */
const HASH_RINGS = { moreMs: 10_000, lanes: 8 } as const;

const SEARCH_FAILED = 'The search of all pods failed, so this check may have missed members that match no selector.';

/**
 * For a short time after it starts, a pod lists only itself as a member. So if a ring looks split, the check reads it
 * again after this delay.
 */
export const SECOND_LOOK_MS = 3_000;

export type CheckProgress =
  | { readonly step: 'search'; readonly done: number }
  | { readonly step: 'members' | 'hashRings'; readonly done: number; readonly total: number };

export interface CheckOptions {
  readonly api: KubernetesApi & PageReader;
  readonly forwarder: PortForwarder;
  readonly clock: Clock;
  readonly gateway: GatewayFile;
  readonly target: Target;
  readonly chart: string;
  onProgress(progress: CheckProgress): void;
}

export interface CheckReport {
  /** Sorted by verdict, worst first. */
  readonly rings: readonly RingCheck[];
  /** Messages about pods that look like members but could not be checked. They make the overall result unknown. */
  readonly unchecked: readonly string[];
  /**
   * Messages about pods that have a gossip port but belong to none of the checked rings. Some of these pods may also
   * appear in `unchecked`.
   */
  readonly strays: readonly string[];
  /** Messages about resources that could not be read from the API server. */
  readonly unread: readonly string[];
  readonly gateway: GatewayFit;
  readonly pendingGateways: readonly PendingGateway[];
  /** Whether a GossipRing says that Ringfence is off. */
  readonly isOff: boolean;
  /** Set if no gateway runs any more, and gateways may have left their kernel rules behind. */
  readonly removal: Removal | null;
}

/** Rejects with an ApiError if the pods cannot be listed. */
export async function checkCluster(options: CheckOptions): Promise<CheckReport> {
  const { api, clock, gateway, target, chart, onProgress } = options;
  const kubectl = commandFor('kubectl', target);
  const client = new PodClient(api, options.forwarder);
  const unread: string[] = [];
  const optional = <T>(what: string, list: Promise<readonly T[]>): Promise<readonly T[] | undefined> =>
    list.catch((error: unknown) => {
      if (!(error instanceof ApiError)) throw error;
      // A cluster without gateways does not have the GossipRing CRD.
      if (error.status === 404) return [];
      unread.push(
        `Could not list the ${what}: ${error.status === 403 ? 'you lack the RBAC permission' : error.message}.`,
      );
      return undefined;
    });
  const [pods, namespaces = [], nodes, objects = [], gatewayPods] = await Promise.all([
    listMembers(api, gateway),
    optional('namespaces (their annotations can set ring names)', listNamespaces(api, [])),
    optional('nodes', listAll(api, [{ path: '/api/v1/nodes', query: {}, read: readNode }])),
    optional('GossipRings (they show which rings have fences)', listRingObjects(api, gateway.namespaces)),
    optional('gateway pods', listPods(api, [GATEWAY_PODS], [])),
  ]);
  const gateways = gatewayPods?.filter(({ leaving, finished }) => !leaving && !finished);
  const hasNoGateway = gateways?.length === 0;
  const installations = hasNoGateway
    ? await optional('ClusterRoleBindings (they reveal deleted gateways)', listAll(api, [INSTALLATIONS]))
    : [];
  const installation = installations?.[0];
  // Some of the apps that Ringfence recognises can run without gossip. Reading the pods of such an app could make the
  // result "unknown" on every run. So unless a selector is set, the check does not read those pods. It only reports
  // that they have a gossip port and were not checked (strays.ts).
  const readable = gateway.selector === undefined ? pods.filter((pod) => !knownAppOf(pod)?.mayNotGossip) : pods;
  const watched = withNamespaces(readable, namespaces);
  const survey = surveyPods(watched, gateway);
  const selected = survey.rings;

  /** Searches all pods for members that the selectors have missed. It fails only if the API server stops sending. */
  const search = (onListed: () => void) =>
    withDeadline(clock, RENEWAL_MS, (deadline, renew) => {
      const counting = withListProgress(api, (done) => {
        renew();
        onListed();
        onProgress({ step: 'search', done });
      });
      return optional(
        'pods outside the rings',
        searchPods(counting, (pod) => suspectedGossipPort(pod) !== undefined, gateway.namespaces, deadline),
      );
    });

  const reader = new MemberReader(client, (done, total) => onProgress({ step: 'members', done, total }));
  const { readings } = reader;
  const statuses = objects.flatMap(({ status }) => readStatus(status) ?? []);
  // No leader maintains the others, so the Lease says nothing about them.
  const maintained = statuses.filter(({ verdict }) => verdict !== 'Off' && verdict !== 'Uninstalled');
  const leases = gateways && maintained.length > 0 ? await readLeases(api, gateways, clock) : undefined;
  const { trusted, outdated, unknown } = sortByAge(maintained, leases);
  unread.push(...unknown);
  const stages = fencedStages(selected, trusted, gateways ?? []);
  const gone = findGoneGateways({ rings: selected, statuses, gateways, hasBinding: installation !== undefined });
  const hashRings = new Map<string, HashRings>();
  const facts = { readings, hashRings, stages, gone, kubectl };
  const pagesEndMs = clock.now() + PAGES_MAX_MS;
  const { rings, unchecked, strays } = await withDeadline(clock, PAGES_MAX_MS, async (deadline, renew) => {
    const [searched] = await Promise.all([search(renew), reader.readRings(selected, selected, deadline, renew)]);
    const apps = findStrays({ survey, watched, searched: withNamespaces(searched ?? [], namespaces) });
    await reader.readStrays(apps, deadline, renew);
    const sorted = sortStrays(apps, selected, readings);
    const all = [...selected, ...sorted.rings];
    const split = checkRings({ ...facts, rings: all, otherPods: [] }).filter(({ findings }) =>
      findings.some(({ kind }) => kind === 'split'),
    );
    if (split.length > 0) {
      await sleep(clock, SECOND_LOOK_MS);
      const again = all.filter(({ cluster }) => split.some(({ ring }) => ring === cluster));
      await reader.readRings(again, all, deadline, renew);
    }
    const unchecked = searched === undefined ? [...sorted.unchecked, SEARCH_FAILED] : sorted.unchecked;
    return { ...sorted, unchecked, rings: all };
  });
  let ringsDone = 0;
  await withDeadline(clock, Math.max(pagesEndMs - clock.now(), 0) + HASH_RINGS.moreMs, (deadline, renew) =>
    inLanes(rings, HASH_RINGS.lanes, async (ring) => {
      const members = podPortsOf(ring).flatMap((peer) => {
        const reading = readings.get(peerKey(peer));
        return reading?.kind === 'read' ? { pod: peer.pod, reading } : [];
      });
      const found = await readHashRings(client, members, ring, deadline);
      if (found !== undefined) hashRings.set(ring.cluster, found);
      if (found?.whyUnread === undefined) renew();
      onProgress({ step: 'hashRings', done: ++ringsDone, total: rings.length });
    }),
  );

  const otherPods = await lookUpOtherPods(api, { rings, readings, hashRings }, gateway.namespaces, (list) =>
    optional("pods at unknown members' addresses", list),
  );
  const isInstalled = gateways !== undefined && gateways.length > 0;
  // A GossipRing outlives the gateways, so its status may be stale. If the check cannot list the gateways, it assumes
  // that the status is current, so that it ignores no reported problem.
  const mayBeCurrent = gateways?.some(({ ready }) => ready) ?? true;
  return {
    rings: checkRings({ ...facts, rings, otherPods, statuses: mayBeCurrent ? trusted : [], outdated }),
    unchecked,
    strays,
    unread: [...new Set(unread)].sort(),
    gateway: judgeFit({ rings: selected, nodes, namespaces, isInstalled, target, chart }),
    pendingGateways: pendingGateways(gateways ?? []),
    isOff: statuses.some(({ verdict }) => verdict === 'Off'),
    removal: hasNoGateway && gone.size > 0 ? removalOf(installation, kubectl) : null,
  };
}
