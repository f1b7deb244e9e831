/** Runs the remover container on nodes, by whichever route the cluster allows. */

import { randomBytes } from 'node:crypto';
import { type Clock, sleep, timeoutSignal } from '../../../base/process/clock.ts';
import { inLanes } from '../../../base/process/lanes.ts';
import type { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import { fieldsOf, listOf, textOf } from '../../../inputs/kubernetes/fields.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { listGatewaysOn } from '../../../modes/gateway/other-gateways.ts';
import { POD_SECURITY_LABEL } from '../../../modes/sidecar/obstacles.ts';
import { type ClusterApi, getObject, ignoreStatus, type RemovalTarget } from './installation.ts';
import {
  type RemovalRound,
  type RemoverResult,
  RUN_LABEL,
  removerContainer,
  removerPod,
  resultOf,
} from './remover-pod.ts';

/** How long a container may take to start and finish, including the image pull. */
export const REMOVER_MAX_MS = 45_000;
const POLL_MS = 500;
/** How often a request is tried while the API server is overloaded, or a new namespace lacks its ServiceAccount. */
const ATTEMPTS = 10;
const LANES = 32;

/** Why each node was not reached, by its name. */
export type Failures = Map<string, string>;

interface PodStatus {
  readonly uid: string;
  readonly status: unknown;
}

export class Removers {
  /** Identifies this run's pods, by RUN_LABEL. */
  readonly run = randomBytes(4).toString('hex');
  /** Set once some pods have needed a namespace of their own. */
  scratchNamespace: string | undefined;
  readonly #api: ClusterApi;
  readonly #clock: Clock;
  readonly #installation: RemovalTarget;
  readonly #podPaths: string[] = [];
  #creatingScratch: Promise<string> | undefined;
  #polling: Promise<ReadonlyMap<string, PodStatus>> | undefined;

  constructor(api: ClusterApi, clock: Clock, installation: RemovalTarget) {
    this.#api = api;
    this.#clock = clock;
    this.#installation = installation;
  }

  /** Never rejects. */
  async runOn(nodes: Iterable<string>, round: RemovalRound): Promise<Failures> {
    const failures: Failures = new Map();
    const visits: Promise<unknown>[] = [];
    // Only the creation of a pod occupies a lane, so all pods run concurrently.
    await inLanes(nodes, LANES, (node) => {
      const creating = this.#createPod(node, round);
      visits.push(this.#finish(node, round, creating).then((why) => why && failures.set(node, why)));
      return creating.catch(() => {});
    });
    await Promise.all(visits);
    return failures;
  }

  /** Deletes what this run has created. Rejects with an ApiError. */
  async cleanUp(): Promise<void> {
    const remove = (path: string) => this.#send('DELETE', path, {}).catch(ignoreStatus(404));
    await inLanes(this.#podPaths.splice(0), LANES, remove);
    if (this.scratchNamespace !== undefined) await remove(`/api/v1/namespaces/${this.scratchNamespace}`);
  }

  /** Resolves with the reason for a failure. */
  async #finish(node: string, round: RemovalRound, creating: Promise<string>): Promise<string | undefined> {
    const result = await creating.then(
      (uid) => this.#awaitResult(async () => (await this.#poll()).get(uid)?.status, round),
      ({ message }: Error): RemoverResult => ({ why: message, isRejected: true }),
    );
    if (!result.isRejected) return result.why;
    // A node at its pod limit still runs an ephemeral container.
    const second = await this.#runInGatewayPod(node, round).catch(({ message }: Error) => ({ why: message }));
    if (second === undefined) return result.why;
    return second.why && `${result.why}; in the gateway's pod: ${second.why}`;
  }

  /** Resolves with the pod's UID. */
  async #createPod(node: string, round: RemovalRound): Promise<string> {
    const installation = this.#installation;
    if (installation.image === undefined) throw new Error("the gateways' image is not recorded. Pass it with --image");
    const container = removerContainer(round, round, installation);
    const create = async (settings: RemovalTarget) => {
      const path = podsPathOf(settings.namespace);
      const pod = await this.#send('POST', path, removerPod(node, container, settings, this.run));
      const { name, uid } = fieldsOf(fieldsOf(pod)['metadata']);
      this.#podPaths.push(`${path}/${name}`);
      return textOf(uid);
    };
    try {
      return await create(installation);
    } catch (error) {
      // The namespace is terminating, or its quota, LimitRange or Pod Security level forbids the pod.
      ignoreStatus(403, 404, 422)(error);
      this.#creatingScratch ??= this.#createScratch();
      const namespace = await this.#creatingScratch.catch(() => Promise.reject(error));
      return create({ ...installation, namespace, serviceAccount: undefined });
    }
  }

  /** The name is random, so that no tenant can have prepared the namespace. */
  async #createScratch(): Promise<string> {
    const name = `ringfence-removal-${this.run}`;
    await createNamespace(this.#api, name);
    this.scratchNamespace = name;
    return name;
  }

  /** Resolves with undefined if the node has no gateway pod. */
  async #runInGatewayPod(node: string, round: RemovalRound): Promise<RemoverResult | undefined> {
    const gateways = await listGatewaysOn(
      this.#api,
      this.#installation,
      node,
      timeoutSignal(this.#clock, REMOVER_MAX_MS),
    );
    const gateway = gateways.find(({ leaving, finished }) => !leaving && !finished);
    if (gateway === undefined || this.#installation.image === undefined) return undefined;
    const path = `${podsPathOf(gateway.namespace)}/${gateway.name}`;
    const name = `${round}-${this.run}`;
    const earlier = listOf(fieldsOf(fieldsOf(await getObject(this.#api, path))['spec'])['ephemeralContainers']);
    const ephemeralContainers = [...earlier, removerContainer(name, round, this.#installation)];
    await this.#send('PATCH', `${path}/ephemeralcontainers`, { spec: { ephemeralContainers } });
    return this.#awaitResult(async () => {
      await sleep(this.#clock, POLL_MS);
      return fieldsOf(await getObject(this.#api, path))['status'];
    }, name);
  }

  async #awaitResult(nextStatus: () => Promise<unknown>, container: string): Promise<RemoverResult> {
    const endMs = this.#clock.now() + REMOVER_MAX_MS;
    let why = `the container did not finish within ${REMOVER_MAX_MS / 1_000} s`;
    while (this.#clock.now() < endMs) {
      try {
        const result = resultOf(await nextStatus(), container);
        if (result !== undefined) return result;
      } catch (error) {
        why = `the result could not be read: ${(error as Error).message}`;
      }
    }
    return { why };
  }

  /** Lists this run's pods after a delay. All nodes share one request. */
  #poll(): Promise<ReadonlyMap<string, PodStatus>> {
    const list = async () => {
      await sleep(this.#clock, POLL_MS);
      const query = { labelSelector: `${RUN_LABEL}=${this.run}` };
      const pods = await listAll(this.#api, [{ path: '/api/v1/pods', query, read: readPodStatus }]);
      return new Map(pods.map((pod) => [pod.uid, pod]));
    };
    this.#polling ??= list().finally(() => {
      this.#polling = undefined;
    });
    return this.#polling;
  }

  async #send(...request: Parameters<ClusterApi['send']>): Promise<unknown> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#api.send(...request);
      } catch (error) {
        const { status = 0, message, retryAfterMs = 0 } = error as ApiError;
        const isTemporary = status === 429 || status >= 500 || /serviceaccount "default" not found/.test(message);
        if (!isTemporary || attempt === ATTEMPTS) throw error;
        await sleep(this.#clock, Math.max(retryAfterMs, POLL_MS));
      }
    }
  }
}

/** Creates a namespace that allows privileged pods on every node. */
export function createNamespace(api: ClusterApi, name: string): Promise<unknown> {
  const labels = { [POD_SECURITY_LABEL]: 'privileged', 'security.openshift.io/scc.podSecurityLabelSync': 'false' };
  const metadata = { name, labels, annotations: { 'openshift.io/node-selector': '' } };
  return api.send('POST', '/api/v1/namespaces', { apiVersion: 'v1', kind: 'Namespace', metadata });
}

function podsPathOf(namespace: string): string {
  return `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods`;
}

function readPodStatus(object: unknown): PodStatus {
  const { metadata, status } = fieldsOf(object);
  return { uid: textOf(fieldsOf(metadata)['uid']), status };
}
