/**
 * Warnings that depend on the whole input instead of a single pod. Most are printed after the workload's name, so their
 * text starts with a verb, as in "has annotations that...".
 */

import { STAGES } from '../../../core/policy/stage.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import { valueAt } from '../../../inputs/config/file/fields.ts';
import { fieldsOf, listOf, textOf, textsOf } from '../../../inputs/kubernetes/fields.ts';
import { ANNOTATION_PREFIX, readAnnotations } from '../../../inputs/kubernetes/pod.ts';
import { knownAppOf, releaseAppKeyOf } from '../../gateway/members/known-apps.ts';
import type { FencedRing } from '../configuration.ts';
import type { Patched } from '../inject.ts';
import { isInjected } from '../pod-parts.ts';
import {
  adminPortOf,
  hasDefaultName,
  imageNames,
  membershipsOf,
  optOutAnnotation,
  readTarget,
  UNKNOWN_NAMESPACE,
  whyFenceIsNeeded,
  whyNotMember,
} from '../target.ts';
import { configuredFences, type DetectedIdentity, selects } from './identity.ts';
import { controllerOf, type KubernetesObject, POD_PATHS, titleOf } from './objects.ts';
import type { Workload } from './workloads.ts';

export function misplacedAnnotations({ object }: Workload): string[] {
  const [name] = Object.keys(readAnnotations(object.metadata['annotations']));
  if (name === undefined || object.type === 'Pod') return [];
  return [`has ${ANNOTATION_PREFIX}${name} in its own metadata, where it has no effect: move it to the pod template`];
}

export function rolloutWarnings(workload: Workload, sidecar: Patched, objects: readonly KubernetesObject[]): string[] {
  const found = [
    overriddenSetting(workload),
    highStage(workload),
    stageJump(workload),
    lostLabelModes(workload, sidecar.pod),
    changedClusterLabel(workload, sidecar.pod),
    appClusterLabel(workload, sidecar, objects),
    immutablePod(workload),
    closedAdminPort(workload, objects),
  ];
  return found.filter((warning) => warning !== undefined);
}

export function removalWarnings({ target }: Workload): string[] {
  const why = whyFenceIsNeeded(target);
  return why === undefined ? [] : [`IS CUT OFF without its fence: ${why}`];
}

/** Custom resources whose operators create member pods. */
const OPERATOR_KINDS = [
  'monitoring.coreos.com/Alertmanager',
  'loki.grafana.com/LokiStack',
  'tempo.grafana.com/TempoStack',
];

/**
 * Warns about objects that appear to gossip but get no sidecar. The caller starts most warnings with a workload's name,
 * but some of these objects are not workloads. So each of these warnings already includes the object's name.
 */
export function missedMembers(workloads: readonly Workload[], objects: readonly KubernetesObject[]): string[] {
  const custom = objects
    .filter(({ type, value }) => OPERATOR_KINDS.includes(type) || (!POD_PATHS.has(type) && hasMemberTemplate(value)))
    .map((one) => `${titleOf(one)} GETS NO FENCE, because inject does not support this kind: use the webhook`);
  const unowned = workloads.filter(({ object }) => !controllerOf(object));
  return [...custom, ...unnamedPortWarnings(unowned), ...unfencedSiblingWarnings(unowned)];
}

/**
 * Warns about two kinds of workload that get no sidecar but probably gossip. The first kind runs an app from KNOWN_APPS
 * that forms a second ring in its Helm release. The second kind, a sibling, is in the same release as the members but
 * lacks the member label. A manifest cannot show whether a sibling listens on the gossip port. So a sibling is reported
 * if it runs the same image as the members.
 */
function unfencedSiblingWarnings(workloads: readonly Workload[]): string[] {
  const keysOf = ({ target }: Workload) => {
    const installation = releaseAppKeyOf({ ...target.pod, namespace: '' });
    return installation === undefined
      ? []
      : imageNames(target)
          .slice(0, 1)
          .map((image) => `${installation} ${image}`);
  };
  const programs = new Set(workloads.filter(({ target }) => !whyNotMember(target)).flatMap(keysOf));
  const inject = `${ANNOTATION_PREFIX}inject: enabled`;
  return workloads
    .filter(
      ({ object, target }) => !object.type.startsWith('batch/') && whyNotMember(target) && !optOutAnnotation(target),
    )
    .flatMap((workload) => {
      const start = `${titleOf(workload.object)} GETS NO FENCE, but`;
      if (keysOf(workload).some((key) => programs.has(key)))
        return `${start} runs the same image as the ring members in its Helm release: if it gossips, annotate it with ${inject}`;
      const app = knownAppOf(workload.target.pod);
      if (app === undefined) return [];
      return `${start} belongs to a second ring in its Helm release: annotate it with ${inject} and ${ANNOTATION_PREFIX}cluster: "${app.cluster}"`;
    });
}

