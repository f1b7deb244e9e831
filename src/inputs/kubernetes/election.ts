/**
 * Elects one process by a Lease. Its holder renews it, and the others take it once they have seen no change for its duration.
 * Clocks are never compared. Two may still believe that they lead for a moment, so the leader's writes must name the version that they replace.
 * The chart brings the Lease, but Argo CD never applies one, so a process makes a Lease that stays missing.
 */
import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import type { WritableApi } from './api.ts';
import { ApiError } from './api-error.ts';
import { fieldsOf, listOf, textOf, textsOf } from './pod.ts';
import { createWatch, type Watch } from './watch.ts';

export const LEASE_MS = 15_000;
const RENEW_MS = 5_000;
/** The holder stops leading when it could not renew for this long, ms, which is before another may take over. */
const RENEWED_WITHIN_MS = 10_000;
/** How often the Lease is looked at, ms. Each process has a phase of its own, so that few of them try for a free Lease at once. */
const LOOK_MS = 1_000;
/** The pause after a write that the API server forbade, ms. */
const FORBIDDEN_PAUSE_MS = 30_000;
/** The holder's message to all others. */
const PROBLEM_ANNOTATION = 'ringfence.dev/problem';

interface Lease {
  readonly uid: string;
  readonly version: string;
  /** Empty while the Lease is free. */
  readonly holder: string;
  readonly problem: string | undefined;
}

export interface ElectionOptions {
  readonly api: WritableApi;
  readonly clock: Clock;
  readonly namespace: string;
  /** The name of the Lease. */
  readonly name: string;
  /** The name of this process's pod, which is in the Lease's namespace. */
  readonly identity: string;
  /** Whether this process knows enough to lead. */
  mayLead(): boolean;
  /** What keeps this process from doing the leader's work. The Lease tells it to all others. */
  problem(): string | undefined;
}

export class Election {
  readonly #options: ElectionOptions;
  readonly #path: string;
  readonly #watch: Watch<Lease>;
  #lease: Lease | undefined;
  /** When the Lease was last seen to change, or else the start. */
  #changedMs = 0;
  /** When the last successful write of this process began. */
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

  /** Differs for each installation of the chart. Undefined while there is no Lease. */
  uid(): string | undefined {
    return this.#lease?.uid;
  }

  isLeader(): boolean {
    const { clock, identity } = this.#options;
    return this.#lease?.holder === identity && clock.now() - this.#renewedMs < RENEWED_WITHIN_MS;
  }

  /** Who leads, or why nobody does. A change of leader within twice the Lease's duration does not count as an absence. */
  leader(): { readonly holder: string } | { readonly why: string } {
    const { clock, namespace, name } = this.#options;
    const lease = this.#lease;
    const failure = this.#refusal ?? this.#watch.problem();
    if (lease === undefined) return { why: failure ?? `there is no Lease ${namespace}/${name} yet` };
    if (clock.now() - this.#changedMs > 2 * LEASE_MS) return { why: failure ?? 'no gateway holds the Lease' };
    return lease.problem === undefined ? { holder: lease.holder } : { why: `${lease.holder} says: ${lease.problem}` };
  }

  start(): void {
    this.#changedMs = this.#options.clock.now();
    this.#watch.start();
    this.#cancel = this.#options.clock.after(Math.random() * LOOK_MS, () => this.#look());
  }

  /** Frees the Lease, so that another process leads at once. Never rejects. */
  async stop(signal: AbortSignal): Promise<void> {
    this.#cancel();
    this.#watch.stop();
    await Promise.race([this.#writing, new Promise((resolve) => signal.addEventListener('abort', resolve))]);
    const wasLeader = this.isLeader();
    if (wasLeader) await this.#write('', signal);
    this.#renewedMs = Number.NEGATIVE_INFINITY;
  }

  #take(lease: Lease | undefined): void {
    if (lease?.version !== this.#lease?.version) this.#changedMs = this.#options.clock.now();
    this.#lease = lease;
  }

  #look(): void {
    const { clock, identity, mayLead } = this.#options;
    this.#cancel = clock.after(LOOK_MS, () => this.#look());
    const [lease, nowMs] = [this.#lease, clock.now()];
    if (!this.#watch.synced() || this.#writing !== undefined || nowMs < this.#notBeforeMs || !mayLead()) return;
    // A missing Lease is waited for as long as a silent holder: Helm makes it after the pods, and may fail if it exists by then.
    const isFree = this.#watch.problem() === undefined && (lease?.holder === '' || nowMs - this.#changedMs > LEASE_MS);
    if (!(lease?.holder === identity ? nowMs - this.#renewedMs >= RENEW_MS : isFree)) return;
    this.#writing = this.#write(identity, timeoutSignal(clock, RENEW_MS)).finally(() => {
      this.#writing = undefined;
    });
  }

  async #write(holderIdentity: string, signal: AbortSignal): Promise<void> {
    const { api, clock, name, problem } = this.#options;
    const beganMs = clock.now();
    const annotations = { [PROBLEM_ANNOTATION]: (holderIdentity !== '' && problem()) || null };
    // The API server wants microseconds.
    const renewTime = new Date(clock.wallNow()).toISOString().replace('Z', '000Z');
    const patch = {
      metadata: { resourceVersion: this.#lease?.version, annotations },
      spec: { holderIdentity, renewTime, leaseDurationSeconds: LEASE_MS / 1_000 },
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
      // After a lost race the watch brings the winner. If the API server is away, all candidates must not press it.
      this.#notBeforeMs = clock.now() + (isForbidden ? FORBIDDEN_PAUSE_MS : Math.random() * 2 * LOOK_MS);
    }
  }

  /** The Lease gets the owner of this process's pod, the DaemonSet, so it outlives upgrades and is deleted with the installation. */
  async #create(spec: object, signal: AbortSignal): Promise<unknown> {
    const { api, namespace, name, identity } = this.#options;
    const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods`;
    let pod: unknown;
    await api.get(path, { fieldSelector: `metadata.name=${identity}` }, (found) => (pod = found), signal);
    if (pod === undefined) throw new Error(`the pod ${identity} is gone, so nothing would delete its Lease`);
    // Some clusters demand a further right for a reference with blockOwnerDeletion.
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
