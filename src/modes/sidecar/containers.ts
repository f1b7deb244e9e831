/** The containers and volumes that the injector adds to a pod. */
import { TAKE_APP_LABEL_VARIABLE } from '../../inputs/config/resolve.ts';
import { ACCOUNT_FOLDER } from '../../inputs/kubernetes/api.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../gateway/members/known-apps.ts';
import { FENCE_CONTAINER } from '../gateway/plan.ts';
import type { ManifestFields } from './changes.ts';
import {
  adminPortOf,
  hasDefaultName,
  type InjectionTarget,
  isListenMode,
  type SidecarOptions,
  uidOf,
} from './target.ts';

const RULES_CONTAINER = 'ringfence-rules';
export const CONTAINER_NAMES: readonly unknown[] = [RULES_CONTAINER, FENCE_CONTAINER];

export const MOUNTS = {
  config: { name: 'ringfence-config', mountPath: '/etc/ringfence', readOnly: true },
  state: { name: 'ringfence-state', mountPath: '/var/lib/ringfence' },
  secret: { name: 'ringfence-secret', mountPath: '/etc/ringfence-secret', readOnly: true },
  account: { name: 'ringfence-account', mountPath: ACCOUNT_FOLDER, readOnly: true },
} as const;
export const VOLUME_NAMES: readonly unknown[] = Object.values(MOUNTS).map(({ name }) => name);

export const CONFIG_ANNOTATION = `${ANNOTATION_PREFIX}config`;
const CONFIG_KEY = 'ringfence.yaml';
const CONFIG_FILE = `${MOUNTS.config.mountPath}/${CONFIG_KEY}`;

/** How long a fence may take to start on a busy node. */
const STARTUP_MAX_SECONDS = 120;

export interface SidecarParts {
  /** The init container that installs the nftables rules. Undefined in listen mode. */
  readonly rules: ManifestFields | undefined;
  readonly fence: ManifestFields;
  readonly volumes: readonly ManifestFields[];
}

export function sidecarParts(target: InjectionTarget, options: SidecarOptions, readsPods: boolean): SidecarParts {
  const volumes = volumesOf(target, readsPods);
  const volumeMounts = Object.values(MOUNTS).filter(({ name }) => volumes.some((one) => one['name'] === name));
  return {
    rules: isListenMode(target) ? undefined : rulesContainer(target, options),
    fence: { ...fenceContainer(target, options), volumeMounts },
    volumes,
  };
}

function container(name: string, command: string, target: InjectionTarget, { image }: SidecarOptions): ManifestFields {
  return {
    name,
    image,
    args: [command, '-c', CONFIG_FILE],
    env: environmentOf(target),
    resources: resourcesOf(target),
    // This makes `kubectl describe` show why the container exited.
    terminationMessagePolicy: 'FallbackToLogsOnError',
  };
}

function rulesContainer(target: InjectionTarget, options: SidecarOptions): ManifestFields {
  return {
    ...container(RULES_CONTAINER, 'intercept', target, options),
    securityContext: securityContext(0, ['NET_ADMIN', 'NET_RAW']),
    volumeMounts: [MOUNTS.config],
  };
}

/**
 * None of the probes uses /readyz, because that endpoint checks the app's gossip port. An app may work without gossip,
 * and a probe of /readyz would take its pod out of service.
 */
function fenceContainer(target: InjectionTarget, options: SidecarOptions): ManifestFields {
  const port = adminPortOf(target);
  const probe = (path: string, periodSeconds: number, failureThreshold: number) => ({
    httpGet: { path, port },
    periodSeconds,
    timeoutSeconds: 5,
    failureThreshold,
  });
  return {
    ...container(FENCE_CONTAINER, 'run', target, options),
    ...(hasDefaultName(target) && {
      env: [...environmentOf(target), { name: TAKE_APP_LABEL_VARIABLE, value: 'true' }],
    }),
    ...(options.plainContainer ? { lifecycle: { postStart: awaitStartup(port) } } : { restartPolicy: 'Always' }),
    ports: [{ name: 'ringfence', containerPort: port, protocol: 'TCP' }],
    startupProbe: probe('/startupz', 1, STARTUP_MAX_SECONDS),
    readinessProbe: probe('/startupz', 5, 6),
    livenessProbe: probe('/healthz', 10, 6),
    securityContext: securityContext(uidOf(target), fenceCapabilities(target, options)),
  };
}

