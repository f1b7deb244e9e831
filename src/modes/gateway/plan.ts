/** Judges a pod: which rings it is a member of, and which fences guard it, or why none does. No I/O. */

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
import { type MeshSettings, meshOf, whyMeshTakes } from '../../inputs/kubernetes/mesh.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../inputs/kubernetes/pod.ts';
import { essentialFault, type PodAnnotations, readAnnotated, settingsOf } from './annotations.ts';
import { extraRings } from './extra-ports.ts';
import { type KnownApp, OF_RELEASE } from './known-apps.ts';
import { findMemberships, type Membership, type Unknown } from './membership.ts';
import { RingBounds } from './ring-bounds.ts';
import { fenceLabelsOf, type RingLabels, withoutLabels } from './ring-labels.ts';
import { generalSettings } from './unasked-rings.ts';
import { stageSettings, type WrittenStage, writtenStageOf } from './written-stage.ts';

/** How a pod was found (selection.ts). Empty for a pod that the selector fits, or that has the members' label. */
export interface Origin {
  /** The known app whose row of the table names the pod's ring. */
  readonly app?: KnownApp;
  /** Set where another app of the pod's release has the ring with the default name (umbrella.ts). A written name still counts. */
  readonly hasAppName?: true;
  /** Why the pod of a known app gets no ring, as words that follow its name. */
  readonly whySkipped?: string;
  /** Set with `whySkipped` while gateways run whose table lacks the app. */
  readonly isSuspended?: true;
  /** Why it may be in another ring, in the same form. Its own ring leaves `observe` only by a person's decision then. */
  readonly doubt?: string;
  /** Set for a sibling: a pod of the same app, release and namespace as members of these rings. It is a member of those on whose port it listens. */
  readonly siblingOf?: readonly Membership[];
}

/** What is known of a pod that is or may be a member. */
export interface KnownPod {
  /** Its addresses may come from the node, before the API server has them. */
  readonly pod: Pod;
  /** The annotations of its namespace, as `Pod.annotations` has them. */
  readonly ofNamespace: Readonly<Record<string, string>>;
  readonly origin?: Origin;
  /** As `OtherGateways.ofEarlierRevision`. */
  readonly olderGateway?: string | undefined;
  /** Only a forecast needs it. */
  readonly namespaceMesh?: MeshSettings | undefined;
}

export interface PodPlan {
  /**
   * The rings that it is a member of, fenced or not. Its addresses belong to them. A finished pod has none, because its addresses may have been reused.
   * Undefined if a ring's name is not known, so that the pod counts as neither foreign nor own.
   */
  readonly rings: readonly Membership[] | undefined;
  /** Rings that it would be a member of if no older gateway ran. They have no fences on any node, so their former stages no longer hold. */
  readonly suspendedRings?: readonly Membership[];
  /** The fences to run for it, one for each ring. */
  readonly fences: readonly FenceConfig[];
  /** The settings that cannot change while the fences run, as text. A plan with another text needs new fences. */
  readonly fixedSettings: string;
  /** The stage that the gateway's settings or the annotations name for each of `fences`, whatever the ring's spec says. */
  readonly written?: readonly (WrittenStage | undefined)[];
  /** Whether an annotation names the fences' own stage. */
  readonly isStageAnnotated?: boolean;
  /** Why the spec of one of its rings does not fit it. Only that spec's stage counts then. */
  readonly specConflict?: string;
  /** As `RingBounds.admit` gives it. */
  readonly waitingRing?: string;
  /** Undefined where it has fences. */
  readonly alone: Skipped | undefined;
  /** What is wrong, and stops nothing: words that follow the pod's name. */
  readonly warnings: readonly string[];
}

export interface Skipped {
  /** Words that follow the pod's name. */
  readonly why: string;
  /** Whether an operator has to correct a mistake. Until then the pod's running fences stay as they are, because without them it could lose its ring. */
  readonly isMistake: boolean;
}

/** The name of the container in which a sidecar's fence runs (docs/install/sidecars.md). */
export const FENCE_CONTAINER = 'ringfence';

/** The accepted spec of the GossipRing object of a ring, and the labels in its status. */
export type SpecOf = (ring: string) => (RingSpec & RingLabels) | undefined;

