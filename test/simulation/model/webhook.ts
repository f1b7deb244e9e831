/** The real decision of the webhook, and the real command of the init container that it adds. */

import { awaitFences } from '../../../src/commands/cli/await.ts';
import type { ServicePresence } from '../../../src/inputs/discovery/service-name.ts';
import { fieldsOf } from '../../../src/inputs/kubernetes/fields.ts';
import { readRingObject } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { offServiceNameOf } from '../../../src/inputs/kubernetes/off-switch.ts';
import { type Pod, readAnnotations, readPod } from '../../../src/inputs/kubernetes/pod.ts';
import { withAwaitContainer } from '../../../src/modes/webhook/await-container.ts';
import { awaitGatewayPatch } from '../../../src/modes/webhook/await-gateway.ts';
import type { ApiObject, ApiServer } from './api-server.ts';
import { ADMIN_PORT, configOf, RELEASE } from './gateway.ts';
import type { ClusterNode } from './node.ts';
import type { World } from './world.ts';

const CONTAINER = { image: 'ringfence:test', awaitService: `${RELEASE}-await.${RELEASE}.svc` };

/** Returns the pod with the init container, or `object` itself if the pod does not wait. */
export function admitPod({ api, values, hasWebhook }: World, object: ApiObject): ApiObject {
  if (!hasWebhook || isOff(api)) return object;
  const summary = readPod({ ...object, metadata: { ...object.metadata, uid: 'new' } }) as Pod;
  const name = summary.namespace;
  const { annotations } = fieldsOf(api.get({ resource: 'namespaces', name })?.metadata);
  const namespace = { uid: name, name, labels: {}, annotations: readAnnotations(annotations) };
  const gossipRings = api.list('gossiprings').flatMap((one) => readRingObject(one) ?? []);
  const policy = { ...CONTAINER, gateway: configOf(values).gateway, imagePullSecrets: [] };
  const patch = awaitGatewayPatch({ object, summary }, { mode: 'auto', namespace, gossipRings }, policy);
  return patch.length === 0 ? object : (withAwaitContainer(object, CONTAINER) as ApiObject);
}

/** Call it in a process of the pod at `address`. As in the container's script, giving up is no failure. */
export async function runAwaitContainer(node: ClusterNode, pod: string, address: string): Promise<void> {
  const print = (line: string): void => node.world.log(pod, line);
  const flags = { admin: `http://${address}:${ADMIN_PORT}`, service: CONTAINER.awaitService };
  await awaitFences(flags, { lookUpService: async (name) => presenceSeenFrom(node, name), print }).catch(
    ({ message }) => print(message),
  );
}

function isOff(api: ApiServer): boolean {
  return api.get({ resource: 'services', namespace: RELEASE, name: offServiceNameOf(RELEASE) }) !== undefined;
}

/** The chart installs its Service together with the webhook. The DNS server runs on another node. */
function presenceSeenFrom({ world, isPartitioned }: ClusterNode, service: string): ServicePresence {
  if (isPartitioned || !world.hasDns) return 'unknown';
  const exists = service === CONTAINER.awaitService ? world.hasWebhook : isOff(world.api);
  return exists ? 'present' : 'absent';
}
