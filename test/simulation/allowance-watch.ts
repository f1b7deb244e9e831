/** Samples the fences' allowlists throughout a scene, for allowance-judge.ts. */

import { type AddressOwner, judgeAllowance, REVOKED_WITHIN_MS } from './allowance-judge.ts';
import type { SeenDeletion } from './model/deletion-log.ts';
import type { GatewayPod } from './model/gateway.ts';
import type { AppPod } from './model/pod.ts';
import type { World } from './model/world.ts';

const SAMPLE_MS = 500;

export class AllowanceWatch {
  readonly #world: World;
  /** The first fault of each ring, by the ring's name. Later ones usually repeat it. */
  readonly #faults = new Map<string, string>();
  /** The deletions that a gateway could not confirm, because it was frozen or had lost the API server just then. */
  readonly #unconfirmed = new WeakSet<SeenDeletion>();

  constructor(world: World) {
    this.#world = world;
  }

  get faults(): readonly string[] {
    return [...this.#faults].map(([ring, fault]) => `${ring}: ${fault}`);
  }

  /** Samples until the scene ends. */
  start(): void {
    for (const gateway of this.#world.gateways) this.#sample(gateway);
    this.#world.process.after(SAMPLE_MS, () => this.start());
  }

  #sample(gateway: GatewayPod): void {
    const { nowMs, apiRoute, appPods } = this.#world;
    const isRunning = gateway.process?.isRunning === true;
    const fenced = [...gateway.node.pods.values()].filter(({ sandbox }) => sandbox?.path?.isResponsive);
    for (const [uid, deletion] of gateway.seenDeletions) {
      const isRecent = nowMs - deletion.atMs <= REVOKED_WITHIN_MS + SAMPLE_MS;
      if (isRecent && !(isRunning && apiRoute.reaches(gateway.node))) this.#unconfirmed.add(deletion);
      const deleted = appPods.get(uid);
      if (deleted === undefined) continue;
      for (const pod of fenced) {
        if (pod !== deleted && pod.spec.namespace === deleted.spec.namespace) this.#check(gateway, pod, deleted);
      }
    }
  }

  #check(gateway: GatewayPod, pod: AppPod, deleted: AppPod): void {
    const world = this.#world;
    const { namespace: ring, name: fence } = pod.spec;
    for (const address of deleted.addresses) {
      if (this.#faults.has(ring) || !pod.sandbox?.path?.allows(address)) continue;
      const owners = this.#ownersOf(address, ring, gateway);
      const fault = judgeAllowance({ nowMs: world.nowMs, fence, address, owners, cidrs: world.cidrs });
      if (fault === undefined) continue;
      this.#faults.set(ring, fault);
      world.log('judge', `${ring}: ${fault}`);
    }
  }

  #ownersOf(address: string, ring: string, gateway: GatewayPod): readonly AddressOwner[] {
    const pods = this.#world.addressOwners.get(address) ?? [];
    return pods
      .filter(({ spec }) => spec.namespace === ring)
      .map(({ uid, spec }) => {
        const deletion = gateway.seenDeletions.get(uid);
        return { name: spec.name, deletion: deletion && this.#unconfirmed.has(deletion) ? undefined : deletion };
      });
  }
}
