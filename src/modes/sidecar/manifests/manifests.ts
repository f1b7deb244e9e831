/** Adds the sidecar to the workloads in manifest files, or removes it. All other text stays as it is. No I/O. */
import { isDeepStrictEqual } from 'node:util';
import { withValue } from '../changes.ts';
import { injectPod, type Patched } from '../inject.ts';
import { injectedWith } from '../pod-parts.ts';
import { type SidecarOptions, whyNotMember } from '../target.ts';
import { type Manifest, ManifestError, readManifests } from './documents.ts';
import { editManifest } from './edit.ts';
import { type DetectedIdentity, identifyRings } from './identity.ts';
import { controllerOf, type KubernetesObject, objectsIn, titleOf } from './objects.ts';
import { isInjectedRole, rolesFor, textAfter, textWithout } from './roles.ts';
import { lineEndOf } from './source.ts';
import { misplacedAnnotations, missedMembers, removalWarnings, rolloutWarnings, serviceWarnings } from './warnings.ts';
import { findWorkloads, type Workload, type WorkloadOptions } from './workloads.ts';

export interface ManifestOptions extends SidecarOptions, WorkloadOptions {
  readonly uninject?: boolean;
  /** Set if the user did not pass --image. An existing sidecar then keeps its image. */
  readonly isDefaultImage?: boolean;
}

export interface ManifestFile {
  readonly name: string;
  readonly text: string;
}

export interface WorkloadOutcome {
  readonly workload: Workload;
  readonly action: 'injected' | 'updated' | 'unchanged' | 'removed' | 'untouched' | 'unfit';
  /** The workload's pod or pod template, as it appears in the rewritten manifest. */
  readonly pod: unknown;
  readonly sidecar?: Patched;
  /**
   * The reason for the action, such as "has no injected sidecar". The reason and each warning are printed after the
   * workload's name, so they have no subject.
   */
  readonly why?: string | undefined;
  readonly warnings?: readonly string[];
}

export interface RewriteResult {
  readonly text: string;
  readonly outcomes: readonly WorkloadOutcome[];
  /** A sentence for each object that appears to gossip but was not treated as a member. */
  readonly missed: readonly string[];
  readonly roles: { readonly added: readonly KubernetesObject[]; readonly removed: readonly KubernetesObject[] };
}

/** Injects or removes the sidecars. Throws a ManifestError. */
export function rewriteManifests(files: readonly ManifestFile[], options: ManifestOptions): RewriteResult {
  const manifests = files.flatMap((file) => documentsOf(file, files.length > 1));
  const objects = manifests.flatMap(({ value }, i) => objectsIn(value, i));
  if (objects.length === 0) {
    throw new ManifestError(
      `${files.map(({ name }) => name).join(', ')}: the input has no Kubernetes object: no document has a kind`,
    );
  }
  const workloads = findWorkloads(objects, options);
  const identify = identifyRings(workloads, objects);
  const outcomes = workloads.map((one) => (options.uninject ? uninject(one) : inject(one, options, identify, objects)));
  const roles = options.uninject
    ? { added: [], removed: objects.filter(isInjectedRole) }
    : planRoles(outcomes, objects);
  const texts = manifests.map((manifest, i) => {
    const edited = withOutcomes(
      manifest,
      outcomes.filter(({ workload }) => workload.object.document === i),
    );
    return textWithout(
      edited,
      roles.removed.filter(({ document }) => document === i),
    );
  });
  const text = texts.join('') + textAfter(manifests, roles.added);
  const missed = options.uninject ? [] : missedMembers(workloads, objects);
  return { text: files.at(-1)?.text.endsWith('\n') ? text : text.replace(/\r?\n$/, ''), outcomes, missed, roles };
}

/**
 * Parses a file into documents. If there are several input files, the output joins them into one YAML stream, so a
 * document that has no `---` separator is given one.
 */
function documentsOf({ name, text }: ManifestFile, isOneOfSeveral: boolean): Manifest[] {
  const lineEnd = lineEndOf(text);
  return readManifests(text.endsWith('\n') ? text : text + lineEnd, name).map((manifest) => {
    if (!isOneOfSeveral || /^---\s/m.test(manifest.text)) return manifest;
    return { ...manifest, text: `---${lineEnd}${manifest.text}${manifest.text.endsWith('\n') ? '' : lineEnd}` };
  });
}

