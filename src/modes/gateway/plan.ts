/** Plans one pod: which rings it is a member of, and which fences it gets or why it gets none. No I/O. */

import { suspectLabel } from '../../inputs/config/file/suspicious-label.ts';
import { fenceFileOf, isPattern } from '../../inputs/config/gateway.ts';
import type { GatewayFile, RingSettings } from '../../inputs/config/gateway-schema.ts';
import { formatPath } from '../../inputs/config/issues.ts';
import { chooseProxyPorts } from '../../inputs/config/proxy-ports.ts';
import { fixedSettingsOf } from '../../inputs/config/reload.ts';
import { type FenceConfig, resolveFence } from '../../inputs/config/resolve.ts';
import type { RingSpec } from '../../inputs/config/ring-spec.ts';
import { findFenceProblems, findNamespaceProblems } from '../../inputs/config/rules.ts';
import type { FenceFile } from '../../inputs/config/schema.ts';
import { matchesAsCopy, originalLabels } from '../../inputs/kubernetes/copies.ts';
import { type MeshSettings, meshOf, whyMeshTakes } from '../../inputs/kubernetes/mesh.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../inputs/kubernetes/pod.ts';
import { essentialError, type PodAnnotations, parseAnnotations, ringSettingsOf } from './members/annotations.ts';
import { APP_RING_TEMPLATE, type KnownApp } from './members/known-apps.ts';
import { type Failure, findMemberships, type Membership } from './members/membership.ts';
import { RingLimits } from './members/ring-limits.ts';
import { extraRings } from './ports/extra-ports.ts';
import { fenceLabelsOf, type RingLabels, withoutLabels } from './ring-labels.ts';
import { birthStageOf, type ConfiguredStage, configuredStageOf, stageSettings } from './stage/configured-stage.ts';
import { settingsForDiscoveredRing } from './stage/discovered-rings.ts';

/** How a pod was discovered (selection.ts). Empty for a pod that matches the selector or has MEMBER_LABEL. */
export interface PodOrigin {
  /** The row of KNOWN_APPS that determines the name of the pod's ring. */
  readonly app?: KnownApp;
  /**
   * Set if another app in the pod's Helm release already uses the default ring name. The name of this pod's ring then
   * includes the app's name (umbrella.ts). An explicit ring name still takes precedence.
   */
  readonly hasAppName?: true;
  /** Why the pod gets no ring, although its app is in KNOWN_APPS. The text is printed after the pod's name. */
  readonly whySkipped?: string;
  /**
   * Set while another running gateway has an older KNOWN_APPS table that lacks this app. The app then gets no fences on
   * any node, and `whySkipped` is set too.
   */
  readonly isSuspended?: true;
  /**
   * Set if the gateway chose a ring for the pod automatically, but the pod may already belong to another ring. The
   * chosen ring then stays at `observe` until a user decides otherwise. The value is the reason, which is printed after
   * the pod's name.
   */
  readonly doubt?: string;
  /**
   * Set if the pod lacks MEMBER_LABEL, but has the same app, Helm release and namespace as some members. The value
   * lists the rings of those members. The pod is a member of such a ring only if it listens on that ring's port.
   */
  readonly siblingOf?: readonly Membership[];
}

export interface PodFacts {
  /** The pod. Its addresses may come from the node's CNI results if the API server does not have them yet. */
  readonly pod: Pod;
  /** The Ringfence annotations of the pod's namespace, without their prefix. */
  readonly namespaceAnnotations: Readonly<Record<string, string>>;
  readonly origin?: PodOrigin;
  readonly isOff?: true | undefined;
  /** The service mesh settings of the pod's namespace. Only `forecastPod` uses them. */
  readonly namespaceMesh?: MeshSettings | undefined;
}

