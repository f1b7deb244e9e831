/** Determines from a cluster's nodes, namespaces and pods whether gateways could run there. No I/O. */

import { groups } from '../../base/process/group-by.ts';
import { VERSION } from '../../base/process/version.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { fieldsOf, listOf, textOf, textsOf } from '../../inputs/kubernetes/fields.ts';
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import { qualifiedName, type RingSurvey } from '../../modes/gateway/members/survey.ts';
import { POD_SECURITY_LABEL } from '../../modes/sidecar/obstacles.ts';
import { type NodeDescription, type PlatformEvidence, platformOf } from './platforms.ts';
import { someOf } from './some-of.ts';
import { commandFor, type Target } from './target.ts';

export interface Node extends NodeDescription {
  readonly uid: string;
  /** Whether the node's Ready condition is False or Unknown. */
  readonly isDown: boolean;
}

export interface GatewayFit {
  /**
   * Whether gateways can run on the nodes that have running members, or on all nodes if no member runs. The first value
   * that applies wins:
   * - `installed`: gateways are already installed.
   * - `no`: no member would get a fence.
   * - `unknown`: the nodes could not be read, or a node's platform is not known to work.
   * - `partly`: some members would get no fence.
   * - `yes`: none of the above.
   */
  readonly fit: 'installed' | 'yes' | 'partly' | 'no' | 'unknown';
  /** Why members would get no fence. */
  readonly obstacles: readonly string[];
  readonly notes: readonly string[];
  /** The shell command that installs the gateways. Null if `fit` is `installed` or `no`. */
  readonly install: string | null;
  /** Whether `install` loads the image from the local Docker engine into the nodes, so that it needs no registry. */
  readonly loadsImage: boolean;
}

export interface FitFacts {
  readonly rings: readonly RingSurvey[];
  /** Undefined if the nodes could not be listed. */
  readonly nodes: readonly Node[] | undefined;
  readonly namespaces: readonly Namespace[];
  readonly isInstalled: boolean;
  readonly target: Target;
  readonly chart: string;
}

const NAMESPACE = 'ringfence';

/** The image that the install command uses. The chart adds this tag to the repository. */
export const TAGGED_IMAGE = `$IMAGE:${VERSION}`;

/** In a message, each phrase follows the name of a supported platform. */
const CONFIDENCE: Readonly<Record<PlatformEvidence, string>> = {
  run: 'is covered by the tests',
  'run on a kernel with the same modules missing':
    'should work, according to tests on another kernel with the same modules missing',
  'only read': 'has not been tested, but its kernel configuration suggests that it will work',
};

const HOW_TO_FIND_OUT =
  'To find out whether gateways work, install them at observe and run kubectl get gossiprings -A -o wide. If a kernel lacks a module, the output shows the node and the module, and gossip is not affected.';

const K3D_MOUNTS =
  'Gateways start only if k3d 5.6.1 or later created the cluster, because they need shared mounts. This check cannot see that version.';

/** Reads an object of `/api/v1/nodes`. */
export function readNode(object: unknown): Node | undefined {
  const { metadata, spec, status } = fieldsOf(object);
  const { uid, name, labels } = fieldsOf(metadata);
  if (typeof uid !== 'string') return undefined;
  const { nodeInfo, conditions } = fieldsOf(status);
  const isDown = listOf(conditions)
    .map(fieldsOf)
    .some((one) => one['type'] === 'Ready' && one['status'] !== 'True');
  const providerId = textOf(fieldsOf(spec)['providerID']);
  return { uid, name: textOf(name), labels: textsOf(labels), info: textsOf(nodeInfo), providerId, isDown };
}

