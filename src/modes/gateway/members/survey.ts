/** Groups the selected pods by ring, and predicts which get a fence and why the others do not. No I/O. */

import type { MovedPort } from '../../../control/telemetry/gateway-state.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { FenceConfig } from '../../../inputs/config/resolve.ts';
import type { Namespace } from '../../../inputs/kubernetes/namespace-watch.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { compareText } from '../../../report/findings/words.ts';
import { forecastPod, type PodFacts, type PodOrigin, type PodPlan } from '../plan.ts';
import { adviceForGateway, uncoveredPorts } from '../ports/extra-ports.ts';
import { movedPortOf, portInArguments } from '../ports/moved-port.ts';
import { APP_NAME_LABEL, appNameIn } from './known-apps.ts';
import { selectPods } from './selection.ts';

export interface Survey {
  /** Sorted by name. */
  readonly rings: readonly RingSurvey[];
  /** The pods that have no ring, and the pods for which the ring's name is unknown. */
  readonly others: readonly SurveyedPod[];
}

export interface RingSurvey {
  readonly cluster: string;
  /** The members, with unfenced ones first. */
  readonly members: readonly SurveyedMember[];
  /**
   * The pods that belong to the same Helm release as the members, but lack the Kubernetes label
   * `app.kubernetes.io/part-of=memberlist`. Such a pod is a member if it listens on the gossip port. Only the gateway
   * on the pod's node can check that.
   */
  readonly siblings: readonly SurveyedMember[];
  /** Set if this ring may really be several rings. It gives the reason in one line. */
  readonly doubt: string | undefined;
}

interface SurveyedPod {
  readonly pod: Pod;
  readonly origin: PodOrigin;
  readonly plan: PodPlan;
  /**
   * The gossip ports that a fenced pod lists in addition to the ports of its rings. Only the gateway on the pod's node
   * can check whether the pod listens on these ports.
   */
  readonly unfencedPorts: readonly { readonly port: number; readonly isWan: boolean; readonly advice: string }[];
}

export interface SurveyedMember extends SurveyedPod {
  readonly port: number;
  readonly fence: FenceConfig | undefined;
}

export function withNamespaces(pods: readonly Pod[], namespaces: readonly Namespace[]): readonly PodFacts[] {
  const byName = new Map(namespaces.map((one) => [one.name, one]));
  return pods.map((pod) => {
    const { annotations = {}, mesh } = byName.get(pod.namespace) ?? {};
    return { pod, namespaceAnnotations: annotations, namespaceMesh: mesh };
  });
}

/** `pods` are those that a gateway's watches would list. With `node`, the result covers only that node. */
export function surveyPods(pods: readonly PodFacts[], gateway: GatewayFile, node?: string): Survey {
  const known = new Map(pods.map((one) => [one.pod, one]));
  const planned = selectPods([...known.keys()], gateway, (pod, origin) => {
    const facts = { namespaceAnnotations: {}, ...known.get(pod), pod, origin };
    const plan = forecastPod(facts, gateway);
    return { pod, origin, plan, rings: plan.rings, unfencedPorts: listedUnfencedPorts(facts, plan) };
  })
    .filter(({ pod }) => !pod.finished && (node === undefined || pod.node === node))
    .sort((a, b) => compareText(qualifiedName(a.pod), qualifiedName(b.pod)));
  const rings = new Map<string, SurveyedMember[]>();
  for (const { pod, origin, plan, unfencedPorts } of planned) {
    for (const { cluster, port } of plan.rings ?? []) {
      const fence = plan.fences.find((one) => one.cluster === cluster);
      rings.getOrInsert(cluster, []).push({ pod, origin, plan, unfencedPorts, port, fence });
    }
  }
  return {
    rings: [...rings]
      .sort(([a], [b]) => compareText(a, b))
      .map(([cluster, all]) => {
        const members = all.filter(({ origin }) => origin.siblingOf === undefined);
        return {
          cluster,
          members: [...members.filter(({ fence }) => !fence), ...members.filter(({ fence }) => fence)],
          siblings: all.filter(({ origin }) => origin.siblingOf !== undefined),
          doubt: whyMayBeSeveralRings(members.map(({ pod }) => pod)),
        };
      }),
    others: planned.filter(({ plan }) => (plan.rings ?? []).length === 0),
  };
}

function listedUnfencedPorts(known: PodFacts, { rings = [], fences }: PodPlan): SurveyedPod['unfencedPorts'] {
  const listed =
    fences.length === 0
      ? []
      : uncoveredPorts(known.pod, rings).filter(({ isListed, isReplaced }) => isListed && !isReplaced);
  return listed.map((one) => ({ port: one.port, isWan: one.isWan, advice: adviceForGateway(known, one) }));
}

/** Predicts from a member's command line that its fence would be on the wrong port. */
export function predictMovedPort({ pod, plan: { rings = [], fences } }: SurveyedPod): MovedPort | undefined {
  const [ring] = rings;
  const actual = portInArguments(pod, rings);
  if (ring === undefined || actual === undefined || fences.length === 0) return undefined;
  return movedPortOf(ring.port, actual, rings);
}

export function qualifiedName({ namespace, name }: Pick<Pod, 'namespace' | 'name'>): string {
  return `${namespace}/${name}`;
}

/**
 * Returns a warning if a ring's members belong to several apps. One Helm release can contain several charts. They share
 * the release's name, so by default they also share a ring name. Pods with a `cluster` annotation are ignored, because
 * a user put them in the ring on purpose.
 */
export function whyMayBeSeveralRings(members: readonly Pick<Pod, 'labels' | 'annotations'>[]): string | undefined {
  const unannotated = members.filter(({ annotations }) => annotations['cluster'] === undefined);
  const apps = new Set(unannotated.flatMap(({ labels }) => appNameIn(labels) ?? []));
  if (apps.size < 2) return undefined;
  const names = [...apps].sort(compareText).join(', ');
  return `its members belong to several apps (${names}): if these are separate rings, add {${APP_NAME_LABEL}} to gateway.cluster`;
}