export interface PodPlan {
  /**
   * The rings that the pod is a member of, whether or not the pod is fenced. The pod's addresses count as belonging to
   * these rings. A finished pod has an empty list, because its addresses may have been reused. The field is undefined
   * if the gateway cannot work out a ring's name. No ring then treats the pod as its own member or as a foreign member.
   */
  readonly rings: readonly Membership[] | undefined;
  /**
   * The rings that the pod would be a member of, but that are suspended because a running gateway of an earlier release
   * does not recognise them. A suspended ring has no fences on any node, so its previous stage no longer applies.
   */
  readonly suspendedRings?: readonly Membership[];
  /** The fences to run for the pod, one per ring. */
  readonly fences: readonly FenceConfig[];
  /** The settings that cannot change while the fences run, serialised. A change replaces the fences. */
  readonly fixedSettings: string;
  /** The stage that the settings or annotations give for each of `fences`, regardless of the GossipRing's spec. */
  readonly configuredStages?: readonly (ConfiguredStage | undefined)[];
  /** Whether an annotation sets a stage for this pod's fences alone (`ownStage`), rather than for their whole ring. */
  readonly isStageAnnotated?: boolean;
  /** How a GossipRing's spec conflicts with the pod's settings. Only the spec's stage applies then. */
  readonly specConflict?: string;
  /** A new ring of this pod that was refused, because the namespace has reached its limit on rings. */
  readonly ringOverLimit?: string;
  /** Why the pod is skipped. Undefined if it has fences. */
  readonly skipped: Skipped | undefined;
  /** Problems that do not prevent fencing. Each text is printed after the pod's name. */
  readonly warnings: readonly string[];
}

export interface Skipped {
  /** The reason, which is printed after the pod's name, as in "<pod> has no address yet". */
  readonly why: string;
  /**
   * Whether the cause is a misconfiguration that a user must fix. Until it is fixed, the pod's running fences stay as
   * they are, because removing them could cut the pod off from its ring.
   */
  readonly isMisconfigured: boolean;
}

/** The name of the container in which a sidecar's fence runs (docs/install/sidecars.md). */
export const FENCE_CONTAINER = 'ringfence';

/** Returns the GossipRing spec that applies to a ring, with the cluster labels from the GossipRing's status. */
export type SpecOf = (ring: string) => (RingSpec & RingLabels) | undefined;

/** `isCoordinated` is true if the gateways elect a leader, which they do if the Helm chart installed them. */
export function planPod(
  known: PodFacts,
  gateway: GatewayFile,
  specOf: SpecOf = () => undefined,
  isCoordinated = false,
  ringLimits: RingLimits = new RingLimits(),
): PodPlan {
  const { pod, namespaceAnnotations, origin = {} } = known;
  const skip = (why: string, isMisconfigured: boolean, rings?: readonly Membership[]): PodPlan => {
    return { rings, fences: [], fixedSettings: '', skipped: { why, isMisconfigured }, warnings: [] };
  };
  if (pod.finished) return skip('has finished', false, []);
  const annotations = parseAnnotations(pod.annotations, namespaceAnnotations);
  const candidateRings = wantedRings(known, annotations, gateway);
  if (origin.whySkipped !== undefined) {
    const suspendedRings = origin.isSuspended && !('why' in candidateRings) ? candidateRings : [];
    return { ...skip(origin.whySkipped, false, []), ...(suspendedRings.length > 0 && { suspendedRings }) };
  }
  const {
    rings: allowed,
    refusal,
    ...waiting
  } = ringLimits.allocate(pod, 'why' in candidateRings ? [] : candidateRings);
  if (refusal !== undefined && allowed.length === 0) return { ...skip(refusal, false, []), ...waiting };
  const memberships = 'why' in candidateRings ? candidateRings : allowed;
  const rings = 'why' in memberships ? undefined : memberships;
  if (known.isOff) return skip('has no fence, because Ringfence is off', false, rings);
  const notFenceable = whyNotFenceable(known, annotations);
  if (notFenceable !== undefined) return skip(notFenceable, false, rings);
  const fault = essentialError(annotations);
  if (fault !== undefined) return skip(fault, true, rings);
  if ('why' in memberships) return skip(memberships.why, true);
  if (pod.addresses.length === 0) return skip('has no address yet', false, rings);

  const isAppDiscovered =
    origin.app !== undefined ||
    (origin.hasAppName === true && !memberships.some(({ hasExplicitName }) => hasExplicitName));
  const isDiscovered = memberships.map(({ isExtra }) => isAppDiscovered || isExtra === true);
  const configuredStages = memberships.map((ring) => configuredStageOf(pod, annotations, ring, gateway));
  const fencesBy = (spec: SpecOf) =>
    fenceFilesOf(pod, memberships, annotations, gateway, spec, configuredStages, isDiscovered);
  const specified = fencesBy(specOf);
  const specConflict = conflictIn(specified);
  // If the GossipRing's spec conflicts with the pod's settings, apply only its stage. That is better than leaving the
  // pod without a fence.
  const stageOnly: SpecOf = (ring) => ({ stage: specOf(ring)?.stage });
  const fences = specConflict === undefined ? specified : fencesBy(stageOnly);
  const conflict = specConflict && conflictIn(fences);
  if (conflict !== undefined) return skip(`has conflicting settings: ${conflict}`, true, rings);
  const warnings = [
    ...memberships.flatMap(labelWarnings),
    ...annotations.errors.values(),
    ...(refusal === undefined ? [] : [refusal]),
    ...(specConflict === undefined
      ? []
      : [`ignores its GossipRing's spec, which conflicts with the pod's settings: ${specConflict}`]),
  ];
  const labels = memberships.map(({ cluster }) => specOf(cluster)?.label ?? cluster);
  const fixedSettings = [...fences.map(fixedSettingsOf), JSON.stringify(labels)].join();
  // A service mesh may leave some of the ring's members without a fence, so treat such a ring like a discovered one.
  const startOf = (i: number) => ({ isCoordinated, isDiscovered: isDiscovered[i] || meshOf(pod.mesh) !== undefined });
  const configs = fences.map(
    (fence, i): FenceConfig => ({
      ...resolvingAsPod(resolveFence(fence), pod),
      ...(fence.stage && configuredStages[i] && stageSettings(configuredStages[i], startOf(i))),
      birthStage: birthStageOf(specOf(fence.cluster)?.stage ?? configuredStages[i]?.stage, startOf(i)),
      ...fenceLabelsOf(fence.cluster, specOf(fence.cluster)),
    }),
  );
  return {
    rings,
    fences: configs,
    fixedSettings,
    configuredStages,
    isStageAnnotated: annotations.values.stage !== undefined && configs.some(({ ownStage }) => ownStage !== undefined),
    ...(specConflict && { specConflict }),
    ...waiting,
    skipped: undefined,
    warnings,
  };
}

