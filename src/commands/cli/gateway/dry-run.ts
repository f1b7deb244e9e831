/**
 * `ringfence gateway --dry-run`: lists the pods that a gateway would fence, each with its cluster label. It also
 * explains why the gateway would skip the other pods.
 */

import { SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { CliError, EXIT, oneLine } from '../../../base/process/exit.ts';
import { groups } from '../../../base/process/group-by.ts';
import { count } from '../../../base/terminal/text.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { FenceConfig } from '../../../inputs/config/resolve.ts';
import { createApi, type KubernetesApi, settingsInPod, type WritableApi } from '../../../inputs/kubernetes/api.ts';
import { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import { suspectedGossipPort } from '../../../inputs/kubernetes/gossip-ports.ts';
import { listNamespaces } from '../../../inputs/kubernetes/namespace-watch.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../../inputs/kubernetes/pod.ts';
import { searchPods } from '../../../inputs/kubernetes/pod-watch.ts';
import { MEMBER_LABEL } from '../../../modes/gateway/members/known-apps.ts';
import {
  predictMovedPort,
  qualifiedName,
  type Survey,
  type SurveyedMember,
  surveyPods,
  withNamespaces,
} from '../../../modes/gateway/members/survey.ts';
import { hasSidecar, type PodFacts } from '../../../modes/gateway/plan.ts';
import { listMembers } from '../../../modes/gateway/watch/member-watch.ts';
import { movedPortText } from '../../../report/findings/moved-port.ts';
import { compareText, nameList } from '../../../report/findings/words.ts';
import { withLargePages } from '../../check/large-lists.ts';
import { readGatewayFile } from '../config.ts';

export interface DryRunFlags {
  readonly json?: boolean;
  readonly node?: string;
}

/**
 * Rejects with a CliError: exit code 78 if `file` is not a gateway's configuration, or 1 if the API server does not
 * respond.
 */
export async function dryRunGateway(file: string, flags: DryRunFlags): Promise<number> {
  const gateway = readGatewayFile(file);
  const api = withLargePages(openApi(file, gateway));
  const pods = await readPods(api, gateway);
  const { node } = flags;
  const survey = surveyPods(pods, gateway, node);
  const unrecognised = await findUnrecognised(api, gateway, survey, node);
  const text =
    flags.json === true
      ? JSON.stringify(toJson(survey, unrecognised), null, 2)
      : [formatSurvey(survey, gateway, node), ...unrecognisedLines(unrecognised)].join('\n');
  process.stdout.write(`${text}\n`);
  return EXIT.ok;
}

/** Lists the running pods that appear to gossip, but are missing from the survey. A failure is only a warning. */
async function findUnrecognised(
  api: KubernetesApi,
  { namespaces }: GatewayFile,
  { rings, others }: Survey,
  node?: string,
): Promise<readonly Pod[]> {
  const surveyed = [...rings.flatMap(({ members, siblings }) => [...members, ...siblings]), ...others];
  const uids = new Set(surveyed.map(({ pod }) => pod.uid));
  const fits = (pod: Pod): boolean =>
    !uids.has(pod.uid) &&
    !hasSidecar(pod) &&
    (node === undefined || pod.node === node) &&
    suspectedGossipPort(pod) !== undefined;
  const pods = await searchPods(api, fits, namespaces).catch((error: unknown) => {
    if (!(error instanceof ApiError)) throw error;
    process.stderr.write(`ringfence: cannot search for unrecognised pods that gossip: ${oneLine(error.message)}\n`);
    return [];
  });
  return pods.toSorted((a, b) => compareText(qualifiedName(a), qualifiedName(b)));
}

function unrecognisedLines(pods: readonly Pod[]): string[] {
  if (pods.length === 0) return [];
  const width = Math.max(...pods.map((pod) => qualifiedName(pod).length));
  return [
    '',
    'These pods have a usual gossip port, but match no known app or selector, and would get no fence:',
    ...pods.map((pod) => `  ${oneLine(qualifiedName(pod)).padEnd(width)}  port ${suspectedGossipPort(pod)}`),
    `To fence one, label it ${MEMBER_LABEL.key}=${MEMBER_LABEL.value} or add it to gateway.selector, and annotate it with ${ANNOTATION_PREFIX}cluster and ${ANNOTATION_PREFIX}port.`,
  ];
}

/** Throws a CliError if neither the settings nor the pod's environment specify an API server. */
export function openApi(file: string, { api }: GatewayFile): WritableApi {
  const settings = api ?? settingsInPod(process.env);
  if (settings !== undefined) return createApi(settings, SYSTEM_CLOCK);
  const how = 'run kubectl proxy, and set gateway.api.server to http://127.0.0.1:8001';
  throw new CliError(EXIT.config, [`${file}: the API server's address is unknown outside a pod: ${how}`]);
}

/** Lists the pods that may currently be members. Rejects with a CliError. */
export async function readPods(
  api: KubernetesApi,
  { selector, namespaces }: GatewayFile,
): Promise<readonly PodFacts[]> {
  const pods = await exitOnApiError(listMembers(api, { selector, namespaces }));
  return withNamespaces(pods, await exitOnApiError(listNamespaces(api, namespaces)));
}

/** Turns an ApiError into a CliError with exit code 1. */
export async function exitOnApiError<T>(request: Promise<T>): Promise<T> {
  try {
    return await request;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    throw new CliError(EXIT.failure, [`ringfence: ${oneLine(error.message)}`], { cause: error });
  }
}

function toJson({ rings, others }: Survey, unrecognised: readonly Pod[]): object {
  const about = ({ pod, plan, unfencedPorts }: Survey['others'][number]) => ({
    namespace: pod.namespace,
    name: pod.name,
    node: pod.node ?? null,
    why: plan.skipped?.why ?? null,
    warnings: plan.warnings,
    unfencedPorts: unfencedPorts.map(({ port, advice }) => ({ port, advice })),
  });
  return {
    rings: rings.map(({ cluster, members, siblings, doubt }) => ({
      cluster,
      doubt: doubt ?? null,
      pods: members.map((member) => ({
        ...about(member),
        port: member.port,
        gossipsOn: predictMovedPort(member)?.actual,
        fenced: member.fence !== undefined,
        stage: member.fence === undefined ? null : stageOf(member.fence),
      })),
      siblings: siblings.map((sibling) => ({ ...about(sibling), port: sibling.port })),
    })),
    others: others.map(about),
    unrecognised: unrecognised.map((pod) => ({
      namespace: pod.namespace,
      name: pod.name,
      node: pod.node ?? null,
      port: suspectedGossipPort(pod),
    })),
  };
}

/** Returns null if the fence determines its stage at startup. */
function stageOf({ stage, auto, goal }: FenceConfig): string | null {
  return stage ?? (auto || goal !== undefined ? 'auto' : null);
}

function formatSurvey({ rings, others }: Survey, { selector, namespaces }: GatewayFile, node?: string): string {
  const pods = new Set([...rings.flatMap(({ members }) => members), ...others].map(({ pod }) => pod));
  const siblingPods = new Set(rings.flatMap(({ siblings }) => siblings.map(({ pod }) => pod)));
  if (pods.size + siblingPods.size === 0) {
    const where = `${namespaces.length === 0 ? 'any namespace' : namespaces.join(', ')}${node === undefined ? '' : ` on the node ${node}`}`;
    const labels = selector?.join(' or ') ?? `${MEMBER_LABEL.key}=${MEMBER_LABEL.value} or those of a known app`;
    return `No pod in ${where} has the labels ${labels}: set gateway.selector to match the members' pod labels.`;
  }
  const fenced = new Set(rings.flatMap(({ members }) => members.filter(({ fence }) => fence).map(({ pod }) => pod)));
  const width = Math.max(...[...pods, ...siblingPods].map((pod) => qualifiedName(pod).length));
  const line = ({ pod }: Pick<SurveyedMember, 'pod'>, text: string) => `  ${qualifiedName(pod).padEnd(width)}  ${text}`;
  const parts = [
    [`${fenced.size} of ${count(pods.size, 'pod')} would be fenced, in ${count(rings.length, 'ring')}`],
    ...rings.map(({ cluster, members, siblings, doubt }) => [
      `${cluster}: ${members.filter(({ fence }) => fence).length} of ${count(members.length, 'member')}${siblingCountText(siblings)}`,
      ...(doubt === undefined ? [] : [`  MAY BE SEVERAL RINGS: ${doubt}`]),
      ...members.flatMap((member) => [
        line(member, memberText(member)),
        ...member.plan.warnings.map((warning) => line(member, `WARNING: ${warning}`)),
      ]),
      ...siblings.map((sibling) => line(sibling, siblingText(sibling))),
      ...movedPortLines(members),
      ...unfencedPortLines([...members, ...siblings]),
    ]),
    ...(others.length === 0
      ? []
      : [['Not in any known ring:', ...others.map((one) => line(one, `NO FENCE: ${one.plan.skipped?.why}`))]]),
  ];
  return parts.map((lines) => lines.map((text) => text.replace(/[^\x20-\x7e]/g, '?')).join('\n')).join('\n\n');
}

function movedPortLines(members: readonly SurveyedMember[]): string[] {
  const all = members.flatMap((member) => {
    const moved = predictMovedPort(member);
    return moved === undefined ? [] : { pod: qualifiedName(member.pod), moved };
  });
  return groups(all, ({ moved }) => `${moved.expected} ${moved.annotation}`).map(
    (same) => `  WARNING: ${movedPortText(nameList(same.map(({ pod }) => pod)), same[0].moved)}`,
  );
}

/** Lists each port once, because all pods of a workload have the same ports. */
function unfencedPortLines(members: readonly SurveyedMember[]): string[] {
  const all = members.flatMap(({ pod, unfencedPorts }) => unfencedPorts.map((one) => ({ ...one, pod })));
  return groups(all, ({ port, advice }) => `${port} ${advice}`).map((same) => {
    const [{ port, isWan, advice }] = same;
    const pods = nameList(same.map(({ pod }) => qualifiedName(pod)));
    return `  ${isWan ? 'NOTE' : 'WARNING'}: gossip port ${port} of ${pods} gets no fence. ${advice}.`;
  });
}

function memberText({ pod, port, fence, plan }: SurveyedMember): string {
  if (fence === undefined) return `NO FENCE: ${plan.skipped?.why}`;
  const upTo = (fence.goal ?? 'enforce') === 'enforce' ? '' : ` (target stage ${fence.goal})`;
  return `port ${port}, stage ${stageOf(fence) ?? 'determined at startup'}${upTo}, on ${pod.node}`;
}

/** Siblings have rows too, but do not count as members, because only a gateway can see whether they listen. */
function siblingCountText({ length }: readonly SurveyedMember[]): string {
  return length === 0 ? '' : `, and ${count(length, 'other pod')} that may gossip`;
}

function siblingText({ pod, port, fence, plan }: SurveyedMember): string {
  const then = fence === undefined ? `get no fence, because it ${plan.skipped?.why}` : `get a fence, on ${pod.node}`;
  return `if this pod listens on port ${port}, it is a member and would ${then}`;
}
