/** Describes the pods whose apps cannot start because of the init container that waits for the fence. */

import { groups } from '../../base/process/group-by.ts';
import { nameList, sentences } from './words.ts';

/** An entry of a GossipRing's `status.waitingPods`. Its strings are escaped. */
export interface ShownWaitingPod {
  readonly pod: string;
  readonly node: string;
  readonly gateway: string;
  readonly stuck?: string | undefined;
}

type Group = readonly [ShownWaitingPod, ...ShownWaitingPod[]];

/** The maximum number of different situations that the text describes. */
const GROUPS_MAX = 2;

const GATEWAY_TEXTS: Readonly<Record<string, readonly [state: string, fix: string]>> = {
  Missing: ['there is no gateway pod', "Check that the chart's nodeSelector, affinity and tolerations cover the node."],
  Unschedulable: [
    'the gateway pod cannot be scheduled',
    "Free up capacity on the node, or lower the chart's resources.requests.",
  ],
  NotReady: ['the gateway is not ready', "Check the gateway pod's events and log."],
  Unresponsive: ['the gateway does not respond', "Check the node and its gateway's log."],
  Running: ['the gateway is running', "Check the gateway's log."],
};

export function waitingPodsText(pods: readonly ShownWaitingPod[]): string {
  const all = groups(
    pods,
    ({ gateway, stuck }) => `${gateway} ${stuck !== undefined} ${stuck === 'WrongArchitecture'}`,
  );
  const shown = all.slice(0, GROUPS_MAX);
  const isAnyWaiting = shown.some(([{ stuck }]) => stuck === undefined);
  return sentences(
    ...shown.map(groupText),
    isAnyWaiting && 'To start a waiting pod on another node, cordon its node and delete the pod.',
    all.length > shown.length && "The GossipRing's status.waitingPods lists more pods.",
  );
}

function groupText(group: Group): string {
  const [{ gateway, stuck }] = group;
  const [state, fix] = GATEWAY_TEXTS[gateway] ?? [`the gateway is ${gateway}`, ''];
  const pods = `${nameList(group.map(({ pod }) => pod))} ${group.length === 1 ? 'is' : 'are'}`;
  const where = `on ${nameList(group.map(({ node }) => node))}, where ${state}`;
  if (stuck === undefined) return sentences(`${pods} waiting for a fence ${where}.`, fix);
  return sentences(
    `${pods} stuck on the init container ringfence-await (${stuck}) ${where}.`,
    stuck === 'WrongArchitecture'
      ? "Ringfence's image lacks that node's architecture. Build it for linux/amd64 and linux/arm64 under a new tag (docs/reference/releases.md#the-image), upgrade the chart, and delete the pod."
      : "Check the pod's events, and that it can pull Ringfence's image for its node's architecture.",
    'To start the app without the init container, set the chart value webhook.awaitGateway=false and delete the pod.',
  );
}
