/** Generates a sidecar's configuration file from the pod's annotations, and validates it as `ringfence run` will. */
import { stringify } from 'yaml';
import { valueAt } from '../../inputs/config/file/fields.ts';
import { suspectLabel } from '../../inputs/config/file/suspicious-label.ts';
import { ConfigError, parseConfig } from '../../inputs/config/load.ts';
import { fieldsOf, listOf } from '../../inputs/kubernetes/fields.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';
import type { AnnotationValues } from '../gateway/members/annotations.ts';
import { expandTemplate, type Failure, type Membership } from '../gateway/members/membership.ts';
import { podTemplateInstruction, uncoveredPortAdvice, uncoveredPorts } from '../gateway/ports/extra-ports.ts';
import type { ManifestFields } from './changes.ts';
import { MOUNTS } from './containers.ts';
import {
  adminPortOf,
  type InjectionTarget,
  isListenMode,
  membershipsOf,
  ringSelectorLabels,
  type SidecarOptions,
  selectorOf,
  uidOf,
  withoutAppPorts,
  withoutFixedStage,
} from './target.ts';

/**
 * A variable that the fence expands to its pod's namespace. The variable is needed because manifests often specify no
 * namespace, or are later applied to a different one.
 */
const OWN_NAMESPACE = `\${NAMESPACE}`;
const FIRST_PROXY_PORT = 17946;
/** The fence exits this long before the kubelet would kill it. */
const DRAIN_MARGIN_SECONDS = 2;
const DRAIN_MAX_SECONDS = 3_600;

/** The annotations that affect only the generated configuration file. */
const FILE_ANNOTATIONS = [
  'cluster',
  'extra-ports',
  'stage',
  'sends',
  'takes',
  'transport',
  'wire',
  'shield',
  'quarantine',
  'when-down',
  'dscp-marks',
  'kernel-path',
  'admit-dns',
  'admit-cidrs',
];

export interface Admit {
  readonly cidrs?: readonly string[] | undefined;
  readonly dns?: readonly string[] | undefined;
  readonly pods?: { readonly selector: readonly string[] } | undefined;
}

export interface FencedRing {
  readonly port: number;
  readonly cluster: string;
  /** Set for a ring that the annotation `extra-ports` adds. */
  readonly isExtra?: true;
  /** The ring's allowlist. Undefined if it has none. */
  readonly admit: Admit | undefined;
}

export interface SidecarConfiguration {
  /**
   * The text of the generated configuration file. Undefined if the configuration comes from a ConfigMap. In that case
   * `rings` is empty.
   */
  readonly text: string | undefined;
  readonly rings: readonly FencedRing[];
  /** Whether the fence queries the API server, and therefore needs a token and a Role. */
  readonly readsPods: boolean;
  readonly warnings: readonly string[];
}

export function buildConfiguration(target: InjectionTarget, options: SidecarOptions): SidecarConfiguration | Failure {
  if (target.values['config-map'] !== undefined) return byConfigMap(target);
  const rings = planRings(target, options, target.pod.namespace);
  if ('why' in rings) return rings;
  const templated = planRings(target, options, OWN_NAMESPACE);
  if ('why' in templated) return templated;
  const text = stringify(configFileOf(target, templated), { lineWidth: 0, aliasDuplicateObjects: false });
  const why = findMisconfiguration(target, rings) ?? whyInvalid(text, target);
  if (why !== undefined) return { why };
  const readsPods = rings.some(({ admit }) => admit?.pods !== undefined);
  return { text, rings, readsPods, warnings: findWarnings(target, rings) };
}

function byConfigMap({ values }: InjectionTarget): SidecarConfiguration {
  const unused = FILE_ANNOTATIONS.filter((name) => name in values).map((name) => `${ANNOTATION_PREFIX}${name}`);
  const warnings = unused.length === 0 ? [] : [`takes its settings from a ConfigMap, and ignores ${unused.join(', ')}`];
  return { text: undefined, rings: [], readsPods: Boolean(values['admit-pods']), warnings };
}

/** Returns a Service's DNS name without the cluster domain. The pod's DNS search list supplies that domain. */
export function serviceDnsName(service: string, namespace: string = OWN_NAMESPACE): string {
  return `${service}.${namespace}.svc`;
}

/**
 * Returns the pod's rings, with `namespace` in place of the pod's namespace. The caller passes either the real
 * namespace or the variable OWN_NAMESPACE.
 */
function planRings(
  target: InjectionTarget,
  options: SidecarOptions,
  namespace: string,
): readonly FencedRing[] | Failure {
  const moved = { ...target, pod: { ...target.pod, namespace } };
  const real = membershipsOf(target);
  const templated = membershipsOf(moved);
  if ('why' in real) return real;
  if ('why' in templated) return templated;
  const rings: FencedRing[] = [];
  for (const [i, { port, cluster, isExtra }] of templated.entries()) {
    const admit = allowlistOf(moved, real[i] as Membership, options);
    if (admit !== undefined && 'why' in admit) return admit;
    rings.push({ port, cluster, admit, ...(isExtra && { isExtra }) });
  }
  return rings;
}