function resolvingAsPod(fence: FenceConfig, { namespace, resolver }: Pod): FenceConfig {
  return { ...fence, sources: fence.sources.map((source) => ({ ...source, pod: { namespace, ...resolver } })) };
}

/**
 * Predicts what a gateway will do with the pod. The forecast infers from the manifest whether a service mesh intercepts
 * the gossip port, whereas a running gateway detects that with nftables rules in the pod.
 */
export function forecastPod(known: PodFacts, gateway: GatewayFile): PodPlan {
  const plan = planPod(known, gateway);
  const ports = (plan.rings ?? []).map(({ port }) => port);
  const why = whyMeshTakes(ports, known.pod.mesh, known.namespaceMesh);
  return why === undefined || plan.skipped !== undefined
    ? plan
    : { ...plan, fences: [], skipped: { why, isMisconfigured: false } };
}

function wantedRings(
  known: PodFacts,
  annotations: PodAnnotations,
  gateway: GatewayFile,
): readonly Membership[] | Failure {
  const own = ownRingsOf(known, annotations, gateway);
  return 'why' in own ? own : [...own, ...extraRings(known.pod, annotations.values, own, gateway.rings)];
}

function ownRingsOf(
  { pod, origin: { app, hasAppName, siblingOf } = {} }: PodFacts,
  annotations: PodAnnotations,
  gateway: GatewayFile,
): readonly Membership[] | Failure {
  if (siblingOf !== undefined) return siblingOf;
  const original = { ...pod, labels: originalLabels(pod.labels) };
  if (app === undefined) {
    // A copy that is selected by its own labels keeps them in a configured template: its ring may have that name.
    const found = findMemberships(matchesAsCopy(gateway.selector ?? [], pod) ? original : pod, annotations, gateway);
    if (!hasAppName || 'why' in found || found.some(({ hasExplicitName }) => hasExplicitName)) return found;
    return findMemberships(original, annotations, { ...gateway, cluster: APP_RING_TEMPLATE, isKnownApp: true });
  }
  // For an app in KNOWN_APPS, that table gives the ring name and ports. Ignore any ring name that comes from the
  // namespace's annotations or from a wildcard entry of `gateway.rings`. Those settings are meant for many rings at
  // once, and would put this pod into an unrelated ring.
  const rings = gateway.rings.map((entry) => (isPattern(entry) ? { ...entry, cluster: undefined } : entry));
  return findMemberships(original, parseAnnotations(pod.annotations, {}), { ...app, rings, isKnownApp: true });
}

