/** Runs the remover container on nodes, by whichever route the cluster allows. */

import { randomBytes } from 'node:crypto';
import { sleep, timeoutSignal } from '../../../base/process/clock.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import type { Query } from '../../../inputs/kubernetes/api.ts';
import type { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import { fieldsOf, listOf, textOf } from '../../../inputs/kubernetes/fields.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { GATEWAY_PODS, listGatewaysOn } from '../../../modes/gateway/installation/other-gateways.ts';
import { type ClusterApi, getObject, ignoreStatus, type RemovalContext } from './installation.ts';
import {
  type RemovalRound,
  type RemoverContainer,
  type RemoverResult,
  RUN_LABEL,
  readRemover,
  removerContainer,
  removerPod,
} from './remover-pod.ts';

/** How long a container may take to start and finish, including the image pull. */
const REMOVER_MAX_MS = 45_000;
const POLL_MS = 500;
/** How often a request is tried while the API server is overloaded. */
const ATTEMPTS = 10;
const LANES = 32;

/** Why each node was not reached, by its name. */
export type Failures = Map<string, string>;

export class Removers {
  readonly #run = randomBytes(4).toString('hex');
  /** Matches this run's pods. */
  readonly selector = `${RUN_LABEL}=${this.#run}`;
  readonly #context: RemovalContext;
  readonly #createdPaths: string[] = [];

  constructor(context: RemovalContext) {
    this.#context = context;
  }

  /** Never rejects. */
  async runOn(nodes: readonly string[], round: RemovalRound): Promise<Failures> {
    const { installation } = this.#context;
    if (installation.image === undefined) return new Map(nodes.map((node) => [node, 'pass the image with --image']));
    const container = removerContainer(`${round}-${this.#run}`, round, installation);
    const failures: Failures = new Map();
    // A node at its pod limit still runs an ephemeral container.
    const retry = async (node: string, rejection: RemoverResult): Promise<void> => {
      const query = { labelSelector: GATEWAY_PODS, fieldSelector: `spec.nodeName=${node}` };
      for await (const [, { why }] of this.#runAll([node], query, container, () => this.#addToGateway(node, container)))
        if (why !== undefined) failures.set(node, `${rejection.why}; in its gateway's pod: ${why}`);
    };
    const retries: Promise<void>[] = [];
    const create = (node: string) => this.#createPod(node, container);
    for await (const [node, result] of this.#runAll(nodes, { labelSelector: this.selector }, container, create)) {
      if (result.isRejected) retries.push(retry(node, result));
      else if (result.why !== undefined) failures.set(node, result.why);
    }
    await Promise.all(retries);
    return failures;
  }

  /** Deletes this run's pods. Rejects with an ApiError. */
  cleanUp(): Promise<void> {
    const remove = (path: string) => this.#send('DELETE', path, {}).catch(ignoreStatus(404));
    return inLanes(this.#createdPaths.splice(0), LANES, remove);
  }

  /** Yields each node's result at once. `start` resolves with the pod that runs the container, which `query` lists. */
  async *#runAll(
    nodes: readonly string[],
    query: Query,
    { name }: RemoverContainer,
    start: (node: string) => Promise<unknown>,
  ): AsyncGenerator<readonly [string, RemoverResult]> {
    const { api, clock } = this.#context;
    const read = (pod: unknown) => readRemover(pod, name);
    const nodesByUid = new Map<string, string>();
    const rejected = new Map<string, RemoverResult>();
    await inLanes(nodes, LANES, (node) =>
      start(node).then(
        (pod) => nodesByUid.set(read(pod).uid, node),
        ({ message }: Error) => rejected.set(node, { why: message, isRejected: true }),
      ),
    );
    yield* rejected;
    let why = `the container did not finish within ${REMOVER_MAX_MS / 1_000} s`;
    for (const endMs = clock.now() + REMOVER_MAX_MS; nodesByUid.size > 0 && clock.now() < endMs;) {
      await sleep(clock, POLL_MS);
      try {
        for (const { uid, result } of await listAll(api, [{ path: '/api/v1/pods', query, read }])) {
          const node = nodesByUid.get(uid);
          if (node !== undefined && result !== undefined && nodesByUid.delete(uid)) yield [node, result];
        }
      } catch (error) {
        why = `the result could not be read: ${(error as Error).message}`;
      }
    }
    for (const node of nodesByUid.values()) yield [node, { why }];
  }

  #createPod(node: string, container: RemoverContainer): Promise<unknown> {
    const { installation } = this.#context;
    const createIn = async (namespace: string): Promise<unknown> => {
      const path = `/api/v1/namespaces/${namespace}/pods`;
      const pod = await this.#send('POST', path, removerPod(node, container, installation, this.#run));
      this.#createdPaths.push(`${path}/${textOf(fieldsOf(fieldsOf(pod)['metadata'])['name'])}`);
      return pod;
    };
    // The namespace may be gone or terminating, or a quota or policy may forbid the pod. Most exempt kube-system.
    return createIn(installation.namespace).catch((first: Error) =>
      createIn('kube-system').catch(({ message }: Error) => Promise.reject(new Error(`${first.message}; ${message}`))),
    );
  }

  async #addToGateway(node: string, container: RemoverContainer): Promise<unknown> {
    const { api, clock, installation } = this.#context;
    const gateways = await listGatewaysOn(api, installation, node, timeoutSignal(clock, REMOVER_MAX_MS));
    const gateway = gateways.find(({ leaving, finished }) => !leaving && !finished);
    if (gateway === undefined) throw new Error('the node has none');
    const path = `/api/v1/namespaces/${gateway.namespace}/pods/${gateway.name}`;
    const earlier = listOf(fieldsOf(fieldsOf(await getObject(api, path))['spec'])['ephemeralContainers']);
    return this.#send('PATCH', `${path}/ephemeralcontainers`, {
      spec: { ephemeralContainers: [...earlier, container] },
    });
  }

  async #send(...request: Parameters<ClusterApi['send']>): Promise<unknown> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#context.api.send(...request);
      } catch (error) {
        const { status = 0, retryAfterMs = 0 } = error as ApiError;
        if ((status !== 429 && status < 500) || attempt === ATTEMPTS) throw error;
        await sleep(this.#context.clock, Math.max(retryAfterMs, POLL_MS));
      }
    }
  }
}
