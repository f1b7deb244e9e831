/** Finds the gateways of the other nodes, for `--fleet`: `kubectl exec` lands on any node, and a ring may have no pod there. */

import { ApiError } from '../../kubernetes/api-error.ts';
import { openSelection } from '../../kubernetes/pod-selection.ts';
import { listPods } from '../../kubernetes/pod-watch.ts';
import { ADOPTION_PATH } from '../../probe/fleet.ts';
import { SYSTEM_CLOCK } from '../../process/clock.ts';
import { oneLine } from '../../process/exit.ts';
import {
  adminAt,
  adoptionFences,
  askAdoption,
  askEach,
  callAdmin,
  type Fields,
  informedFirst,
  noSuchRing,
  whyUnanswered,
} from './admin.ts';

/** The label that the chart gives gateway pods. Only the gateway's own namespace is searched, because anybody may use this label in another one. */
const GATEWAY_PODS = { selector: ['app.kubernetes.io/name=ringfence'], namespaces: [] };

export interface GatewayFences {
  /** The URL of the gateway's admin API. */
  readonly admin: string;
  /** In the brief form of /api/v1/adoption. */
  readonly fences: readonly Fields[];
}

export interface OtherGateways {
  readonly answered: readonly GatewayFences[];
  /** A line for each node without an answer, or one that says why no node was asked. */
  readonly missing: readonly string[];
}

/** The flags that say which admin API is asked, and about which ring. */
export interface RingChoice {
  readonly admin: string;
  readonly token?: string | undefined;
  readonly ring?: string | undefined;
}

/** The process at --admin. If that is a gateway without a pod of the ring, the gateway of a node that has one. */
export async function findRing({ admin, token, ring }: RingChoice): Promise<GatewayFences> {
  const { answer, fences } = await askAdoption({ admin, token, path: ADOPTION_PATH });
  const isOfRing = ({ cluster }: Fields) => cluster === ring;
  if (ring === undefined || answer['node'] === undefined || fences.some(isOfRing)) return { admin, fences };
  const { answered, missing } = await askOtherGateways(admin, answer['node']);
  const all = fencesOf([{ admin, fences }, ...answered]);
  const found = all.find(({ fence }) => isOfRing(fence));
  if (found !== undefined) return found.gateway;
  throw noSuchRing(
    ring,
    all.map(({ fence }) => fence['cluster']),
    missing,
  );
}

/** `admin` and `node` belong to the local gateway. */
export async function askOtherGateways(admin: string, node: unknown): Promise<OtherGateways> {
  const selection = openSelection(GATEWAY_PODS, SYSTEM_CLOCK);
  if ('why' in selection) return notAsked("run this in a gateway's pod (kubectl exec) to ask them");
  const pods = await listPods(selection.api, GATEWAY_PODS.selector, selection.namespaces).catch((error: unknown) => {
    if (error instanceof ApiError) return error;
    throw error;
  });
  if (pods instanceof ApiError) return notAsked(pods.message);
  const answered = new Map<unknown, GatewayFences>();
  const failed = new Map<unknown, string>();
  const others = pods.filter((pod) => pod.node !== undefined && pod.node !== node && !pod.finished);
  await askEach(others, async (pod) => {
    const [address] = pod.addresses;
    const answer = address === undefined ? 'has no address yet' : await askGateway(adminAt(address, admin));
    if (typeof answer === 'string')
      failed.set(pod.node, oneLine(`NO ANSWER from ${pod.node} (${pod.name}): ${answer}`));
    // During an update a node has two gateways, and one of them is still opening or closing its fences.
    else if (answer.fences.length >= (answered.get(pod.node)?.fences.length ?? 0)) answered.set(pod.node, answer);
  });
  const missing = [...failed].flatMap(([name, line]) => (answered.has(name) ? [] : line));
  return { answered: [...answered.values()], missing: missing.sort() };
}

/** Every fence with its gateway; those that know members come first. */
export function fencesOf(gateways: readonly GatewayFences[]): readonly { gateway: GatewayFences; fence: Fields }[] {
  return gateways
    .flatMap((gateway) => gateway.fences.map((fence) => ({ gateway, fence })))
    .sort((a, b) => informedFirst(a.fence, b.fence));
}

/** Resolves with the gateway's fences, or with the reason why it did not answer. */
async function askGateway(admin: string): Promise<GatewayFences | string> {
  try {
    const fences = adoptionFences(await callAdmin({ admin, path: ADOPTION_PATH }), undefined);
    return fences === undefined ? 'the process at that address is not a gateway' : { admin, fences };
  } catch (error) {
    return whyUnanswered(error);
  }
}

function notAsked(why: string): OtherGateways {
  return { answered: [], missing: [oneLine(`Other nodes were not asked: ${why}`)] };
}