function conflictIn(fences: readonly FenceFile[]): string | undefined {
  const [problem] = fences.flatMap((fence, i) => [
    ...findFenceProblems(fence),
    ...findNamespaceProblems(fence, fences.slice(0, i)),
  ]);
  return problem && `${formatPath(problem.path)} ${problem.message}`;
}

/**
 * Warns if the ring's name looks like a mistake. `suspectLabel` can use environment variables to suggest the intended
 * name. It gets an empty environment here, because the name may come from a pod's annotation rather than from the
 * gateway's own configuration.
 */
function labelWarnings({ cluster }: Membership): string[] {
  const suspicion = suspectLabel(cluster, {}, 'gateway');
  if (suspicion === undefined) return [];
  const where = `gateway.cluster, gateway.rings or ${ANNOTATION_PREFIX}cluster`;
  return [
    `has a SUSPICIOUS LABEL '${cluster}': ${suspicion.causes.join('; ')}. You probably meant '${suspicion.meant}': correct ${where}`,
  ];
}

/** Returns why a gateway skips the pod regardless of its settings: the pod cannot be fenced, or has opted out. */
function whyNotFenceable({ pod }: PodFacts, { values }: PodAnnotations): string | undefined {
  if (pod.hostNetwork) {
    return 'uses hostNetwork, which gateways do not support: run a fence on that node (docs/install/hosts.md)';
  }
  if (values.fence === false) {
    const owner = 'fence' in pod.annotations ? 'the pod' : 'its namespace';
    return `has opted out: ${owner} has the annotation ${ANNOTATION_PREFIX}fence: off`;
  }
  if (hasSidecar(pod)) return 'already has a fence in a sidecar';
  return undefined;
}

/** Whether the pod has opted out of a gateway's fence, by an annotation or by having a sidecar. */
export function hasOptedOut({ pod, namespaceAnnotations }: PodFacts): boolean {
  return parseAnnotations(pod.annotations, namespaceAnnotations).values.fence === false || hasSidecar(pod);
}

export function hasSidecar({ containers }: Pod): boolean {
  return containers.some(({ name }) => name === FENCE_CONTAINER);
}

/** Returns one fence per ring, in the format of the configuration file. For `isDiscovered`, see discovered-rings.ts. */
function fenceFilesOf(
  pod: Pod,
  rings: readonly Membership[],
  annotations: PodAnnotations,
  gateway: GatewayFile,
  specOf: SpecOf,
  stages: readonly (ConfiguredStage | undefined)[],
  isDiscovered: readonly boolean[],
): readonly FenceFile[] {
  // The GossipRing's spec overrides the namespace's annotations, and the pod's annotations override both.
  const podSettings = ringSettingsOf(parseAnnotations(pod.annotations, {}));
  const hasSeveral = rings.filter(({ isExtra }) => !isExtra).length > 1;
  const fences = rings.map(({ port, cluster, entries, isExtra }, i) => {
    // A fence's name ends in its port only if the pod has several rings. Adding a ring through `extra-ports` must not
    // rename the pod's other fences, because the state file and the metrics are keyed by fence name.
    const name = `${pod.namespace}/${pod.name}${hasSeveral || isExtra ? `:${port}` : ''}`;
    // Some annotations describe the app's transport, or say whether the app's traffic carries a cluster label. These
    // annotations do not apply to a ring that `extra-ports` adds.
    const forRing = (settings: RingSettings) => (isExtra ? { ...settings, app: undefined, wire: undefined } : settings);
    const spec = withoutLabels(specOf(cluster) ?? {});
    const configured = { gateway, entries, annotated: forRing(ringSettingsOf(annotations)) };
    const general = isDiscovered[i] ? settingsForDiscoveredRing(configured) : configured;
    const overrides = [general.annotated, spec, forRing(podSettings)];
    const fence = fenceFileOf(general.gateway, general.entries, overrides, { name, cluster, port });
    // If the GossipRing's spec sets a stage, the leader moves the whole ring to that stage. So clear the fence's own
    // `stage` setting, which could make the fence start at another stage or advance on its own.
    if (spec.stage !== undefined) return { ...fence, stage: undefined };
    return { ...fence, stage: stages[i]?.stage };
  });
  const listed = pod.containers.flatMap(({ ports }) => ports.map(({ port }) => port));
  return chooseProxyPorts(fences, new Set(fences.keys()), listed);
}