export function judgeFit({ rings, nodes, namespaces, isInstalled, target, chart }: FitFacts): GatewayFit {
  const members = rings.flatMap((ring) => ring.members).filter(({ pod }) => pod.running);
  const used = new Set(members.map(({ pod }) => pod.node));
  const relevant = (nodes ?? []).filter(({ name }) => used.size === 0 || used.has(name));
  const unfit = new Set(relevant.filter(whyUnfit).map(({ name }) => name));
  const labelsOf = new Map(namespaces.map(({ name, labels }) => [name, labels]));
  const skipped = members.flatMap(({ pod, plan }) => (plan.skipped ? { pod, why: plan.skipped.why } : []));
  const obstacles = [
    ...aboutNodes(relevant, whyUnfit),
    ...groups(skipped, ({ why }) => why).map(
      (same) =>
        `No fence for ${someOf(same.map(({ pod }) => qualifiedName(pod)))}: ${same.length === 1 ? 'this pod' : 'each of these pods'} ${same[0].why}.`,
    ),
  ];
  if (isInstalled) return { fit: 'installed', obstacles, notes: [], install: null, loadsImage: false };

  const withoutFence = new Set(skipped.map(({ pod }) => pod));
  const isImpossible =
    members.length > 0
      ? members.every(({ pod }) => withoutFence.has(pod) || unfit.has(pod.node ?? ''))
      : unfit.size > 0 && unfit.size === relevant.length;
  if (isImpossible) return { fit: 'no', obstacles, notes: [], install: null, loadsImage: false };

  const own = labelsOf.get(NAMESPACE);
  const level = own?.[POD_SECURITY_LABEL] ?? 'privileged';
  const usesDocker = relevant.some((node) => runtimeOf(node) === 'docker');
  const candidates = relevant.filter(({ name }) => !unfit.has(name));
  const isKnown = candidates.length > 0 && candidates.every((node) => platformOf(node).works === 'yes');
  const notes = [
    ...aboutNodes(candidates, platformNote),
    ...(isKnown ? [] : [HOW_TO_FIND_OUT]),
    ...aboutNodes(candidates, runtimeNote),
    ...(candidates.some(k3dClusterOf) ? [K3D_MOUNTS] : []),
    ...(usesDocker && relevant.some((node) => runtimeOf(node) !== 'docker')
      ? [
          'Docker and other runtimes keep network namespaces in different directories, and the chart supports only one (netnsDir).',
        ]
      : []),
    ...(level === 'privileged'
      ? []
      : [
          `The namespace ${NAMESPACE} enforces the Pod Security level ${level}. The install command changes it to privileged.`,
        ]),
    'A gateway needs the Pod Security level privileged, and can read and change all pod traffic on its node. This check cannot see kernel modules or admission policies.',
  ];
  const kubectl = commandFor('kubectl', target);
  const helm = commandFor('helm', target);
  const load = nodes?.map(imageLoadCommand).find((command) => command !== undefined);
  const loadsImage = load !== undefined;
  const install = [
    ...(loadsImage ? [load] : []),
    ...(own === undefined ? [`${kubectl} create namespace ${NAMESPACE}`] : []),
    `${kubectl} label --overwrite namespace ${NAMESPACE} ${POD_SECURITY_LABEL}=privileged`,
    `${helm} install ringfence ${shellWord(chart)} -n ${NAMESPACE} --wait --set image.repository="$IMAGE"${usesDocker ? ' --set netnsDir=/run/docker/netns' : ''}`,
  ].join(' && ');
  if (!isKnown) return { fit: 'unknown', obstacles, notes, install, loadsImage };
  return { fit: obstacles.length > 0 ? 'partly' : 'yes', obstacles, notes, install, loadsImage };
}

/** For a node of a local cluster, returns the command that copies the image from Docker to the cluster's nodes. */
function imageLoadCommand(node: Node): string | undefined {
  const kind = /^kind:\/\/docker\/([^/]+)\//.exec(node.providerId)?.[1];
  if (kind !== undefined) return `kind load docker-image "${TAGGED_IMAGE}" --name ${shellWord(kind)}`;
  const k3d = k3dClusterOf(node);
  if (k3d !== undefined) return `k3d image import "${TAGGED_IMAGE}" -c ${shellWord(k3d)}`;
  const minikube = node.labels['minikube.k8s.io/name'];
  return minikube ? `minikube image load "${TAGGED_IMAGE}" -p ${shellWord(minikube)}` : undefined;
}

function k3dClusterOf({ name }: Node): string | undefined {
  return /^k3d-(.+)-(?:server|agent)-\d+$/.exec(name)?.[1];
}

/** Groups the nodes by the text that `say` returns, and builds one sentence per group. */
function aboutNodes(nodes: readonly Node[], say: (node: Node) => string | undefined): readonly string[] {
  return groups(nodes.filter(say), (node) => say(node) ?? '').map(
    (same) => `On ${someOf(same.map(({ name }) => name))}: ${say(same[0])}.`,
  );
}

export function whyUnfit(node: Node): string | undefined {
  const { operatingSystem, architecture = '' } = node.info;
  if (operatingSystem !== 'linux') return 'a gateway needs Linux';
  if (!['amd64', 'arm64'].includes(architecture)) return `a gateway needs amd64 or arm64, not ${architecture}`;
  const platform = platformOf(node);
  return platform.works === 'no' ? `${platform.name} is not supported, because ${platform.because}` : undefined;
}

function platformNote(node: Node): string {
  const platform = platformOf(node);
  if (platform.works === 'yes') return `${platform.name} ${CONFIDENCE[platform.evidence]}`;
  const { osImage = '', kernelVersion = '' } = node.info;
  return platform.works === 'as its host'
    ? `Linux ${kernelVersion} is not known to work. The platform is ${platform.name}, and ${platform.because}`
    : `${osImage} with Linux ${kernelVersion} is not known to work, because ${platform.because}`;
}

function runtimeNote(node: Node): string | undefined {
  const runtime = runtimeOf(node);
  if (['containerd', 'cri-o', 'docker'].includes(runtime)) return undefined;
  return `the container runtime ${runtime} is unknown, so set netnsDir to the directory where it keeps network namespaces`;
}

function runtimeOf({ info }: Node): string {
  return info['containerRuntimeVersion']?.split(':')[0] ?? '';
}
