/**
 * Leader election through a Kubernetes Lease. The holder renews the Lease. Another process takes the Lease over once it
 * has seen no change to the Lease for LEADER_LEASE_MS. Processes never compare their clocks. Two processes may still
 * both act as the leader for a moment, so each write by the leader must specify the resource version that it replaces.
 *
 * The Helm chart includes the Lease, but Argo CD never applies Leases. If the Lease stays missing, one of the processes
 * creates it.
 */
import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import type { WritableApi } from './api.ts';
import { ApiError } from './api-error.ts';
import { fieldsOf, listOf, textOf, textsOf } from './fields.ts';
import { createWatch, type Watch } from './watch.ts';

export const LEADER_LEASE_MS = 15_000;
export const RENEW_MS = 5_000;
/**
 * The holder steps down if it has not been able to renew the Lease for this long. This is shorter than LEADER_LEASE_MS,
 * so the holder steps down before another process can take over.
 */
const RENEWED_WITHIN_MS = 10_000;
/** Each process starts at a random offset in this interval, so that few compete for a free Lease at once. */
const POLL_INTERVAL_MS = 1_000;
/** The backoff after the API server rejects a write with 403. */
const FORBIDDEN_PAUSE_MS = 30_000;
/** Tells the other processes why the Lease's holder cannot do the leader's work. */
export const PROBLEM_ANNOTATION = 'ringfence.dev/problem';

interface Lease {
  readonly uid: string;
  readonly version: string;
  /** The pod name of the leader. Empty while the Lease is free. */
  readonly holder: string;
  readonly problem: string | undefined;
}

export interface ElectionOptions {
  readonly api: WritableApi;
  readonly clock: Clock;
  readonly namespace: string;
  readonly name: string;
  /** The name of this process's pod, which is in the Lease's namespace. */
  readonly identity: string;
  /** Whether this process has enough information to act as the leader. */
  mayLead(): boolean;
  /** Returns why this process cannot do the leader's work, if it cannot (PROBLEM_ANNOTATION). */
  problem(): string | undefined;
}

export class Election {
  readonly #options: ElectionOptions;
  readonly #path: string;
  readonly #watch: Watch<Lease>;
  #lease: Lease | undefined;
  /** When the Lease was last seen to change. Initially, when the election started. */
  #changedMs = 0;
  /** When this process began its last successful write to the Lease. */
  #renewedMs = Number.NEGATIVE_INFINITY;
  #notBeforeMs = 0;
  #refusal: string | undefined;
  #writing: Promise<void> | undefined;
  #cancel = () => {};

  constructor(options: ElectionOptions) {
    const { api, clock, namespace, name } = options;
    this.#options = options;
    const path = `/apis/coordination.k8s.io/v1/namespaces/${encodeURIComponent(namespace)}/leases`;
    this.#path = path;
    const onChange = () => this.#take(this.#watch.objects().at(-1));
    const collection = { path, query: { fieldSelector: `metadata.name=${name}` }, read: readLease };
    this.#watch = createWatch([collection], { api, clock, onChange, onProblem() {} });
  }

  /** Returns the Lease's UID, which is unique to each installation of the chart. Undefined while there is no Lease. */
  uid(): string | undefined {
    return this.#lease?.uid;
  }

  isLeader(): boolean {
    const { clock, identity } = this.#options;
    return this.#lease?.holder === identity && clock.now() - this.#renewedMs < RENEWED_WITHIN_MS;
  }

