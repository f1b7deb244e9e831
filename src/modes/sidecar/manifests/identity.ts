/** Determines how to identify the members of each ring in the input: by a headless Service, or by label selectors. */
import { parse } from 'yaml';
import { valueAt } from '../../../inputs/config/file/fields.ts';
import { fieldsOf, listOf, textOf, textsOf } from '../../../inputs/kubernetes/fields.ts';
import type { Membership } from '../../gateway/members/membership.ts';
import type { ManifestFields } from '../changes.ts';
import { serviceDnsName } from '../configuration.ts';
import { CONFIG_ANNOTATION } from '../containers.ts';
import { annotationOf } from '../pod-parts.ts';
import {
  membershipsOf,
  type RingIdentity,
  ringSelectorLabels,
  selectorOf,
  UNKNOWN_NAMESPACE,
  whyNotMember,
} from '../target.ts';
import { controllerOf, type KubernetesObject } from './objects.ts';
import type { Workload } from './workloads.ts';

type MemberWorkload = Workload & Pick<Membership, 'port' | 'isExtra'>;

export interface DetectedIdentity extends RingIdentity {
  /** A Service that matches the ring, but lists a pod only once the pod is ready. */
  readonly readyOnlyService?: string | undefined;
}

/**
 * Returns a lookup function. Given a ring's name, it returns how fences identify that ring's members. Members without a
 * sidecar are included, because the other members' fences must allow them.
 */
export function identifyRings(
  workloads: readonly Workload[],
  objects: readonly KubernetesObject[],
): (cluster: string) => DetectedIdentity {
  const all = workloads.filter(({ object }) => !controllerOf(object));
  const members = all.filter(({ target }) => !whyNotMember(target));
  // Helm charts set the namespace on only some objects. If the members name exactly one namespace between them, assume
  // that the members without a namespace are installed there too.
  const named = new Set(members.flatMap(({ object }) => object.namespace ?? []));
  const [defaultNamespace = UNKNOWN_NAMESPACE] = named.size === 1 ? named : [];
  const keyOf = (cluster: string) => cluster.replaceAll(UNKNOWN_NAMESPACE, () => defaultNamespace);
  const rings = new Map<string, MemberWorkload[]>();
  for (const member of members) {
    const found = membershipsOf(member.target);
    for (const { cluster, port, isExtra } of 'why' in found ? [] : found) {
      rings.getOrInsert(keyOf(cluster), []).push({ ...member, port, ...(isExtra && { isExtra }) });
    }
  }
  const services = objects.filter(({ type }) => type === 'Service');
  const identities = new Map([...rings].map(([key, ring]) => [key, identify(ring, all, services)]));
  return (cluster) => identities.get(keyOf(cluster)) ?? {};
}

function identify(
  ring: readonly MemberWorkload[],
  all: readonly Workload[],
  services: readonly KubernetesObject[],
): DetectedIdentity {
  // Neither a Service nor a Role can span namespaces.
  if (new Set(ring.flatMap(({ object }) => object.namespace ?? [])).size > 1) return {};
  const own = new Set(ring.map(({ object }) => object));
  const others = all.filter(({ object }) => !own.has(object));
  const selectors = [...new Set(ring.flatMap((member) => selectorsFor(member, others)))].sort();
  const byPods = { selectors: selectors.includes('') ? undefined : selectors };
  if (ring.some(({ target }) => ['Default', 'None'].includes(textOf(target.spec['dnsPolicy'])))) return byPods;
  const matching = services
    .filter((service) => ring.every((member) => listsMember(service, member)))
    .filter((service) => !others.some((other) => selects(service, ['selector'], other)));
  const publishingService = matching.find(({ value }) => valueAt(value, ['spec', 'publishNotReadyAddresses']) === true);
  if (publishingService !== undefined) return { ...byPods, service: publishingService.name };
  return { ...byPods, service: earlierService(ring, services), readyOnlyService: matching[0]?.name };
}

/**
 * Returns the label selectors that fences use to find this member's pods. If the ring's name is derived from pod
 * labels, the result selects those labels, so that it also matches members that are not in the input. The selector of
 * the member's own workload is used instead in two cases: the name is not derived from labels, or those labels also
 * match a workload outside the ring (`others`).
 */
function selectorsFor(member: MemberWorkload, others: readonly Workload[]): string[] {
  const { target, object } = member;
  const labels = ringSelectorLabels(target, member);
  const own = selectorOf(textsOf(valueAt(object.value, ['spec', 'selector', 'matchLabels']) ?? target.pod.labels));
  const chosen =
    labels === undefined || others.some((other) => matchesLabels(labels, object, other)) ? own : selectorOf(labels);
  // Keep the selectors from an earlier run of `ringfence inject`. The input of that run may have covered more of the
  // ring.
  const earlier = listOf(valueAt(earlierFence(member), ['admit', 'pods', 'selector'])).map(textOf);
  return earlier.includes(own) || earlier.includes(chosen) ? earlier : [chosen];
}

/**
 * Whether a headless Service lists the member. The Service must select the member, and must expose either the gossip
 * port or no port at all. A Service that exposes only other ports does not count. It may cover just one component of
 * the ring, and the other components may be missing from the input.
 */
function listsMember(service: KubernetesObject, member: MemberWorkload): boolean {
  const { clusterIP, selector, ports } = fieldsOf(valueAt(service.value, ['spec']));
  if (clusterIP !== 'None' || selectorOf(textsOf(selector)) === '' || !selects(service, ['selector'], member))
    return false;
  const listed = member.target.pod.containers.flatMap((one) => one.ports).filter(({ port }) => port === member.port);
  const names: unknown[] = [member.port, ...listed.map(({ name }) => name)];
  const offered = listOf(ports)
    .map(fieldsOf)
    .flatMap(({ port, targetPort }) => [port, targetPort]);
  return offered.length === 0 || offered.some((one) => names.includes(one));
}

/** Whether the selector at `path` in the spec of `selecting` matches the workload's pods. */
export function selects(selecting: KubernetesObject, path: readonly string[], workload: Workload): boolean {
  return matchesLabels(fieldsOf(valueAt(selecting.value, ['spec', ...path])), selecting, workload);
}

function matchesLabels(labels: ManifestFields, { namespace }: KubernetesObject, { object, target }: Workload): boolean {
  if (namespace && object.namespace && namespace !== object.namespace) return false;
  return Object.entries(labels).every(([key, value]) => target.pod.labels[key] === value);
}

/**
 * An earlier run of `ringfence inject` may have configured the fences to find members through a Service. Returns that
 * Service's name if the Service is missing from the current input.
 */
function earlierService(ring: readonly MemberWorkload[], services: readonly KubernetesObject[]): string | undefined {
  return ring
    .map((member) => textOf(valueAt(earlierFence(member), ['admit', 'dns', 0])))
    .map((name) => ({ name, service: name.split('.', 1).join() }))
    .find(({ name, service }) => name === serviceDnsName(service) && services.every((one) => one.name !== service))
    ?.service;
}

/** Returns the fences in the configuration annotation of `pod`. */
export function configuredFences(pod: unknown): readonly unknown[] {
  try {
    return listOf(valueAt(parse(textOf(annotationOf(pod, CONFIG_ANNOTATION)), { logLevel: 'error' }), ['fences']));
  } catch {
    return [];
  }
}

function earlierFence({ original, port, isExtra }: MemberWorkload): unknown {
  const fences = configuredFences(original);
  const named = (name: string) => fences.find((one) => valueAt(one, ['name']) === name);
  return named(`gossip-${port}`) ?? (isExtra ? undefined : named('gossip'));
}