function hasMemberTemplate(value: unknown): boolean {
  const target = readTarget(valueAt(value, ['spec', 'template']), { members: 'listing' });
  return !optOutAnnotation(target) && !whyNotMember(target);
}

/**
 * Warns about workloads that are not recognised as members, but declare the port number on which members gossip. Some
 * Helm releases mark their members with MEMBER_LABEL. Those releases are skipped, because the label decides which of
 * their pods are members, whatever ports the pods declare.
 */
function unnamedPortWarnings(workloads: readonly Workload[]): string[] {
  const rings = workloads.filter(({ target }) => !whyNotMember(target)).map(({ target }) => membershipsOf(target));
  const ports = new Set(rings.flatMap((found) => ('why' in found ? [] : found.map(({ port }) => port))));
  return workloads
    .filter(({ target }) => target.context.members === 'listing' && whyNotMember(target) && !optOutAnnotation(target))
    .flatMap(({ object, target }) => {
      const port = target.pod.containers.flatMap((one) => one.ports).find((one) => ports.has(one.port))?.port;
      if (port === undefined) return [];
      return `${titleOf(object)} GETS NO FENCE, but declares port ${port}, which other workloads use for gossip: if it gossips too, annotate it with ${ANNOTATION_PREFIX}port: "${port}"`;
    });
}

export function serviceWarnings(
  { target }: Workload,
  { admit }: FencedRing,
  { service, readyOnlyService }: DetectedIdentity,
): string[] {
  const found = service ?? readyOnlyService;
  if (found === undefined || target.values['admit-pods']) return [];
  if (admit?.pods !== undefined) {
    return [
      `does not use the Service ${found} for its allowlist, because that Service lists only ready pods: set publishNotReadyAddresses: true on the Service, or add its DNS name to ${ANNOTATION_PREFIX}admit-dns`,
    ];
  }
  if (admit?.dns === undefined || admit.dns.some((name) => name.split(/[.+:]/).includes(found))) return [];
  return [
    `has ${admit.dns.join(', ')} on its allowlist, but its ring's Service is ${found}: check ${ANNOTATION_PREFIX}admit-dns`,
  ];
}

function overriddenSetting({ target: { pod, context } }: Workload): string | undefined {
  const lost = Object.entries(context.settings ?? {}).filter(
    ([name, text]) => (pod.annotations[name] ?? text) !== text,
  );
  if (lost.length === 0) return undefined;
  return `has annotations that override --set: change ${lost.map(([name]) => ANNOTATION_PREFIX + name).join(', ')} on its pod template`;
}

function highStage({ original, target: { values } }: Workload): string | undefined {
  if (isInjected(original) || values.wire === 'own' || (values.stage !== 'label' && values.stage !== 'enforce'))
    return undefined;
  return `starts at ${values.stage}, which CUTS OFF its pods from members that have no fence yet. To add fences to a running ring, use stage auto`;
}

/**
 * Warns about a change of stage that could cut members off. During a rollout, old and new pods must gossip with each
 * other, which works only if their fences are at most one stage apart. Nothing else checks this, because an explicitly
 * configured stage skips all safety checks.
 */
function stageJump({ original, target: { values } }: Workload): string | undefined {
  const [fence] = configuredFences(original);
  const before = valueAt(fence, ['stage']);
  const indexOf = (stage: unknown) => (STAGES as readonly unknown[]).indexOf(stage);
  const from = indexOf(before);
  const to = indexOf(values.stage);
  if (fence === undefined || to < 0 || values.wire === 'own') return undefined;
  if (from < 0) {
    return `changes to ${values.stage} without a safety check. This CUTS OFF its pods from any fence that is more than one stage higher or lower: check ringfence status --fleet first`;
  }
  if (Math.abs(to - from) <= 1) return undefined;
  return `changes from ${before} to ${values.stage}, which CUTS OFF new pods from old ones: change to ${STAGES[from + Math.sign(to - from)]} first`;
}

/**
 * Warns if the new sidecar would lose the existing sidecar's `sends`, `takes`, `wire` or `transport` setting. These
 * settings declare which traffic carries a cluster label, and which transport the app uses. For example, an earlier run
 * of `ringfence inject` may have read a setting from a Namespace that is missing from the current input.
 */
function lostLabelModes({ original }: Workload, pod: unknown): string | undefined {
  const [before, after] = [original, pod].map((one) => configuredFences(one)[0]);
  const lost = [['app', 'sends'], ['app', 'takes'], ['app', 'transport'], ['wire']]
    .filter((path) => valueAt(before, path) !== undefined && valueAt(after, path) === undefined)
    .map((path) => `--set ${path.at(-1)}=${shellWord(textOf(valueAt(before, path)))}`);
  if (after === undefined || lost.length === 0) return undefined;
  return `LOSES SETTINGS that its current sidecar has. These settings tell the fence which transport the app uses, or how the app uses the cluster label. Unless the app has changed, add ${lost.join(' ')}`;
}