  /**
   * Returns the leader, or the reason why there is none. During a handover, the Lease may go unchanged for a while. So
   * an unchanged Lease counts as having no leader only after twice its duration.
   */
  leader(): { readonly holder: string } | { readonly why: string } {
    const { clock, namespace, name } = this.#options;
    const lease = this.#lease;
    const failure = this.#refusal ?? this.#watch.problem();
    if (lease === undefined) return { why: failure ?? `there is no Lease ${namespace}/${name} yet` };
    if (clock.now() - this.#changedMs > 2 * LEADER_LEASE_MS) return { why: failure ?? 'no gateway holds the Lease' };
    return lease.problem === undefined
      ? { holder: lease.holder }
      : { why: `${lease.holder} reports: ${lease.problem}` };
  }

  start(): void {
    this.#changedMs = this.#options.clock.now();
    this.#watch.start();
    this.#cancel = this.#options.clock.after(Math.random() * POLL_INTERVAL_MS, () => this.#poll());
  }

  /** Releases the Lease, so that another process can take over immediately. Never rejects. */
  async stop(signal: AbortSignal): Promise<void> {
    this.#cancel();
    this.#watch.stop();
    await Promise.race([this.#writing, new Promise((resolve) => signal.addEventListener('abort', resolve))]);
    if (this.isLeader()) await this.#write('', signal);
    this.#renewedMs = Number.NEGATIVE_INFINITY;
  }

  #take(lease: Lease | undefined): void {
    if (lease?.version !== this.#lease?.version) this.#changedMs = this.#options.clock.now();
    this.#lease = lease;
  }

  #poll(): void {
    const { clock, identity, mayLead } = this.#options;
    this.#cancel = clock.after(POLL_INTERVAL_MS, () => this.#poll());
    const lease = this.#lease;
    const nowMs = clock.now();
    if (!this.#watch.synced() || this.#writing !== undefined || nowMs < this.#notBeforeMs || !mayLead()) return;
    // If the Lease is missing, wait LEADER_LEASE_MS before creating it, as for an unresponsive holder. Helm creates the
    // Lease after the pods, and Helm may fail if the Lease already exists.
    const isFree =
      this.#watch.problem() === undefined && (lease?.holder === '' || nowMs - this.#changedMs > LEADER_LEASE_MS);
    if (!(lease?.holder === identity ? nowMs - this.#renewedMs >= RENEW_MS : isFree)) return;
    this.#writing = this.#write(identity, timeoutSignal(clock, RENEW_MS)).finally(() => {
      this.#writing = undefined;
    });
  }

  async #write(holderIdentity: string, signal: AbortSignal): Promise<void> {
    const { api, clock, name, problem } = this.#options;
    const beganMs = clock.now();
    const annotations = { [PROBLEM_ANNOTATION]: (holderIdentity !== '' && problem()) || null };
    // The API server requires microsecond precision.
    const renewTime = new Date(clock.wallNow()).toISOString().replace('Z', '000Z');
    const patch = {
      metadata: { resourceVersion: this.#lease?.version, annotations },
      spec: { holderIdentity, renewTime, leaseDurationSeconds: LEADER_LEASE_MS / 1_000 },
    };
    try {
      const written =
        this.#lease === undefined
          ? this.#create(patch.spec, signal)
          : api.send('PATCH', `${this.#path}/${encodeURIComponent(name)}`, patch, signal);
      this.#take(readLease(await written));
      this.#renewedMs = beganMs;
      this.#refusal = undefined;
    } catch (error) {
      const isForbidden = error instanceof ApiError && error.status === 403;
      this.#refusal = isForbidden ? error.message : undefined;
      // If another process won the race for the Lease, the watch will report the winner. The random delay keeps the
      // processes from all retrying at once while the API server is down.
      this.#notBeforeMs = clock.now() + (isForbidden ? FORBIDDEN_PAUSE_MS : Math.random() * 2 * POLL_INTERVAL_MS);
    }
  }

  /** This pod's DaemonSet becomes the owner, so that the Lease survives upgrades and is deleted on uninstall. */
  async #create(spec: object, signal: AbortSignal): Promise<unknown> {
    const { api, namespace, name, identity } = this.#options;
    const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods`;
    let pod: unknown;
    await api.get(path, { fieldSelector: `metadata.name=${identity}` }, (found) => (pod = found), signal);
    if (pod === undefined) throw new Error(`the pod ${identity} no longer exists, so it cannot own the Lease`);
    // Omit blockOwnerDeletion, for which some clusters require an additional RBAC permission.
    const ownerReferences = listOf(fieldsOf(fieldsOf(pod)['metadata'])['ownerReferences'])
      .map(fieldsOf)
      .map(({ apiVersion, kind, name, uid }) => ({ apiVersion, kind, name, uid }));
    return api.send('POST', this.#path, { metadata: { name, ownerReferences }, spec }, signal);
  }
}

function readLease(object: unknown): Lease | undefined {
  const { metadata, spec } = fieldsOf(object);
  const { uid, resourceVersion, annotations } = fieldsOf(metadata);
  if (typeof uid !== 'string') return undefined;
  const holder = textOf(fieldsOf(spec)['holderIdentity']);
  return { uid, version: textOf(resourceVersion), holder, problem: textsOf(annotations)[PROBLEM_ANNOTATION] };
}
