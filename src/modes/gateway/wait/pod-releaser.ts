/** Releases the waiting pods that get no fence (release-decision.ts), so that their apps start within seconds. */

import { type Clock, every } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { PodWatch } from '../../../inputs/kubernetes/pod-watch.ts';
import type { AdminServer } from '../../../report/admin/server.ts';
import type { Gateway } from '../gateway.ts';
import { qualifiedName } from '../members/survey.ts';
import type { NetworkNamespaces } from '../node/network-namespaces.ts';
import type { NodeAddresses } from '../node/node-addresses.ts';
import { hasStaleAddress } from '../placement.ts';
import type { ClusterWatch } from '../watch/cluster-watch.ts';
import { decideReleases, type Release } from './release-decision.ts';

const TICK_MS = 500;

export interface PodReleaserOptions {
  readonly node: string;
  /** The namespace of this installation. */
  readonly namespace: string;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
  readonly cluster: Pick<ClusterWatch, 'snapshot' | 'isCurrent'>;
  readonly gateway: Pick<Gateway, 'progress' | 'isRetired'>;
  /** All pods of this node. A pod keeps its init container even if it or its namespace is no longer selected. */
  readonly nodePods: Pick<PodWatch, 'pods' | 'start' | 'stop'>;
  readonly namespaces: Pick<NetworkNamespaces, 'find'>;
  readonly addresses: Pick<NodeAddresses, 'ownersOf'>;
  settings(): GatewayFile;
  /** Starts to answer the init container in the network namespace at the path `file`. */
  serve(file: string): Promise<Pick<AdminServer, 'stop'>>;
}

interface PendingRelease {
  readonly file: string;
  readonly sinceMs: number;
  server?: Pick<AdminServer, 'stop'>;
  hasLogged?: boolean;
}

export class PodReleaser {
  readonly #options: PodReleaserOptions;
  /** Keyed by pod UID. */
  readonly #releases = new Map<string, PendingRelease>();
  #tick: Promise<void> | undefined;
  #cancel = (): void => {};

  constructor(options: PodReleaserOptions) {
    this.#options = options;
  }

  start(): void {
    this.#options.nodePods.start();
    this.#cancel = every(this.#options.clock, TICK_MS, () => {
      this.#tick ??= this.#reconcile()
        .catch(({ message }: Error) => this.#options.log.warn({}, oneLine(`cannot release waiting pods: ${message}`)))
        .finally(() => {
          this.#tick = undefined;
        });
    });
  }

  async stop(): Promise<void> {
    this.#cancel();
    this.#options.nodePods.stop();
    await this.#tick;
    await this.#keepOnly(new Map());
  }

  async #reconcile(): Promise<void> {
    const { clock } = this.#options;
    const wanted = this.#wantedReleases();
    await this.#keepOnly(wanted);
    for (const [uid, release] of wanted) {
      const pending = this.#releases.get(uid) ?? { file: release.file, sinceMs: clock.now() };
      this.#releases.set(uid, pending);
      if (pending.server === undefined && clock.now() - pending.sinceMs >= release.delayMs)
        await this.#release(release, pending);
    }
  }

  /** Returns the pods to release whose network namespaces are known, keyed by UID. */
  #wantedReleases(): ReadonlyMap<string, Release & { readonly file: string }> {
    const { node, namespace, cluster, gateway, nodePods, namespaces } = this.#options;
    const wanted = new Map<string, Release & { readonly file: string }>();
    const progress = gateway.progress();
    const localPods = [...progress.map(({ pod }) => pod), ...nodePods.pods()];
    const isClusterCurrent = cluster.isCurrent();
    // Usually no pod is waiting.
    if (isClusterCurrent && localPods.every(({ fenceWait }) => fenceWait === undefined)) return wanted;
    const snapshot = cluster.snapshot();
    if (snapshot === undefined) return wanted;
    const settings = this.#options.settings();
    const isRetired = gateway.isRetired();
    const facts = { node, namespace, isRetired, settings, snapshot, isClusterCurrent, progress };
    for (const release of decideReleases({ ...facts, nodePods: nodePods.pods() })) {
      const file = release.file ?? namespaces.find(release.pod.addresses);
      if (file !== undefined) wanted.set(release.pod.uid, { ...release, file });
    }
    return wanted;
  }

  async #keepOnly(wanted: ReadonlyMap<string, { readonly file: string }>): Promise<void> {
    for (const [uid, { file, server }] of this.#releases) {
      if (wanted.get(uid)?.file === file) continue;
      this.#releases.delete(uid);
      await server?.stop();
    }
  }

  /** If this fails, the next tick tries again. */
  async #release({ pod, why }: Release, pending: PendingRelease): Promise<void> {
    const { log } = this.#options;
    const name = qualifiedName(pod);
    if (await this.#mayBeOtherPod(pod, pending.file)) return;
    try {
      pending.server = await this.#options.serve(pending.file);
      // Without the API server, a pod is released in case it is waiting.
      if (pod.fenceWait !== undefined)
        log.info({ pod: name }, oneLine(`letting ${name} start without a fence: it ${why}`));
    } catch (error) {
      if (!pending.hasLogged) log.warn({ pod: name }, oneLine(`cannot release ${name}: ${(error as Error).message}`));
      pending.hasLogged = true;
    }
  }

  /** After a reboot, the pod's listed address may belong to a member that must keep waiting. */
  async #mayBeOtherPod(pod: Pod, file: string): Promise<boolean> {
    const { gateway, nodePods, addresses } = this.#options;
    const progress = gateway.progress();
    // A retired gateway no longer updates its progress.
    if (
      !gateway.isRetired() &&
      progress.some((other) => other.pod.uid !== pod.uid && other.file === file && other.state === 'opening')
    )
      return true;
    const localPods = [...progress.map((one) => one.pod), ...nodePods.pods()];
    return hasStaleAddress(pod, addresses, (uid) => localPods.find((one) => one.uid === uid));
  }
}