function changedClusterLabel({ original }: Workload, pod: unknown): string | undefined {
  const [previous = [], current = []] = [original, pod].map((one) =>
    configuredFences(one).map((fence) => textOf(valueAt(fence, ['cluster']))),
  );
  // Only the existing fences are compared, so a fence that is added for another ring does not count as a change.
  if (current.length === 0 || previous.every((label, i) => label === current[i])) return undefined;
  const before = previous.join(', ');
  const after = current.join(', ');
  return `CHANGES ITS CLUSTER LABEL from ${before} to ${after}, so old and new pods would reject each other: lower the ring to observe first`;
}

/** Matches the cluster label in dskit's configuration file, or in the flags of dskit and Alertmanager. */
const CLUSTER_LABEL_PATTERN = /^(?: *cluster_label: +|--?(?:memberlist\.cluster-|cluster\.)label=)["']?([^\s"'#]+)/m;

/**
 * Warns if the app sets a cluster label of its own. The injector does not copy that label into the fence's
 * configuration, because the running pods may have been started without the label.
 */
function appClusterLabel(
  workload: Workload,
  { rings: [ring] }: Patched,
  objects: readonly KubernetesObject[],
): string | undefined {
  const label = CLUSTER_LABEL_PATTERN.exec(appSettings(workload, objects))?.[1];
  if (label === undefined || ring === undefined) return undefined;
  const isSame = label === ring.cluster || label.includes('$') || ring.cluster.includes(UNKNOWN_NAMESPACE);
  const { sends, 'app-port': appPort } = workload.target.values;
  const learns = sends === undefined && appPort === undefined;
  const isListed = ring.admit !== undefined && !ring.admit.cidrs?.length;
  if (learns && isListed && hasDefaultName(workload.target)) return undefined;
  const labelModes = sends === 'own' || learns ? [] : ['sends=own', 'takes=own', 'wire=own'];
  const settings = [...(isSame ? [] : [`cluster=${shellWord(label)}`]), ...labelModes].map((one) => `--set ${one}`);
  if (settings.length === 0) return undefined;
  const effect = learns
    ? 'The ring stays at observe until the fences are configured with the same label'
    : 'At accept or higher, the fence CUTS OFF the app unless you configure the fence for that label';
  return `sets the cluster label ${label} in the app's own configuration. ${effect}: add ${settings.join(' ')}`;
}

/** Returns the containers' arguments and the contents of the mounted ConfigMaps. */
function appSettings({ object, target }: Workload, objects: readonly KubernetesObject[]): string {
  const mounted = listOf(target.spec['volumes']).map((one) => valueAt(one, ['configMap', 'name']));
  const files = objects
    .filter(
      ({ type, name, namespace = object.namespace }) =>
        type === 'ConfigMap' && mounted.includes(name) && namespace === object.namespace,
    )
    .flatMap(({ value }) => Object.values(textsOf(valueAt(value, ['data']))));
  return [...target.containers.flatMap(({ args }) => listOf(args).map(textOf)), ...files].join('\n');
}

function immutablePod({ object: { type, metadata } }: Workload): string | undefined {
  if (metadata['uid'] === undefined || (type !== 'Pod' && type !== 'batch/Job')) return undefined;
  return 'already exists, and Kubernetes cannot add containers to an existing pod: delete and recreate it';
}

function closedAdminPort(workload: Workload, objects: readonly KubernetesObject[]): string | undefined {
  const wanted = adminPortOf(workload.target);
  const specOf = ({ value }: KubernetesObject, ...path: string[]) => valueAt(value, ['spec', ...path]);
  const policies = objects
    .filter(
      (one) => one.type === 'networking.k8s.io/NetworkPolicy' && selects(one, ['podSelector', 'matchLabels'], workload),
    )
    .filter((one) => listOf(specOf(one, 'policyTypes') ?? ['Ingress']).includes('Ingress'));
  const rules = policies.flatMap((one) => listOf(specOf(one, 'ingress')));
  if (policies[0] === undefined || rules.some((rule) => opensPort(rule, wanted))) return undefined;
  return `is selected by the NetworkPolicy ${policies[0].name}, which may block port ${wanted}. Fences use that port to query each other's stage, so allow it between members`;
}

function opensPort(rule: unknown, wanted: number): boolean {
  const ports = listOf(valueAt(rule, ['ports'])).map(fieldsOf);
  return (
    ports.length === 0 ||
    ports.some(
      ({ port = wanted, endPort = port }) =>
        port === 'ringfence' || (Number(port) <= wanted && wanted <= Number(endPort)),
    )
  );
}
