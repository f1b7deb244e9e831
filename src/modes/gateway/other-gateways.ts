/** Watches for gateways that do not find the same rings as this one: those of another installation, and those of an earlier release in this one. */
import { type Pod, readPod } from '../../inputs/kubernetes/pod.ts';
import { createPodWatch, type PodWatch } from '../../inputs/kubernetes/pod-watch.ts';
import { listAll, type WatchOptions } from '../../inputs/kubernetes/watch.ts';
import { APP_LABEL, RELEASE_LABEL, TABLE_REVISION } from './known-apps.ts';

/** The chart puts it on the pods of gateways that have the table of known apps. */
const FINDS_MEMBERS_LABEL = 'ringfence.dev/finds-members';

/** Has the TABLE_REVISION of a gateway. Those of revision 1 lack it. */
export const REVISION_LABEL = 'ringfence.dev/known-apps';

/** Selects the gateways of every installation and release. Only the pods of a DaemonSet have the second label. */
export const GATEWAY_PODS = `${APP_LABEL}=ringfence,pod-template-generation`;

/** The gateways of one installation on a node. Rejects with an ApiError. */
export function listGatewaysOn(
  api: WatchOptions['api'],
  { namespace, release }: { readonly namespace: string; readonly release: string },
  node: string,
  signal: AbortSignal,
): Promise<readonly Pod[]> {
  const query = {
    labelSelector: `${GATEWAY_PODS},${RELEASE_LABEL}=${release}`,
    fieldSelector: `spec.nodeName=${node}`,
  };
  return listAll(api, [{ path: `/api/v1/namespaces/${namespace}/pods`, query, read: readPod }], signal);
}

/** One pod of each kind, as `namespace/name`. */
export interface OtherGateways {
  /** It may guard any pod, because its selector is not known here. */
  readonly ofOtherInstallation?: string | undefined;
  /** An upgrade or a rollback is under way. Its pod is listed some seconds before it guards anything. */
  readonly ofEarlierRelease?: string | undefined;
  /** The same for a release that may have the table of known apps, but lacks its latest rows and the annotation `extra-ports`. */
  readonly ofEarlierRevision?: string | undefined;
}

export interface OtherGatewaysWatch {
  /** Undefined until the API server has listed or refused the pods. */
  known(): OtherGateways | undefined;
  start(): void;
  stop(): void;
}

export function watchOtherGateways(
  { namespace, release }: { readonly namespace: string; readonly release: string },
  options: WatchOptions,
): OtherGatewaysWatch {
  /** A refusal stays an answer when later requests fail for another reason. */
  const refused = new Set<PodWatch>();
  const open = (selector: string, namespaces: readonly string[]) => {
    const watch: PodWatch = createPodWatch({
      ...options,
      selector: [`${GATEWAY_PODS},${selector}`],
      namespaces,
      onProblem(why) {
        options.onProblem(why);
        if (!watch.isForbidden()) return;
        refused.add(watch);
        options.onChange();
      },
    });
    return watch;
  };
  const others = open(`${RELEASE_LABEL},${RELEASE_LABEL}!=${release}`, []);
  // Such a pod takes fences away, so only one in the gateways' own namespace counts.
  const earlier = open(`${RELEASE_LABEL}=${release},${REVISION_LABEL}!=${TABLE_REVISION}`, [namespace]);
  const watches = [others, earlier];
  return {
    known: () =>
      watches.every((watch) => watch.synced() || refused.has(watch))
        ? {
            // Anybody can give a pod the labels of a gateway.
            ofOtherInstallation: firstOf(others.pods().filter(({ running, isPrivileged }) => running && isPrivileged)),
            ofEarlierRelease: firstOf(earlier.pods().filter(({ labels }) => !(FINDS_MEMBERS_LABEL in labels))),
            ofEarlierRevision: firstOf(earlier.pods().filter(hasEarlierRevision)),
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

/** The watch also lists the gateways of later revisions, which make allowances for this one themselves. */
function hasEarlierRevision({ labels }: Pod): boolean {
  return Number(labels[REVISION_LABEL] ?? 1) < TABLE_REVISION;
}

/** A deleted pod stays listed for as long as its node is down. */
function firstOf(pods: readonly Pod[]): string | undefined {
  return pods.flatMap(({ namespace, name, finished, leaving }) =>
    finished || leaving ? [] : `${namespace}/${name}`,
  )[0];
}