function uninject(workload: Workload, why?: string): WorkloadOutcome {
  const pod = workload.target.object;
  if (pod === workload.original) return { workload, action: 'untouched', pod, why: why ?? 'has no injected sidecar' };
  return { workload, action: 'removed', pod, why, warnings: removalWarnings(workload) };
}

function inject(
  workload: Workload,
  options: ManifestOptions,
  identify: (cluster: string) => DetectedIdentity,
  objects: readonly KubernetesObject[],
): WorkloadOutcome {
  const { original, target, object } = workload;
  // On an error the workload is left as it was, so that it does not lose an existing fence.
  const unchanged = { workload, pod: original, warnings: misplacedAnnotations(workload) };
  const owner = controllerOf(object);
  if (owner !== undefined) {
    const why = whyNotMember(target) ?? `is controlled by ${owner}: inject that workload instead, or use the webhook`;
    return { ...unchanged, action: 'untouched', why };
  }
  const sidecar = injectPod(target.object, optionsFor(workload, options), { ...target.context, identify });
  if (sidecar.kind === 'already-injected') throw new TypeError('the sidecar should have been removed already');
  if (sidecar.kind === 'opted-out') return uninject(workload, sidecar.why);
  if (sidecar.kind !== 'patched')
    return { ...unchanged, action: sidecar.kind === 'unfit' ? 'unfit' : 'untouched', why: sidecar.why };
  const warnings = [
    ...unchanged.warnings,
    ...sidecar.warnings,
    ...(options.admitPods
      ? []
      : sidecar.rings.flatMap((ring) => serviceWarnings(workload, ring, identify(ring.cluster)))),
    ...rolloutWarnings(workload, sidecar, objects),
  ];
  if (isDeepStrictEqual(original, sidecar.pod))
    return { workload, action: 'unchanged', pod: original, sidecar, warnings };
  return { workload, action: target.object === original ? 'injected' : 'updated', pod: sidecar.pod, sidecar, warnings };
}

/**
 * Takes the value of each omitted flag from the pod's existing sidecar. Otherwise a forgotten flag could break the pod.
 * For example, the pod could get an image that it cannot pull, a native sidecar that the Kubernetes cluster cannot run,
 * or a fence that cannot start on the node's kernel.
 */
function optionsFor({ original }: Workload, options: ManifestOptions): SidecarOptions {
  const earlier = injectedWith(original);
  return {
    ...options,
    image: (options.isDefaultImage && earlier?.image) || options.image,
    plainContainer: options.plainContainer ?? earlier?.plainContainer ?? false,
    netAdmin: options.netAdmin ?? earlier?.netAdmin ?? false,
  };
}

/** Applies the outcomes in two edits: the first removes the old sidecars, and the second adds the new ones. */
function withOutcomes(manifest: Manifest, outcomes: readonly WorkloadOutcome[]): Manifest {
  const changed = outcomes.filter(({ workload, pod }) => pod !== workload.original);
  const withoutSidecars = changed.reduce(
    (value, { workload }) => withValue(value, workload.path, workload.target.object),
    manifest.value,
  );
  const final = changed.reduce((value, { workload, pod }) => withValue(value, workload.path, pod), withoutSidecars);
  return editManifest(editManifest(manifest, withoutSidecars), final);
}

/**
 * Decides which Roles and RoleBindings to add and remove. A Role or RoleBinding is removed only if the workloads that
 * it was created for are in the input, and none of them could still need it.
 */
function planRoles(outcomes: readonly WorkloadOutcome[], objects: readonly KubernetesObject[]): RewriteResult['roles'] {
  const rolesOf = (some: readonly WorkloadOutcome[]) =>
    new Map(some.flatMap(({ workload }) => rolesFor(workload)).map((role) => [titleOf(role), role]));
  const needed = rolesOf(outcomes.filter(({ sidecar }) => sidecar?.readsPods));
  const kept = rolesOf(
    outcomes.filter(({ sidecar, pod, workload }) => sidecar?.readsPods ?? pod !== workload.target.object),
  );
  const known = rolesOf(outcomes.filter(({ action }) => action === 'updated' || action === 'removed'));
  const present = new Set(objects.map(titleOf));
  return {
    added: [...needed.values()].filter((role) => !present.has(titleOf(role))),
    removed: objects.filter((one) => isInjectedRole(one) && known.has(titleOf(one)) && !kept.has(titleOf(one))),
  };
}
