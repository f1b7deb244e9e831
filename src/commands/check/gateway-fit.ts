/** Whether gateways could run on a cluster, by what its nodes, namespaces and pods say. docs/install/platforms.md has the grounds for each rule. No I/O. */

import { groups } from '../../base/process/group-by.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import { fieldsOf, listOf, textOf, textsOf } from '../../inputs/kubernetes/pod.ts';
import { nameOf, type RingSurvey } from '../../modes/gateway/survey.ts';
import { POD_SECURITY_LABEL } from '../../modes/sidecar/obstacles.ts';
import { someOf } from './some-of.ts';
import { commandFor, type Target } from './target.ts';

export interface Node {
  readonly uid: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** `status.nodeInfo`. */
  readonly info: Readonly<Record<string, string>>;
  /** Whether its condition Ready is false or unknown. */
  readonly isDown: boolean;
}

export interface GatewayFit {
  /** `partly`: some members would get no fence. */
  readonly fit: 'installed' | 'yes' | 'partly' | 'no' | 'unknown';
  /** Why members would get no fence. */
  readonly obstacles: readonly string[];
  readonly notes: readonly string[];
  /** A line for a shell. Null where there is nothing to install. */
  readonly install: string | null;
}

export interface FitFacts {
  readonly rings: readonly RingSurvey[];
  /** Undefined where they could not be read. */
  readonly nodes: readonly Node[] | undefined;
  readonly namespaces: readonly Namespace[];
  readonly isInstalled: boolean;
  readonly target: Target;
  /** The folder of the Helm chart. */
  readonly chart: string;
}

const NAMESPACE = 'ringfence';

/** Reads an object of `/api/v1/nodes`. */
export function readNode(object: unknown): Node | undefined {
  const { metadata, status } = fieldsOf(object);
  const { uid, name, labels } = fieldsOf(metadata);
  if (typeof uid !== 'string') return undefined;
  const { nodeInfo, conditions } = fieldsOf(status);
  const isDown = listOf(conditions)
    .map(fieldsOf)
    .some((one) => one['type'] === 'Ready' && one['status'] !== 'True');
  return { uid, name: textOf(name), labels: textsOf(labels), info: textsOf(nodeInfo), isDown };
}

export function judgeFit({ rings, nodes, namespaces, isInstalled, target, chart }: FitFacts): GatewayFit {
  const members = rings.flatMap((ring) => ring.members).filter(({ pod }) => pod.running);
  const used = new Set(members.map(({ pod }) => pod.node));
  const relevant = (nodes ?? []).filter(({ name }) => used.size === 0 || used.has(name));
  const unfit = new Set(relevant.filter(whyUnfit).map(({ name }) => name));
  const labelsOf = new Map(namespaces.map(({ name, labels }) => [name, labels]));
  const skipped = members.flatMap(({ pod, plan }) => (plan.alone ? { pod, why: plan.alone.why } : []));
  const obstacles = [
    ...aboutNodes(relevant, whyUnfit),
    ...groups(skipped, ({ why }) => why).map(
      (same) => `No fence for ${someOf(same.map(({ pod }) => nameOf(pod)))}: such a pod ${same[0].why}.`,
    ),
  ];
  if (isInstalled) return { fit: 'installed', obstacles, notes: [], install: null };

  const withoutFence = new Set(skipped.map(({ pod }) => pod));
  const isImpossible =
    members.length > 0
      ? members.every(({ pod }) => withoutFence.has(pod) || unfit.has(pod.node ?? ''))
      : unfit.size > 0 && unfit.size === relevant.length;
  if (isImpossible) return { fit: 'no', obstacles, notes: [], install: null };

  const own = labelsOf.get(NAMESPACE);
  const level = own?.[POD_SECURITY_LABEL] ?? 'privileged';
  const usesDocker = relevant.some((node) => runtimeOf(node) === 'docker');
  const notes = [
    ...aboutNodes(relevant, whatToMind),
    ...(usesDocker && relevant.some((node) => runtimeOf(node) !== 'docker')
      ? ['Docker and other runtimes keep network namespaces in different folders, and the chart names only one.']
      : []),
    ...(level === 'privileged'
      ? []
      : [`The namespace ${NAMESPACE} enforces the Pod Security level ${level}. The command changes that.`]),
    'A gateway needs the Pod Security level privileged, and is as good as root on its node. Kernel modules and admission policies cannot be read from here.',
  ];
  const [kubectl, helm] = [commandFor('kubectl', target), commandFor('helm', target)];
  const install = [
    ...(own === undefined ? [`${kubectl} create namespace ${NAMESPACE}`] : []),
    `${kubectl} label --overwrite namespace ${NAMESPACE} ${POD_SECURITY_LABEL}=privileged`,
    `${helm} install ringfence ${shellWord(chart)} -n ${NAMESPACE} --wait --set image.repository="$IMAGE"${usesDocker ? ' --set netnsDir=/run/docker/netns' : ''}`,
  ].join(' && ');
  return { fit: nodes === undefined ? 'unknown' : obstacles.length > 0 ? 'partly' : 'yes', obstacles, notes, install };
}

/** One sentence for all nodes of which `say` says the same. */
function aboutNodes(nodes: readonly Node[], say: (node: Node) => string | undefined): readonly string[] {
  return groups(nodes.filter(say), (node) => say(node) ?? '').map(
    (same) => `On ${someOf(same.map(({ name }) => name))}: ${say(same[0])}.`,
  );
}

export function whyUnfit({ name, labels, info }: Node): string | undefined {
  const { operatingSystem, architecture = '', osImage = '' } = info;
  if (operatingSystem !== 'linux') return 'a gateway needs Linux';
  if (!['amd64', 'arm64'].includes(architecture)) return `a gateway needs amd64 or arm64, and this is ${architecture}`;
  if (name.startsWith('gk3-')) return 'GKE Autopilot refuses the capabilities of a gateway';
  if (labels['eks.amazonaws.com/compute-type'] === 'fargate') return 'Fargate runs no DaemonSets';
  if (labels['type'] === 'virtual-kubelet') return 'a virtual node runs no gateway';
  if (osImage.startsWith('Talos') && !isBefore(osImage, [1, 12]) && isBefore(osImage, [1, 13, 8]))
    return 'the kernel of Talos lacks nft_socket from 1.12 until 1.13.8';
  return undefined;
}

function whatToMind(node: Node): string | undefined {
  const { kernelVersion = '', osImage = '' } = node.info;
  if (whyUnfit(node) !== undefined) return undefined;
  if (!['containerd', 'cri-o', 'docker'].includes(runtimeOf(node)))
    return `the runtime ${runtimeOf(node)} is not known, so set netnsDir to where it keeps network namespaces`;
  if (osImage.startsWith('Container-Optimized OS')) return 'some builds of Container-Optimized OS lack nftables';
  if (isBefore(kernelVersion, [5, 17])) return 'the kernel is older than 5.17, and gateways are not tested on those';
  return undefined;
}

function runtimeOf({ info }: Node): string {
  return info['containerRuntimeVersion']?.split(':')[0] ?? '';
}

/** Whether the first version number in `text` is lower than `version`. */
function isBefore(text: string, version: readonly number[]): boolean {
  const found = (/\d+(\.\d+)+/.exec(text)?.[0] ?? '').split('.').map(Number);
  return (version.map((part, i) => (found[i] ?? 0) - part).find((difference) => difference !== 0) ?? 0) < 0;
}
