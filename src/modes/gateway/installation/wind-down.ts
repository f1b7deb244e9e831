/**
 * Takes a gateway's fences out of their rings, when Ringfence is turned off or uninstalled.
 *
 * Fences that are two stages apart reject each other, and so do a fence at `enforce` and a member without one. The
 * gateways cannot rely on a leader now, but the API server tells all of them at nearly the same moment. So each follows
 * the same schedule by its own clock: one stage down per STEP_MS, a pause at `observe`, and then no fences.
 */
import { type Clock, every, sleep } from '../../../base/process/clock.ts';
import { nearestPossible } from '../../../control/adoption/stage-guard.ts';
import type { Fence } from '../../../control/fence/fence.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import { isBelow, type Stage } from '../../../core/policy/stage.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import { createOffWatch, type OffReason, type OffWatch } from '../../../inputs/kubernetes/off-switch.ts';
import { createProblemLogger } from '../watch/cluster-watch.ts';
import type { GatewayInstallation } from './other-gateways.ts';
import { OwnRemovalWatch } from './own-removal.ts';

const TICK_MS = 250;
const STEP_MS = 1_000;
const STEPS: readonly Stage[] = ['label', 'accept', 'observe'];

/** How long after `kubectl ringfence off` the fences stop. Until then, they rejoin the members that were cut off. */
export const OFF_WITHIN_MS = 15_000;
/** The same for an uninstall. With RECREATED_WITHIN_MS, it must fit well into the pod's termination grace period. */
export const UNINSTALLED_WITHIN_MS = 7_000;
/** A DaemonSet that returns within this time was only replaced, and its rings keep filtering. */
export const RECREATED_WITHIN_MS = 3_000;
/** How much later than the pod's termination the watches may report its cause. */
const CAUSE_WITHIN_MS = 500;

const CAUSES: Readonly<Record<OffReason, string>> = {
  Off: 'Ringfence was turned off',
  Uninstalled: "the gateways' DaemonSet or namespace was deleted",
};

export interface WindDownOptions {
  readonly api: KubernetesApi;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
  readonly installation: GatewayInstallation;
  fences(): readonly Fence[];
  /** Called when `areFencesOff` has changed. */
  onChange(): void;
  /** Removes the fences, their rules and the stored files for good. Resolves with one line for each failure. */
  retire(): Promise<readonly string[]>;
}

export class WindDown {
  readonly #options: WindDownOptions;
  readonly #offSwitch: OffWatch;
  readonly #removal: OwnRemovalWatch;
  #removedMs: number | undefined;
  #run: { readonly reason: OffReason; readonly startMs: number } | undefined;
  #areFencesOff: boolean | undefined;
  #releasedPeersMs = Number.NEGATIVE_INFINITY;
  #retirement: Promise<void> | undefined;
  #cancel = (): void => {};

  constructor(options: WindDownOptions) {
    const { api, clock, log, installation } = options;
    this.#options = options;
    const watching = (what: string) => ({
      api,
      clock,
      onChange: () => this.#update(),
      onProblem: createProblemLogger(log, `watching whether Ringfence is ${what}`),
    });
    this.#offSwitch = createOffWatch(installation, watching('off'));
    this.#removal = new OwnRemovalWatch(installation, watching('being uninstalled'));
  }

  /** Why the gateway is winding down or has done so. Undefined while Ringfence is on. */
  reason(): OffReason | undefined {
    return this.#run?.reason;
  }

  /** Whether no pod should have a fence, because Ringfence is off. Undefined until the API server has responded. */
  areFencesOff(): boolean | undefined {
    return this.#areFencesOff;
  }

  start(): void {
    this.#offSwitch.start();
    this.#removal.start();
    this.#cancel = every(this.#options.clock, TICK_MS, () => this.#update());
  }

  /** Resolves once the process may exit. If the pod is terminating because of an uninstall, that is after it. */
  async stop(): Promise<void> {
    const { clock } = this.#options;
    await sleep(clock, CAUSE_WITHIN_MS);
    while (this.#removedMs !== undefined && this.#retirement === undefined) await sleep(clock, TICK_MS);
    this.#cancel();
    this.#offSwitch.stop();
    this.#removal.stop();
    await this.#retirement;
  }

  #update(): void {
    if (this.#retirement !== undefined) return;
    const { clock, log, fences } = this.#options;
    const nowMs = clock.now();
    const reason = this.#currentReason(nowMs);
    if (reason !== this.#run?.reason) {
      if (reason === undefined) log.info({}, 'Ringfence is on again: the rings advance to their target stages');
      else log.warn({}, `${CAUSES[reason]}: lowering all fences to observe, and then removing them`);
      this.#run = reason && { reason, startMs: nowMs };
      if (reason === undefined) for (const { adoption } of fences()) adoption.machine.start();
    }
    if (this.#run === undefined) {
      if (this.#offSwitch.synced() || this.#offSwitch.isForbidden()) this.#setFencesOff(false);
      return;
    }
    const elapsedMs = nowMs - this.#run.startMs;
    this.#lowerFences(STEPS[Math.floor(elapsedMs / STEP_MS)] ?? 'observe', nowMs);
    if (reason === 'Off' && (elapsedMs >= OFF_WITHIN_MS || fences().length === 0)) this.#setFencesOff(true);
    if (reason === 'Uninstalled' && elapsedMs >= UNINSTALLED_WITHIN_MS) this.#retirement = this.#retire();
  }

  #currentReason(nowMs: number): OffReason | undefined {
    this.#removedMs = this.#removal.isRemoved() ? (this.#removedMs ?? nowMs) : undefined;
    if (this.#removedMs !== undefined && nowMs - this.#removedMs >= RECREATED_WITHIN_MS) return 'Uninstalled';
    // Deleting the namespace deletes the switch too, which must not turn Ringfence on.
    const staysOff = this.#removedMs !== undefined && this.#run?.reason === 'Off';
    return this.#offSwitch.isOff() || staysOff ? 'Off' : undefined;
  }

  /** A fence that is busy refuses, and is lowered in the next tick. */
  #lowerFences(highest: Stage, nowMs: number): void {
    const isReleaseDue = nowMs - this.#releasedPeersMs >= STEP_MS;
    if (isReleaseDue) this.#releasedPeersMs = nowMs;
    for (const { config, adoption, path } of this.#options.fences()) {
      // The kernel fallback of a gateway that is down would block members that have lost their rules.
      if (isReleaseDue) path.releasePeers?.();
      // There is no leader now, so the fence would advance again by itself.
      adoption.machine.stop();
      const stage = nearestPossible(highest, config);
      if (isBelow(stage, adoption.machine.stage()))
        void adoption.machine.request({ stage, force: true, origin: 'ring', by: 'turning off Ringfence' });
    }
  }

  async #retire(): Promise<void> {
    const { log, retire } = this.#options;
    for (const failure of await retire()) log.warn({}, `cannot remove the nftables rules of ${failure}`);
  }

  #setFencesOff(areOff: boolean): void {
    if (areOff === this.#areFencesOff) return;
    this.#areFencesOff = areOff;
    this.#options.onChange();
  }
}
