/**
 * Finds the gateways on other nodes, for `--fleet`. A command needs them because `kubectl exec` may run it on any node,
 * including one that has no pod of the ring.
 */

import { isIP } from 'node:net';
import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import { type Adoption, type BriefFence, briefAdoptionSchema } from '../../../control/api/adoption.ts';
import { BRIEF_ADOPTION_PATH } from '../../../control/api/peer-fence.ts';
import { readResponse } from '../../../control/api/read.ts';
import { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { openSelection } from '../../../inputs/kubernetes/pod-selection.ts';
import { listPods } from '../../../inputs/kubernetes/pod-watch.ts';
import type { WriteToken } from '../../../report/admin/auth.ts';
import { adminAt, askEach, callAdmin, noSuchRing, whyUnanswered } from './admin.ts';
import { adoptionPath, askAdoption, askBriefAdoption, informedFirst } from './adoption.ts';
import type { AdminFlags } from './overview.ts';

/**
 * The Kubernetes label that the chart gives gateway pods. Only the gateway's own namespace is searched, because anyone
 * can use this label in another namespace.
 */
const GATEWAY_PODS = { selector: ['app.kubernetes.io/name=ringfence'], namespaces: [] };

/** The timeout for listing the gateways, for commands that are not urgent. */
const LIST_MAX_MS = 10_000;

/** The gateway of another node. */
export interface GatewayAt {
  readonly node: string;
  /** The name of the gateway's pod, or the gateway's address if the name is unknown. */
  readonly name: string;
  /** The URL of the gateway's admin API. Undefined while the gateway's pod has no address. */
  readonly admin: string | undefined;
  /** Set if the API server lists the pod as ready, and not terminating. Its fences are then running. */
  readonly isServing?: boolean | undefined;
}

export interface GatewayFences {
  /** The URL at which this gateway serves its admin API. */
  readonly admin: string;
  readonly fences: readonly BriefFence[];
}

export interface GatewaySurvey {
  readonly answered: readonly GatewayFences[];
  /** One line per unresponsive node, or a line that explains why the nodes were not queried. */
  readonly missing: readonly string[];
}

/**
 * Returns the admin API URL and the fences of the process that --admin points to. If that process is a gateway whose
 * node has no pod of the ring, returns the URL and fences of a gateway that has such a pod.
 */
export async function findRing({ admin, token, ring }: AdminFlags): Promise<GatewayFences> {
  const { node, fences } = await askBriefAdoption({ admin, token });
  const isOfRing = ({ cluster }: BriefFence): boolean => cluster === ring;
  if (ring === undefined || node === undefined || fences.some(isOfRing)) return { admin, fences };
  // Only the full /api/v1/adoption response lists the gateways. Ask about a single fence, so that the response stays
  // small.
  const full = await askAdoption({ admin, token, path: adoptionPath(fences[0]?.name) });
  const { answered, missing } = await askOtherGateways({ admin, token }, node, {
    reported: reportedGateways(admin, full),
    isEnough: (gateway) => gateway.fences.some((fence) => isOfRing(fence) && fence.member !== null),
  });
  const all = fencesOf([{ admin, fences }, ...answered]);
  const found = all.find(({ fence }) => isOfRing(fence));
  if (found !== undefined) return found.gateway;
  throw noSuchRing(
    ring,
    all.map(({ fence }) => fence.cluster),
    missing,
  );
}

/**
 * Returns the other nodes' gateways that the leader has reported to the gateway at `admin`. If `ring` is set, returns
 * only the gateways that fence pods of that ring.
 */
export function reportedGateways(admin: string, adoption: Adoption, ring?: string): readonly GatewayAt[] {
  return (adoption.gateways ?? [])
    .filter(({ node, rings }) => node !== adoption.node && (ring === undefined || rings.includes(ring)))
    .filter(({ address }) => isIP(address) !== 0)
    .map(({ node, address }) => ({ node, name: address, admin: adminAt(address, admin) }));
}

/**
 * Lists the other gateways through the API server, or resolves with the reason for a failure. `admin` and `node`
 * identify the local gateway. During a rolling update, the list includes the second gateway of that node.
 */
export async function listGateways(
  admin: string,
  node: string,
  timeoutMs: number,
): Promise<readonly GatewayAt[] | string> {
  const selection = openSelection(GATEWAY_PODS, SYSTEM_CLOCK);
  if ('why' in selection) return "run this command in a gateway's pod (kubectl exec) to include them";
  const signal = AbortSignal.timeout(timeoutMs);
  try {
    const pods = await listPods(selection.api, GATEWAY_PODS.selector, selection.namespaces, signal);
    return otherGatewaysAmong(pods, { admin, node, pod: process.env['POD_NAME'] });
  } catch (error) {
    if (signal.aborted) return `the API server did not respond within ${timeoutMs} ms`;
    if (error instanceof ApiError) return error.message;
    throw error;
  }
}

/** `local.pod` names the pod that runs this command. Without it, any gateway on `local.node` may be that pod. */
export function otherGatewaysAmong(
  pods: readonly Pod[],
  local: { readonly admin: string; readonly node: string; readonly pod: string | undefined },
): readonly GatewayAt[] {
  return pods.flatMap(({ node, name, finished, ready, leaving, addresses: [address] }) => {
    const admin = address && adminAt(address, local.admin);
    const isLocal = admin === local.admin || (node === local.node && name === (local.pod ?? name));
    return node === undefined || finished || isLocal ? [] : { node, name, admin, isServing: ready && !leaving };
  });
}

interface Search {
  /** Known gateways, which are queried without waiting for the API server's list. */
  readonly reported?: readonly GatewayAt[];
  /** Whether this gateway's response is sufficient, so that the search can stop waiting for the others. */
  isEnough?(gateway: GatewayFences): boolean;
}

/** Queries the other nodes' gateways for their fences. `admin` and `node` identify the local gateway. */
export async function askOtherGateways(
  { admin, token }: AdminFlags,
  node: string,
  { reported = [], isEnough }: Search = {},
): Promise<GatewaySurvey> {
  const answered = new Map<string, GatewayFences>();
  const failed = new Map<string, string>();
  const notAsked: string[] = [];
  const { promise: searching, resolve, reject } = Promise.withResolvers<unknown>();
  const ask = async (gateway: GatewayAt) => {
    const answer = gateway.admin === undefined ? 'has no address yet' : await askGateway(gateway.admin, token);
    if (typeof answer === 'string') {
      failed.set(gateway.node, oneLine(`NO RESPONSE from ${gateway.node} (${gateway.name}): ${answer}`));
      return;
    }
    // During a rolling update, a node has two gateways, and one of them is still starting or stopping its fences.
    // Prefer the gateway with more fences.
    if (answer.fences.length >= (answered.get(gateway.node)?.fences.length ?? 0)) answered.set(gateway.node, answer);
    if (isEnough?.(answer)) resolve(undefined);
  };
  const askListed = async () => {
    const listed = await listGateways(admin, node, LIST_MAX_MS);
    if (typeof listed === 'string') notAsked.push(oneLine(`Other nodes were not queried: ${listed}`));
    else
      await askEach(
        listed.filter((gateway) => gateway.node !== node),
        ask,
      );
  };
  Promise.all([askEach(reported, ask), askListed()]).then(resolve, reject);
  await searching;
  const missing = [...failed].flatMap(([name, line]) => (answered.has(name) ? [] : line));
  return { answered: [...answered.values()], missing: [...missing.sort(), ...notAsked] };
}

/** Fences that know no members yet, because their app has not gossiped, come last. */
export function fencesOf(gateways: readonly GatewayFences[]): readonly { gateway: GatewayFences; fence: BriefFence }[] {
  return gateways
    .flatMap((gateway) => gateway.fences.map((fence) => ({ gateway, fence })))
    .sort((a, b) => informedFirst(a.fence, b.fence));
}

/** Resolves with the gateway's fences, or with the reason why it did not answer. */
async function askGateway(admin: string, token: WriteToken | undefined): Promise<GatewayFences | string> {
  try {
    const answer = await callAdmin({ admin, token, isDiscovered: true, path: BRIEF_ADOPTION_PATH });
    const { fences } = readResponse(briefAdoptionSchema, answer) ?? {};
    return fences === undefined ? 'the process at that address is not a gateway' : { admin, fences };
  } catch (error) {
    return whyUnanswered(error);
  }
}