function fenceCapabilities(target: InjectionTarget, { netAdmin }: SidecarOptions): readonly string[] {
  if (isListenMode(target)) return [];
  return netAdmin ? ['NET_ADMIN', 'NET_RAW'] : ['NET_RAW'];
}

/**
 * Returns a postStart hook that waits for the fence. The kubelet starts the next container only after the hook has
 * finished. An httpGet hook would try only once.
 */
function awaitStartup(port: number): ManifestFields {
  return { exec: { command: ['ringfence', 'await', '--admin', `http://127.0.0.1:${port}`] } };
}

/** Sets every field explicitly, so that none is inherited from the pod's securityContext. */
function securityContext(uid: number, add: readonly string[]): ManifestFields {
  return {
    runAsUser: uid,
    runAsGroup: uid,
    runAsNonRoot: uid !== 0,
    // A non-root user gets its capabilities from the file capabilities in the image. Gaining capabilities in that way
    // counts as privilege escalation.
    allowPrivilegeEscalation: uid !== 0 && add.length > 0,
    readOnlyRootFilesystem: true,
    capabilities: { drop: ['ALL'], ...(add.length > 0 && { add }) },
    seccompProfile: { type: 'RuntimeDefault' },
  };
}

/** Every variable uses `valueFrom`, because Kubernetes would expand `$(NAME)` in a literal value. */
function environmentOf(target: InjectionTarget): ManifestFields[] {
  const { 'config-map': configMap, 'token-secret': secret } = target.values;
  const field = (name: string, fieldPath: string) => ({ name, valueFrom: { fieldRef: { fieldPath } } });
  const env: ManifestFields[] = [field('NAMESPACE', 'metadata.namespace')];
  if (isListenMode(target) || configMap !== undefined) env.push(field('POD_IP', 'status.podIP'));
  if (configMap !== undefined) env.push(field('RELEASE', `metadata.labels['${RELEASE_LABEL}']`));
  if (secret !== undefined) {
    // The reference is optional, because a missing Secret must not keep the member from starting.
    env.push({ name: 'RINGFENCE_TOKEN', valueFrom: { secretKeyRef: { name: secret, key: 'token', optional: true } } });
  }
  return env;
}

type ResourceQuantities = { readonly cpu?: string; readonly memory?: string };

/**
 * Returns the sidecar's resource requests and limits. If the pod has pod-level resources, the sidecar gets no defaults,
 * because the defaults could exceed the pod-level values.
 */
export function resourcesOf({ values, spec }: InjectionTarget): {
  readonly requests: ResourceQuantities;
  readonly limits: ResourceQuantities;
} {
  const defaultAmount = (amount: string) => (spec['resources'] ? undefined : amount);
  const amounts = (cpu?: string, memory?: string) => ({ ...(cpu && { cpu }), ...(memory && { memory }) });
  return {
    requests: amounts(
      values['cpu-request'] ?? defaultAmount('50m'),
      values['memory-request'] ?? defaultAmount('128Mi'),
    ),
    limits: amounts(values['cpu-limit'], values['memory-limit'] ?? defaultAmount('512Mi')),
  };
}

function volumesOf(
  { values: { 'config-map': configMap, secret } }: InjectionTarget,
  readsPods: boolean,
): ManifestFields[] {
  const config =
    configMap === undefined
      ? downwardFile(CONFIG_KEY, `metadata.annotations['${CONFIG_ANNOTATION}']`)
      : { configMap: { name: configMap } };
  return [
    { name: MOUNTS.config.name, ...config },
    // The volume is in memory, because the cluster autoscaler does not evict a pod with an emptyDir on disk.
    { name: MOUNTS.state.name, emptyDir: { medium: 'Memory', sizeLimit: '16Mi' } },
    ...(secret === undefined ? [] : [{ name: MOUNTS.secret.name, secret: { secretName: secret } }]),
    ...(readsPods ? [accountVolume()] : []),
  ];
}

/**
 * Returns a volume with a service account token that only the fence's container mounts. The volume works regardless of
 * automountServiceAccountToken on the pod or its service account.
 */
function accountVolume(): ManifestFields {
  const sources = [
    { serviceAccountToken: { path: 'token' } },
    { configMap: { name: 'kube-root-ca.crt', items: [{ key: 'ca.crt', path: 'ca.crt' }] } },
    downwardFile('namespace', 'metadata.namespace'),
  ];
  return { name: MOUNTS.account.name, projected: { sources } };
}

function downwardFile(path: string, fieldPath: string): ManifestFields {
  return { downwardAPI: { items: [{ path, fieldRef: { fieldPath } }] } };
}