/** `isCoordinated`: the gateway is one of the chart's, which elect a leader. */
export function planPod(
  known: KnownPod,
  gateway: GatewayFile,
  specOf: SpecOf = () => undefined,
  isCoordinated = false,
  bounds: RingBounds = new RingBounds(),
): PodPlan {
  const { pod, ofNamespace, origin = {} } = known;
  const leave = (why: string, isMistake: boolean, rings?: readonly Membership[]): PodPlan => {
    return { rings, fences: [], fixedSettings: '', alone: { why, isMistake }, warnings: [] };
  };
  if (pod.finished) return leave('has finished', false, []);
  const annotations = readAnnotated(pod.annotations, ofNamespace);
  const { wanted, suspendedRings } = wantedRings(known, annotations, gateway);
  const suspended = suspendedRings.length > 0 && { suspendedRings };
  if (origin.whySkipped !== undefined) return { ...leave(origin.whySkipped, false, []), ...suspended };
  const { rings: admitted, refusal, ...waiting } = bounds.admit(pod, 'why' in wanted ? [] : wanted);
  if (refusal !== undefined && admitted.length === 0) return { ...leave(refusal, false, []), ...waiting };
  const found = 'why' in wanted ? wanted : admitted;
  const rings = 'why' in found ? undefined : found;
  const unfit = whyUnfit(known, annotations);
  if (unfit !== undefined) return leave(unfit, false, rings);
  const fault = essentialFault(annotations);
  if (fault !== undefined) return leave(fault, true, rings);
  if ('why' in found) return leave(found.why, true);
  if (pod.addresses.length === 0) return leave('has no address yet', false, rings);

  const isAppUnasked =
    origin.app !== undefined || (origin.hasAppName === true && !found.some(({ isWritten }) => isWritten));
  const isUnasked = found.map(({ isExtra }) => isAppUnasked || isExtra === true);
  const written = found.map((ring) => writtenStageOf(pod, annotations, ring, gateway));
  const fencesBy = (spec: SpecOf) => fencesOf(pod, found, annotations, gateway, spec, written, isUnasked);
  const specified = fencesBy(specOf);
  const specConflict = conflictIn(specified);
  // A pod that does not fit its ring's spec is still better off with a fence than without.
  const stageOnly: SpecOf = (ring) => ({ stage: specOf(ring)?.stage });
  const fences = specConflict === undefined ? specified : fencesBy(stageOnly);
  const conflict = specConflict && conflictIn(fences);
  if (conflict !== undefined) return leave(`has conflicting settings: ${conflict}`, true, rings);
  const warnings = [
    ...found.flatMap(labelWarnings),
    ...annotations.faults.values(),
    ...suspendedRings.map(
      ({ port }) => `has no fence on port ${port} while the gateway ${known.olderGateway} of an earlier release runs`,
    ),
    ...(refusal === undefined ? [] : [refusal]),
    ...(specConflict === undefined
      ? []
      : [`runs without the spec of its ring, which does not fit it: ${specConflict}`]),
  ];
  const labels = found.map(({ cluster }) => specOf(cluster)?.label ?? cluster);
  const fixedSettings = [...fences.map(fixedSettingsOf), JSON.stringify(labels)].join();
  // Earlier releases fenced no pod of a mesh, and the mesh may keep other members from having a fence. So such a pod takes its ring's stage, or `observe`.
  const startOf = (i: number) => ({ isCoordinated, isUnasked: isUnasked[i] || meshOf(pod.mesh) !== undefined });
  const configs = fences.map(
    (fence, i): FenceConfig => ({
      ...resolveFence(fence),
      ...(fence.stage && written[i] && stageSettings(written[i], startOf(i))),
      ...fenceLabelsOf(fence.cluster, specOf(fence.cluster)),
    }),
  );
  return {
    rings,
    fences: configs,
    fixedSettings,
    written,
    isStageAnnotated: annotations.values.stage !== undefined && configs.some(({ ownStage }) => ownStage !== undefined),
    ...(specConflict && { specConflict }),
    ...waiting,
    ...suspended,
    alone: undefined,
    warnings,
  };
}

/** What a gateway is expected to do with the pod. The gateway itself asks the pod's kernel rules whether a mesh takes the gossip port. */
export function forecastPod(known: KnownPod, gateway: GatewayFile): PodPlan {
  const plan = planPod(known, gateway);
  const ports = (plan.rings ?? []).map(({ port }) => port);
  const why = whyMeshTakes(ports, known.pod.mesh, known.namespaceMesh);
  return why === undefined || plan.alone !== undefined
    ? plan
    : { ...plan, fences: [], alone: { why, isMistake: false } };
}

/** An older gateway removes the fences that it does not know from its node. Above `accept` that would cut the ring, so all nodes drop them at once. */
function wantedRings(
  known: KnownPod,
  annotations: PodAnnotations,
  gateway: GatewayFile,
): { readonly wanted: readonly Membership[] | Unknown; readonly suspendedRings: readonly Membership[] } {
  const own = ringsOf(known, annotations, gateway);
  if ('why' in own) return { wanted: own, suspendedRings: [] };
  const extra = extraRings(known.pod, annotations.values, own, gateway.rings);
  if (known.origin?.isSuspended) return { wanted: [], suspendedRings: [...own, ...extra] };
  if (known.olderGateway !== undefined) return { wanted: own, suspendedRings: extra };
  return { wanted: [...own, ...extra], suspendedRings: [] };
}

