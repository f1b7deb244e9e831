/**
 * Looks up which pod has an address, according to the API server. Also detects when what looks like one ring may really
 * be several rings. The results are formatted for the log and the status.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { type Changes, LiveGroups } from '../../../base/process/differences.ts';
import type { GatewayState } from '../../../control/telemetry/gateway-state.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import type { PeerText } from '../../../control/telemetry/peer-text.ts';
import { canonicalAddress } from '../../../core/policy/admission.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { ringIdOf } from '../../../inputs/config/resolve.ts';
import type { EndpointSlice } from '../../../inputs/kubernetes/endpoint-watch.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { appNameIn, RELEASE_LABEL } from '../members/known-apps.ts';
import type { Membership } from '../members/membership.ts';
import { qualifiedName, whyMayBeSeveralRings } from '../members/survey.ts';
import type { PodPlan } from '../plan.ts';
import { createPodHistory, type PodHistory } from './pod-history.ts';

interface IndexedPod {
  readonly pod: Pick<
    Pod,
    'namespace' | 'name' | 'addresses' | 'labels' | 'annotations' | 'finished' | 'ready' | 'isNodeSilent'
  > &
    Partial<Pick<Pod, 'leaving' | 'node' | 'running' | 'fenceWait'>>;
  /** The rings that the pod is a member of. Undefined if a ring's name is unknown. */
  readonly rings: readonly Pick<Membership, 'cluster'>[] | undefined;
  readonly plan?: Pick<PodPlan, 'skipped'>;
}

export interface PodIndex {
  /** `changes` concerns the selected pods. `slices` has all EndpointSlices of the Services with a gossip port. */
  update(changes: Changes<IndexedPod>, slices?: readonly EndpointSlice[]): void;
  /** Describes a peer, for example "10.0.0.3 is default/loki-0 of the ring loki.default". The text is escaped. */
  readonly peerText: PeerText;
  readonly podAt: GatewayState['podAt'];
  podsOf(ring: string): readonly IndexedPod['pod'][];
  /** Whether a selected pod has this address. */
  isPod(address: string): boolean;
  readonly directory: PodHistory['directory'];
  readonly history: Pick<PodHistory, 'restore' | 'previous'>;
  /** Whether `update` has been called at least once. */
  hasSynced(): boolean;
  /** Returns the rings that may really be several rings with the same name. Each value explains why, in one line. */
  doubts(): ReadonlyMap<string, string>;
}

export function createPodIndex(log: Pick<Log, 'warn'>, clock: Clock): PodIndex {
  const byAddress = new LiveGroups<IndexedPod>(({ pod }) => pod.addresses);
  const byRing = new LiveGroups<IndexedPod>(({ rings = [] }) => rings.map(({ cluster }) => cluster));
  const owners = byAddress.all;
  const doubts = new Map<string, string>();
  let hasSynced = false;
  const podHistory = createPodHistory(clock);
  return {
    update({ added, removed }, slices = []) {
      hasSynced = true;
      // The addresses of a finished pod may belong to another pod by now.
      const isUnfinished = ({ pod }: IndexedPod): boolean => !pod.finished;
      const changes = { added: added.filter(isUnfinished), removed: removed.filter(isUnfinished) };
      byAddress.apply(changes);
      podHistory.update(changes, slices);
      for (const cluster of byRing.apply(changes)) {
        const found = whyMayBeSeveralRings(
          (byRing.all.get(cluster) ?? []).flatMap(({ pod }) => (pod.addresses.length > 0 ? pod : [])),
        );
        const doubt = found && escapeText(found, REASON_MAX_BYTES);
        if (doubt === undefined) doubts.delete(cluster);
        else if (doubt !== doubts.get(cluster)) {
          doubts.set(cluster, doubt);
          log.warn({}, `the ring ${escapeText(cluster)} may be several rings with the same name: ${doubt}`);
        }
      }
    },
    peerText({ peer, unlisted }) {
      const [first, ...others] = owners.get(canonicalAddress(peer.address) ?? '') ?? [];
      if (first === undefined) return unlisted === true ? `${peer.address} is not a known pod yet` : undefined;
      const more = others.length === 0 ? '' : `, or one of ${others.length} more pods with this address`;
      return `${peer.address} is ${escapeText(qualifiedName(first.pod))}${ringText(first.rings)}${more}`;
    },
    podAt(address) {
      const [only, ...others] = owners.get(address) ?? [];
      if (only === undefined || others.length > 0) return undefined;
      const { namespace, labels } = only.pod;
      const release = labels[RELEASE_LABEL];
      return {
        name: escapeText(only.pod.name),
        namespace,
        ...(release !== undefined && { workload: `${namespace}/${release}/${appNameIn(labels)}` }),
        rings: (only.rings ?? []).map(ringIdOf),
        ...(only.pod.ready && { isReady: true }),
        ...(only.pod.isNodeSilent && { isNodeSilent: true }),
        ...(only.pod.leaving && { isTerminating: true }),
        // Report why the gateway skipped the pod, unless the cause is a misconfiguration. A misconfigured pod keeps its
        // existing fence.
        ...(only.plan?.skipped?.isMisconfigured === false && {
          whySkipped: escapeText(only.plan.skipped.why, REASON_MAX_BYTES),
        }),
      };
    },
    podsOf: (ring) =>
      [...byRing.all].flatMap(([cluster, all]) => (ringIdOf({ cluster }) === ring ? all.map(({ pod }) => pod) : [])),
    directory: podHistory.directory,
    history: podHistory,
    hasSynced: () => hasSynced,
    isPod: (address) => owners.has(address),
    doubts: () => doubts,
  };
}

const REASON_MAX_BYTES = 500;

function ringText(rings: IndexedPod['rings']): string {
  const names = (rings ?? []).map(({ cluster }) => escapeText(cluster));
  if (names.length === 0) return ', whose ring is not known';
  return ` of the ring${names.length === 1 ? '' : 's'} ${names.join(' and ')}`;
}
