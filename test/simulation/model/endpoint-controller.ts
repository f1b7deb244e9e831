/**
 * The EndpointSlice controller, which follows the pods with a delay. Each namespace has a headless Service for gossip, with one EndpointSlice for each pod.
 * Gateways know the rings that they do not guard from these.
 */

import { isDeepStrictEqual } from 'node:util';
import { fieldsOf } from '../../../src/inputs/kubernetes/fields.ts';
import type { ApiServer } from './api-server.ts';
import type { SimulatedProcess } from './process.ts';
import { GOSSIP_PORT } from './sandbox.ts';

const USUAL_LAG_MS = 300;

export class EndpointController {
  /** The longest delay, while it is longer than usual. */
  lagMs: number | undefined;
  readonly #api: ApiServer;

  constructor(api: ApiServer, process: SimulatedProcess) {
    this.#api = api;
    api.watch(api.version, ({ resource, object: { metadata, spec } }) => {
      // Only the pods of apps declare containers.
      if (resource !== 'pods' || fieldsOf(spec)['containers'] === undefined) return;
      const delayMs = ((this.lagMs ?? USUAL_LAG_MS) * (1 + Math.random())) / 2;
      process.after(delayMs, () => this.#reconcile(metadata.namespace ?? '', metadata.name));
    });
  }

  #reconcile(namespace: string, name: string): void {
    const api = this.#api;
    const key = { resource: 'endpointslices', namespace, name };
    const pod = api.get({ ...key, resource: 'pods' });
    const { podIP } = fieldsOf(pod?.status);
    if (pod === undefined || podIP === undefined) {
      api.delete(key);
      return;
    }
    const { nodeName } = fieldsOf(pod.spec);
    const endpoints = [{ addresses: [podIP], nodeName, targetRef: { kind: 'Pod', name, uid: pod.metadata.uid } }];
    if (isDeepStrictEqual(fieldsOf(api.get(key))['endpoints'], endpoints)) return;
    const slice = {
      metadata: { namespace, name, labels: { 'kubernetes.io/service-name': namespace } },
      ports: [{ name: 'gossip', port: GOSSIP_PORT }],
      endpoints,
    };
    if (api.patch(key, slice) === undefined) api.create('endpointslices', slice);
  }
}