function ringsOf(
  { pod, origin: { app, hasAppName, siblingOf } = {} }: KnownPod,
  annotations: PodAnnotations,
  gateway: GatewayFile,
): readonly Membership[] | Unknown {
  if (siblingOf !== undefined) return siblingOf;
  if (app === undefined) {
    const found = findMemberships(pod, annotations, gateway);
    if (!hasAppName || 'why' in found || found.some(({ isWritten }) => isWritten)) return found;
    return findMemberships(pod, annotations, { ...gateway, cluster: OF_RELEASE, isKnownApp: true });
  }
  // A name or port that is written for many rings would put this pod into a ring that it has nothing to do with.
  const rings = gateway.rings.map((entry) => (isPattern(entry) ? { ...entry, cluster: undefined } : entry));
  return findMemberships(pod, readAnnotated(pod.annotations, {}), { ...app, rings, isKnownApp: true });
}

function conflictIn(fences: readonly FenceFile[]): string | undefined {
  const [problem] = fences.flatMap((fence, i) => [
    ...findFenceProblems(fence),
    ...findNamespaceProblems(fence, fences.slice(0, i)),
  ]);
  return problem && `${formatPath(problem.path)} ${problem.message}`;
}

/** The label may come from an annotation, so the gateway's own variables stay out of it. */
function labelWarnings({ cluster }: Membership): string[] {
  const found = suspectLabel(cluster, {}, 'gateway');
  if (found === undefined) return [];
  const where = `gateway.cluster, gateway.rings or ${ANNOTATION_PREFIX}cluster`;
  return [
    `has a SUSPICIOUS LABEL '${cluster}': ${found.causes.join('; ')}. You probably meant '${found.meant}': correct ${where}`,
  ];
}

/** Why a gateway skips the pod whatever its settings are: the pod cannot be fenced, or has opted out. */
function whyUnfit({ pod }: KnownPod, { values }: PodAnnotations): string | undefined {
  if (pod.hostNetwork) {
    return 'is on the network of its node (hostNetwork), where a gateway installs no rules: run a fence on that node (docs/install/hosts.md)';
  }
  if (values.fence === false) return `has opted out (${ANNOTATION_PREFIX}fence: off)`;
  if (hasSidecar(pod)) return 'has a fence of its own, in a sidecar';
  return undefined;
}

/** Whether the pod's owners want no gateway's fence in it. */
export function hasOptedOut({ pod, ofNamespace }: KnownPod): boolean {
  return readAnnotated(pod.annotations, ofNamespace).values.fence === false || hasSidecar(pod);
}

export function hasSidecar({ containers }: Pod): boolean {
  return containers.some(({ name }) => name === FENCE_CONTAINER);
}

/** One for each ring, as a file would have them. `isUnasked`: for each ring, whether unasked-rings.ts applies. */
function fencesOf(
  pod: Pod,
  rings: readonly Membership[],
  annotations: PodAnnotations,
  gateway: GatewayFile,
  specOf: SpecOf,
  stages: readonly (WrittenStage | undefined)[],
  isUnasked: readonly boolean[],
): readonly FenceFile[] {
  // A ring's object outranks the annotations of its namespace, and those of the pod outrank both.
  const ofPod = settingsOf(readAnnotated(pod.annotations, {}));
  const hasSeveral = rings.filter(({ isExtra }) => !isExtra).length > 1;
  const fences = rings.map(({ port, cluster, entries, isExtra }, i) => {
    // The state file and the metrics go by the name, so an extra ring leaves the names of the others alone.
    const name = `${pod.namespace}/${pod.name}${hasSeveral || isExtra ? `:${port}` : ''}`;
    // Annotations that describe the app's transport and label are about its first ring.
    const fitted = (settings: RingSettings) => (isExtra ? { ...settings, app: undefined, wire: undefined } : settings);
    const spec = withoutLabels(specOf(cluster) ?? {});
    const written = { gateway, entries, annotated: fitted(settingsOf(annotations)) };
    const general = isUnasked[i] ? generalSettings(written) : written;
    const closer = [general.annotated, spec, fitted(ofPod)];
    const fence = fenceFileOf(general.gateway, general.entries, closer, { name, cluster, port });
    // The elected gateway takes the whole ring to that stage, so no fence may start at one of its own, or advance by itself.
    if (spec.stage !== undefined) return { ...fence, stage: undefined };
    return { ...fence, stage: stages[i]?.stage };
  });
  const listed = pod.containers.flatMap(({ ports }) => ports.map(({ port }) => port));
  return chooseProxyPorts(fences, new Set(fences.keys()), listed);
}
