/**
 * Watches for gateways that may discover different rings from this gateway. They either belong to another installation
 * of Ringfence, or belong to this installation but run an earlier Ringfence release.
 */
import { type Pod, readPod } from '../../../inputs/kubernetes/pod.ts';
import { createPodWatch, type PodWatch } from '../../../inputs/kubernetes/pod-watch.ts';
import { listAll, type WatchOptions } from '../../../inputs/kubernetes/watch.ts';
import { APP_NAME_LABEL, RELEASE_LABEL, TABLE_REVISION } from '../members/known-apps.ts';

/** Says which revision of KNOWN_APPS a gateway has. Gateways with revision 1 lack this label. */
export const REVISION_LABEL = 'ringfence.dev/known-apps';

/**
 * Selects the gateway pods of every installation and every Ringfence release. Only DaemonSet pods have the label
 * `pod-template-generation`.
 */
export const GATEWAY_PODS = `${APP_NAME_LABEL}=ringfence,pod-template-generation`;

/** Identifies a gateway that the Helm chart installed. */
export interface GatewayInstallation {
  readonly namespace: string;
  /** The name of the Helm release, which is also the name of the Lease. */
  readonly release: string;
  /** The name of this gateway's pod. */
  readonly pod: string;
}

type Installation = Pick<GatewayInstallation, 'namespace' | 'release'>;

/** Lists the gateway pods of one installation on one node. Rejects with an ApiError. */
export function listGatewaysOn(
  api: WatchOptions['api'],
  installation: Installation,
  node: string,
  signal: AbortSignal,
): Promise<readonly Pod[]> {
  return listGatewayPods(api, installation, { fieldSelector: `spec.nodeName=${node}` }, signal);
}

/** Lists those whose first address is `address`, from the API server's cache. Rejects with an ApiError. */
export function listGatewaysAt(
  api: WatchOptions['api'],
  installation: Installation,
  address: string,
  signal: AbortSignal,
): Promise<readonly Pod[]> {
  return listGatewayPods(api, installation, { fieldSelector: `status.podIP=${address}`, resourceVersion: '0' }, signal);
}

function listGatewayPods(
  api: WatchOptions['api'],
  { namespace, release }: Installation,
  filter: Readonly<Record<string, string>>,
  signal: AbortSignal,
): Promise<readonly Pod[]> {
  const query = { labelSelector: `${GATEWAY_PODS},${RELEASE_LABEL}=${release}`, ...filter };
  return listAll(api, [{ path: `/api/v1/namespaces/${namespace}/pods`, query, read: readPod }], signal);
}

/** One example pod for each kind of other gateway, as `namespace/name`. */
export interface OtherGateways {
  /** A gateway of another installation. Its selector is unknown here, so it may be fencing any pod. */
  readonly ofOtherInstallation?: string | undefined;
  /** A gateway that lacks the newest entries of KNOWN_APPS, as during an upgrade or a rollback. */
  readonly ofEarlierRevision?: string | undefined;
}

export interface OtherGatewaysWatch {
  /** Undefined until the API server has listed the pods or has denied access. */
  known(): OtherGateways | undefined;
  start(): void;
  stop(): void;
}

export function watchOtherGateways(
  { namespace, release }: { readonly namespace: string; readonly release: string },
  options: WatchOptions,
): OtherGatewaysWatch {
  /**
   * The watches to which the API server has denied access. `known` does not wait for these watches to sync, even if
   * their later requests fail for another reason.
   */
  const forbidden = new Set<PodWatch>();
  const open = (selector: string, namespaces: readonly string[]) => {
    const watch: PodWatch = createPodWatch({
      ...options,
      selector: [`${GATEWAY_PODS},${selector}`],
      namespaces,
      onProblem(why) {
        options.onProblem(why);
        if (!watch.isForbidden()) return;
        forbidden.add(watch);
        options.onChange();
      },
    });
    return watch;
  };
  const others = open(`${RELEASE_LABEL},${RELEASE_LABEL}!=${release}`, []);
  // An older gateway does not fence the apps that its KNOWN_APPS lacks. While it runs, this gateway does not fence
  // those apps either, because members would be cut off. Any pod can carry a gateway's Kubernetes labels, so trust only
  // pods in the gateways' own namespace.
  const earlier = open(`${RELEASE_LABEL}=${release},${REVISION_LABEL}!=${TABLE_REVISION}`, [namespace]);
  const watches = [others, earlier];
  return {
    known: () =>
      watches.every((watch) => watch.synced() || forbidden.has(watch))
        ? {
            // Anyone can give a pod the Kubernetes labels of a gateway, so the pod must also be running and privileged.
            ofOtherInstallation: firstActivePodName(
              others.pods().filter(({ running, isPrivileged }) => running && isPrivileged),
            ),
            ofEarlierRevision: firstActivePodName(earlier.pods().filter(hasEarlierRevision)),
          }
        : undefined,
    start() {
      for (const watch of watches) watch.start();
    },
    stop() {
      for (const watch of watches) watch.stop();
    },
  };
}

/** The watch also lists gateways with a newer table. They are ignored, because they must adapt to this one. */
function hasEarlierRevision({ labels }: Pod): boolean {
  return Number(labels[REVISION_LABEL] ?? 1) < TABLE_REVISION;
}

/** A deleted pod stays listed for as long as its node is down, so terminating pods do not count. */
function firstActivePodName(pods: readonly Pod[]): string | undefined {
  return pods.flatMap(({ namespace, name, finished, leaving }) =>
    finished || leaving ? [] : `${namespace}/${name}`,
  )[0];
}
