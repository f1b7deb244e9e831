/** Runs the remover container on nodes, by whichever route the cluster allows. */

import { randomBytes } from 'node:crypto';
import { sleep, timeoutSignal } from '../../../base/process/clock.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import type { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import { fieldsOf, listOf, textOf } from '../../../inputs/kubernetes/fields.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { GATEWAY_PODS, listGatewaysOn } from '../../../modes/gateway/other-gateways.ts';
import { type ClusterApi, getObject, ignoreStatus, type RemovalContext, type RemovalTarget } from './installation.ts';
import {
  type RemovalRound,
  type RemoverContainer,
  type RemoverResult,
  RUN_LABEL,
  readRemover,
  removerContainer,
  removerPod,
  scratchNamespace,
} from './remover-pod.ts';

/** How long a container may take to start and finish, including the image pull. */
const REMOVER_MAX_MS = 45_000;
const POLL_MS = 500;
/** How often a request is tried while the API server is overloaded, or a new namespace lacks its ServiceAccount. */
const ATTEMPTS = 10;
const LANES = 32;

/** Why each node was not reached, by its name. */
export type Failures = Map<string, string>;

export class Removers {
  readonly #run = randomBytes(4).toString('hex');
  /** Matches everything that this run creates. */
  readonly selector = `${RUN_LABEL}=${this.#run}`;
  readonly #context: RemovalContext;
  readonly #createdPaths: string[] = [];
  #creatingScratch: Promise<unknown> | undefined;

  constructor(context: RemovalContext) {
    this.#context = context;
  }

  /** Never rejects. */
  async runOn(nodes: readonly string[], round: RemovalRound): Promise<Failures> {
    const container = removerContainer(`${round}-${this.#run}`, round, this.#context.installation);
    const results = await this.#runAll(nodes, this.selector, container, (node) => this.#createPod(node, container));
    // A node at its pod limit still runs an ephemeral container.
    const full = nodes.filter((node) => results.get(node)?.isRejected);
    const retries = await this.#runAll(full, GATEWAY_PODS, container, (node) => this.#addToGateway(node, container));
    const failures: Failures = new Map();
    for (const [node, first] of results) {
      const { why } = retries.get(node) ?? first;
      if (why !== undefined) failures.set(node, retries.has(node) ? `${first.why}; in its gateway's pod: ${why}` : why);
    }
    return failures;
  }

  /** Deletes what this run has created. Rejects with an ApiError. */
  cleanUp(): Promise<void> {
    const remove = (path: string) => this.#send('DELETE', path, {}).catch(ignoreStatus(404));
    return inLanes(this.#createdPaths.splice(0), LANES, remove);
  }

  /** `start` resolves with the pod that runs the container. That pod must match `labelSelector`. */
  async #runAll(
    nodes: readonly string[],
    labelSelector: string,
    { name }: RemoverContainer,
    start: (node: string) => Promise<unknown>,
  ): Promise<ReadonlyMap<string, RemoverResult>> {
    const { api, clock } = this.#context;
    const results = new Map<string, RemoverResult>();
    const nodesByUid = new Map<string, string>();
    await inLanes(nodes, LANES, (node) =>
      start(node).then(
        (pod) => nodesByUid.set(readRemover(pod, name).uid, node),
        ({ message }: Error) => results.set(node, { why: message, isRejected: true }),
      ),
    );
    const pods = { path: '/api/v1/pods', query: { labelSelector }, read: (pod: unknown) => readRemover(pod, name) };
    let why = `the container did not finish within ${REMOVER_MAX_MS / 1_000} s`;
    for (const endMs = clock.now() + REMOVER_MAX_MS; results.size < nodes.length && clock.now() < endMs; ) {
      await sleep(clock, POLL_MS);
      try {
        for (const { uid, result } of await listAll(api, [pods])) {
          const node = nodesByUid.get(uid);
          if (node !== undefined && result !== undefined) results.set(node, result);
        }
      } catch (error) {
        why = `the result could not be read: ${(error as Error).message}`;
      }
    }
    return new Map(nodes.map((node) => [node, results.get(node) ?? { why }]));
  }

  async #createPod(node: string, container: RemoverContainer): Promise<unknown> {
    const { installation } = this.#context;
    if (installation.image === undefined) throw new Error("the gateways' image is not recorded. Pass it with --image");
    const create = (target: RemovalTarget) =>
      this.#create(`/api/v1/namespaces/${target.namespace}/pods`, removerPod(node, container, target, this.#run));
    try {
      return await create(installation);
    } catch (error) {
      // The namespace is gone or terminating, or its quota, LimitRange or Pod Security level forbids the pod.
      ignoreStatus(403, 404, 422)(error);
      const scratch = scratchNamespace(this.#run);
      this.#creatingScratch ??= this.#create('/api/v1/namespaces', scratch);
      await this.#creatingScratch.catch(() => Promise.reject(error));
      return create({ ...installation, namespace: scratch.metadata.name });
    }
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

  async #create(collection: string, object: object): Promise<unknown> {
    const created = await this.#send('POST', collection, object);
    this.#createdPaths.push(`${collection}/${textOf(fieldsOf(fieldsOf(created)['metadata'])['name'])}`);
    return created;
  }

  async #send(...request: Parameters<ClusterApi['send']>): Promise<unknown> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#context.api.send(...request);
      } catch (error) {
        const { status = 0, message, retryAfterMs = 0 } = error as ApiError;
        const isTemporary = status === 429 || status >= 500 || /serviceaccount "default" not found/.test(message);
        if (!isTemporary || attempt === ATTEMPTS) throw error;
        await sleep(this.#context.clock, Math.max(retryAfterMs, POLL_MS));
      }
    }
  }
}
