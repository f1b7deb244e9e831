/**
 * Checks whether anything prevents a member from having a sidecar. Each check returns undefined, or a message that
 * gives the problem and its fix. The message has no subject ("uses hostNetwork, ..."), because it is printed after the
 * pod's name.
 */

import { isRecord } from '../../base/process/json.ts';
import { valueAt } from '../../inputs/config/file/fields.ts';
import { listOf } from '../../inputs/kubernetes/fields.ts';
import { whyMeshTakes } from '../../inputs/kubernetes/mesh.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';
import { parseQuantity } from '../../inputs/kubernetes/quantity.ts';
import { portInArguments } from '../gateway/ports/moved-port.ts';
import { CONTAINER_NAMES, resourcesOf, VOLUME_NAMES } from './containers.ts';
import {
  adminPortOf,
  appUids,
  type InjectionTarget,
  isListenMode,
  membershipsOf,
  type SidecarOptions,
  uidOf,
} from './target.ts';

export const POD_SECURITY_LABEL = 'pod-security.kubernetes.io/enforce';

type Check = (target: InjectionTarget, options: SidecarOptions) => string | undefined;

export function findObstacle(target: InjectionTarget, options: SidecarOptions): string | undefined {
  const checks: Check[] = [
    shape,
    host,
    meshObstacle,
    annotations,
    contradictedPort,
    otherFence,
    podSecurity,
    adminPort,
    uid,
    plainContainer,
    resources,
  ];
  return checks.map((check) => check(target, options)).find((why) => why !== undefined);
}

function shape({ object, spec }: InjectionTarget): string | undefined {
  const list = ['containers', 'initContainers', 'volumes'].find((key) => !Array.isArray(spec[key] ?? []));
  if (list !== undefined) return `is not a valid pod: spec.${list} must be a list`;
  const map = [['metadata'], ['metadata', 'annotations']].find((path) => !isRecord(valueAt(object, path) ?? {}));
  if (map !== undefined) return `is not a valid pod: ${map.join('.')} must be a mapping`;
  return listOf(spec['containers']).length === 0
    ? 'has no containers: pass the complete manifest to ringfence inject'
    : undefined;
}

function host({ pod, spec }: InjectionTarget): string | undefined {
  if (pod.hostNetwork) {
    return "uses hostNetwork, so a fence would intercept the whole node's gossip: turn hostNetwork off, or run a fence on the node (docs/install/hosts.md)";
  }
  const systems = [valueAt(spec, ['os', 'name']), valueAt(spec, ['nodeSelector', 'kubernetes.io/os'])];
  return systems.includes('windows')
    ? 'runs on Windows, and the sidecar needs Linux: move it to a Linux node'
    : undefined;
}

export function meshObstacle(target: InjectionTarget): string | undefined {
  const { pod, context } = target;
  const rings = membershipsOf(target);
  const ports = 'why' in rings ? [] : rings.map(({ port }) => port);
  return whyMeshTakes(ports, pod.mesh, { ...context.namespaceLabels, ...context.namespaceMesh });
}

/**
 * Any invalid annotation prevents injection. The injector does not guess the intended value, because a sidecar keeps
 * its settings for the life of the pod.
 */
function annotations({ errors }: InjectionTarget): string | undefined {
  return [...errors.values()][0];
}

/**
 * The injector does not switch to the port in the arguments by itself. The running pods have no fence on that port, so
 * the new pods would cut them off at a configured stage.
 */
function contradictedPort(target: InjectionTarget): string | undefined {
  const { pod, values } = target;
  const rings = membershipsOf(target);
  if ('why' in rings || values.port !== undefined || values['config-map'] !== undefined || isListenMode(target))
    return undefined;
  const actual = portInArguments(pod, rings);
  if (actual === undefined) return undefined;
  return `gossips on port ${actual} according to its arguments, but the fence would be on port ${rings.map(({ port }) => port).join(' and ')}: annotate the pod with ${ANNOTATION_PREFIX}port: "${actual}"`;
}

function otherFence({ containers, spec, values }: InjectionTarget): string | undefined {
  const container = containers.find(({ name }) => CONTAINER_NAMES.includes(name));
  if (container !== undefined) {
    return `has a container named ${container['name']} that was not injected: remove it, or annotate the pod with ${ANNOTATION_PREFIX}inject: disabled`;
  }
  const volume = listOf(spec['volumes'])
    .map((one) => valueAt(one, ['name']))
    .find((name) => VOLUME_NAMES.includes(name));
  if (volume !== undefined) return `has a volume named ${volume}, which the sidecar also needs: rename it`;
  if (values.fence !== true || values.inject === true) return undefined;
  return `asks a gateway to protect it (${ANNOTATION_PREFIX}fence: on). To use a sidecar, set ${ANNOTATION_PREFIX}inject: enabled. To use the gateway, set ${ANNOTATION_PREFIX}inject: disabled`;
}

function podSecurity(target: InjectionTarget): string | undefined {
  const level = target.context.namespaceLabels?.[POD_SECURITY_LABEL] ?? 'privileged';
  if (level === 'privileged' || isListenMode(target)) return undefined;
  return [
    `is under Pod Security ${level}, which forbids the sidecar's NET_ADMIN and NET_RAW capabilities. Kubernetes reports this only in the events of the pod's owner, such as a ReplicaSet.`,
    `Label the namespace ${POD_SECURITY_LABEL}=privileged, or use listen mode (${ANNOTATION_PREFIX}app-port), which cannot advance beyond accept`,
  ].join(' ');
}

function adminPort(target: InjectionTarget): string | undefined {
  const wanted = adminPortOf(target);
  const portOwner = target.pod.containers.find(({ ports }) => ports.some(({ port }) => port === wanted));
  if (portOwner === undefined && !target.values['app-port']?.includes(wanted)) return undefined;
  const by = portOwner === undefined ? 'the app' : `its container ${portOwner.name}`;
  return `uses port ${wanted} for ${by}, but the fence's admin API needs that port: give the whole ring a different admin port with ${ANNOTATION_PREFIX}admin-port`;
}

function uid(target: InjectionTarget): string | undefined {
  const own = uidOf(target);
  if (isListenMode(target) || !appUids(target).includes(own)) return undefined;
  const also =
    target.values['config-map'] === undefined ? '' : ', and set transparent.uid in its ConfigMap to the same ID';
  return `runs as user ${own}, the same as the fence, so its gossip would bypass the fence: give the fence a different user ID with ${ANNOTATION_PREFIX}uid${also}`;
}

function plainContainer({ spec }: InjectionTarget, options: SidecarOptions): string | undefined {
  const policy = spec['restartPolicy'];
  if (!options.plainContainer || (policy !== 'Never' && policy !== 'OnFailure')) return undefined;
  return `runs to completion (restartPolicy: ${policy}), and would never finish with the fence as a plain container: remove --plain-container`;
}

function resources(target: InjectionTarget): string | undefined {
  const { requests, limits } = resourcesOf(target);
  const kind = (['cpu', 'memory'] as const).find((one) => parseQuantity(requests[one]) > parseQuantity(limits[one]));
  if (kind === undefined) return undefined;
  return `gives the fence a ${kind} request (${requests[kind]}) that is above the ${kind} limit (${limits[kind]}): set ${ANNOTATION_PREFIX}${kind}-request and ${ANNOTATION_PREFIX}${kind}-limit`;
}