/**
 * Returns the ring's allowlist. Annotations that configure an allowlist take precedence. Without them, the allowlist
 * uses the ring's Service, or else the ring's pods.
 */
function allowlistOf(target: InjectionTarget, ring: Membership, options: SidecarOptions): Admit | Failure | undefined {
  const { pod, context } = target;
  const values = ring.isExtra ? valuesOfExtraRing(target) : target.values;
  const { 'admit-cidrs': cidrs, 'admit-dns': names, 'admit-pods': byPods } = values;
  const { service, selectors } = context.identify?.(ring.cluster) ?? {};
  const labels = ringSelectorLabels(target, ring);
  const selector = typeof byPods === 'string' ? [byPods] : (selectors ?? (labels && [selectorOf(labels)]));
  const pods = selector && byPods !== false ? { selector } : undefined;
  if (cidrs === undefined && names === undefined && !byPods) {
    if (pods && options.admitPods) return { pods };
    if (service !== undefined) return { dns: [serviceDnsName(service, pod.namespace)] };
    return pods && selectors && { pods };
  }
  if (byPods && pods === undefined) {
    return {
      why: `has a ring name that is not built from pod labels, so Ringfence cannot tell which pods belong to the ring: set a selector in ${ANNOTATION_PREFIX}admit-pods`,
    };
  }
  const dns = names?.map((name) => expandTemplate(name, pod, ring.port));
  if (dns === undefined || dns.every((name) => typeof name === 'string'))
    return { cidrs, dns, pods: byPods ? pods : undefined };
  return {
    why: `lacks a pod label that is needed to fill in a {placeholder} in ${ANNOTATION_PREFIX}admit-dns: use the full DNS name`,
  };
}

function configFileOf(target: InjectionTarget, rings: readonly FencedRing[]): ManifestFields {
  const { shield, quarantine, 'app-port': appPorts } = target.values;
  const { 'when-down': whenDown, 'dscp-marks': dscpMarks, 'kernel-path': kernelPath } = target.values;
  const proxyPorts = freePorts(target, rings);
  const hasSeveral = rings.filter(({ isExtra }) => !isExtra).length > 1;
  const fences = rings.map(({ port, cluster, admit, isExtra }, i) => {
    const { stage, wire, sends, takes, transport } = isExtra ? valuesOfExtraRing(target) : target.values;
    const app = { address: appPorts && podEndpoint(appPorts[i]), sends, takes, transport };
    const transparent = { port, proxyPort: proxyPorts[i], uid: uidOf(target), whenDown, dscpMarks, kernelPath };
    return {
      name: hasSeveral || isExtra ? `gossip-${port}` : 'gossip',
      cluster,
      stage,
      wire,
      shield,
      quarantine,
      ...(isListenMode(target) ? { listen: podEndpoint(port) } : { transparent }),
      app: Object.values(app).some(Boolean) ? app : undefined,
      admit,
      tls: transport?.endsWith('-tls') ? certificateFiles(MOUNTS.secret.mountPath) : undefined,
      limits: { drainGrace: `${drainSeconds(target)}s` },
    };
  });
  const writeToken = target.values['token-secret'] && `\${RINGFENCE_TOKEN:-}`;
  const admin = { address: `[::]:${adminPortOf(target)}`, writeToken };
  return { fences, admin, stateFile: `${MOUNTS.state.mountPath}/state.json` };
}

/**
 * Returns the annotation values for a ring that the `extra-ports` annotation adds. Such an extra ring starts at
 * `observe`. It does not inherit these settings, which describe the pod's main ring: the app's transport, whether
 * traffic carries a cluster label, and the allowlist's DNS names or selector. The DNS names or selector would list pods
 * that never join the extra ring, and those pods would block the extra ring's stage changes.
 */
function valuesOfExtraRing({ values }: InjectionTarget): AnnotationValues {
  const { wire, sends, takes, transport, 'admit-dns': names, 'admit-pods': byPods, ...shared } = values;
  return withoutFixedStage(byPods === undefined ? shared : { ...shared, 'admit-pods': byPods !== false });
}

/** The configuration accepts an address in brackets for both IPv4 and IPv6. */
function podEndpoint(port: number | undefined): string {
  return `[\${POD_IP}]:${port}`;
}

function certificateFiles(directory: string): ManifestFields {
  return { certFile: `${directory}/tls.crt`, keyFile: `${directory}/tls.key`, caFile: `${directory}/ca.crt` };
}

function drainSeconds({ spec: { terminationGracePeriodSeconds: grace } }: InjectionTarget): number {
  const seconds = (typeof grace === 'number' ? grace : 30) - DRAIN_MARGIN_SECONDS;
  return Math.min(Math.max(seconds, 0), DRAIN_MAX_SECONDS);
}

function freePorts(target: InjectionTarget, rings: readonly FencedRing[]): number[] {
  const listed = [...target.pod.containers.flatMap(({ ports }) => ports), ...rings].map(({ port }) => port);
  const taken = new Set([...listed, adminPortOf(target)]);
  const free: number[] = [];
  for (let port = FIRST_PROXY_PORT; free.length < rings.length; port++) if (!taken.has(port)) free.push(port);
  return free;
}

function findMisconfiguration({ values }: InjectionTarget, rings: readonly FencedRing[]): string | undefined {
  const { transport, secret, 'app-port': appPorts } = values;
  const ports = rings.map(({ port }) => port);
  if (JSON.stringify(rings).includes('${')) {
    return `has \${ in its ring's name or allowlist, which the fence would treat as a variable: replace the variable with its value`;
  }
  if (appPorts !== undefined && (appPorts.length !== ports.length || appPorts.some((port) => ports.includes(port)))) {
    return `is in listen mode, so its fence must bind port ${ports.join(', ')}: move the app to an unused port (one per ring), and list the new ports in ${ANNOTATION_PREFIX}app-port`;
  }
  if (transport?.endsWith('-tls') && secret === undefined) {
    return `needs certificates for ${transport}: set ${ANNOTATION_PREFIX}secret to a Secret with tls.crt, tls.key and ca.crt`;
  }
  return undefined;
}

function whyInvalid(text: string, { pod }: InjectionTarget): string | undefined {
  try {
    parseConfig(text, '', { NAMESPACE: pod.namespace, POD_IP: '192.0.2.1' });
    return undefined;
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    return `has annotations that produce an invalid configuration: ${error.lines[0]?.replace(/^:\d+: (fences\[\d+\]\.)?/, '')}`;
  }
}

function findWarnings(target: InjectionTarget, rings: readonly FencedRing[]): string[] {
  const warnings = rings.flatMap(({ cluster }) => {
    const causes = suspectLabel(cluster, {}, 'gateway')?.causes.join('; ');
    return causes === undefined
      ? []
      : [`has a SUSPICIOUS LABEL '${cluster}': ${causes}. Correct ${ANNOTATION_PREFIX}cluster`];
  });
  if (rings.some(({ admit }) => admit === undefined)) {
    warnings.push(
      `has no allowlist, so unlabelled gossip from any address is allowed until enforce: set ${ANNOTATION_PREFIX}admit-dns or ${ANNOTATION_PREFIX}admit-pods`,
    );
  }
  if (isListenMode(target)) {
    const ceiling = target.values.sends === 'own' ? '' : ' and cannot advance beyond accept';
    const ports = `bind port ${target.values['app-port']?.join(', ')} and advertise ${rings.map(({ port }) => port).join(', ')}`;
    warnings.push(`is in listen mode, so its fence filters inbound gossip only${ceiling}. The app must ${ports}`);
  }
  return [
    ...warnings,
    ...uncoveredPortWarnings(target, rings),
    ...hostPortWarnings(target, rings),
    ...misplacedKeyWarnings(target),
  ];
}

function uncoveredPortWarnings(target: InjectionTarget, rings: readonly FencedRing[]): string[] {
  const listed = uncoveredPorts(withoutAppPorts(target), rings).filter(({ isListed }) => isListed);
  return listed.map(
    (one) =>
      `gets no fence on its gossip port ${one.port}. ${uncoveredPortAdvice(one, target.values['extra-ports'], podTemplateInstruction)}`,
  );
}

function hostPortWarnings({ containers }: InjectionTarget, rings: readonly FencedRing[]): string[] {
  const onHost = containers.flatMap(({ ports }) => listOf(ports).map(fieldsOf)).filter(({ hostPort }) => hostPort);
  return rings
    .filter(({ port, admit }) => admit && !admit.cidrs && onHost.some(({ containerPort }) => containerPort === port))
    .map(
      ({ port }) =>
        `has a hostPort for ${port}. If it advertises its node's address, that address is not on the allowlist: add the node and pod networks to ${ANNOTATION_PREFIX}admit-cidrs on every member`,
    );
}

/** Warns about settings that were mistakenly set as Kubernetes labels, or as annotations with the wrong prefix. */
function misplacedKeyWarnings({ object, pod }: InjectionTarget): string[] {
  const isLikeOurs = (key: string) => /^ringfence(\.\w+)?\//.test(key);
  const annotations = Object.keys(fieldsOf(valueAt(object, ['metadata', 'annotations'])));
  const [misplaced] = [
    ...Object.keys(pod.labels)
      .filter(isLikeOurs)
      .map((key) => `label ${key}`),
    ...annotations
      .filter((key) => isLikeOurs(key) && !key.startsWith(ANNOTATION_PREFIX))
      .map((key) => `annotation ${key}`),
  ];
  if (misplaced === undefined) return [];
  return [
    `has the ${misplaced}, which has no effect: Ringfence reads settings only from annotations that begin with ${ANNOTATION_PREFIX}`,
  ];
}
