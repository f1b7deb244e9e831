/** Confirms that the running gateways have seen the switch, and retires those that have not. */

import { type Clock, sleep } from '../../../base/process/clock.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { listPodsNamed } from '../../../inputs/kubernetes/pod-watch.ts';
import { OFF_WITHIN_MS } from '../../../modes/gateway/wind-down.ts';
import { withDeadline } from '../../check/deadline.ts';
import type { Failures } from '../../cli/removal/removers.ts';
import type { RunningGateways, StopOutcome } from '../../cli/removal/rounds.ts';
import type { GatewayScripts } from '../emergency/scripts.ts';
import { sweep } from '../emergency/sweep.ts';
import { PROBE_MAX_MS } from '../search.ts';

/** How long a gateway takes to remove its rules once it has begun. */
const REMOVAL_MS = 2_000;

export type OffScripts = Pick<GatewayScripts, 'survey' | 'retireUnlessOff'>;

export class SwitchedGateways implements RunningGateways {
  /** These fence no pod until they restart. */
  readonly retired: Pod[] = [];
  readonly #api: KubernetesApi;
  readonly #scripts: OffScripts;
  readonly #clock: Clock;
  #removedAtMs = 0;

  constructor(api: KubernetesApi, scripts: OffScripts, clock: Clock) {
    this.#api = api;
    this.#scripts = scripts;
    this.#clock = clock;
  }

  async stopFiltering(gateways: readonly Pod[]): Promise<StopOutcome> {
    const running = gateways.filter((pod) => pod.running);
    const first = running.find(({ ready }) => ready);
    // One gateway queries all others, which is fast at any scale.
    const reports = first && (await this.#scripts.survey(first, running));
    const off = new Set(running.filter((pod) => reports?.get(pod)?.isOff));
    const failures: Failures = new Map();
    const visit = async (pod: Pod): Promise<void> => {
      try {
        if ((await this.#scripts.retireUnlessOff(pod)) === 'off') off.add(pod);
        else this.retired.push(pod);
      } catch (error) {
        if (await this.#isStillReady(pod))
          failures.set(pod.node ?? '', `its gateway is ready, but did not confirm: ${(error as Error).message}`);
      }
    };
    await sweep(
      running.filter((pod) => !off.has(pod)),
      visit,
      this.#clock,
    );
    if (off.size > 0) this.#removedAtMs = this.#clock.now() + OFF_WITHIN_MS + REMOVAL_MS;
    const confirmed = new Set([...off].map(({ node = '' }) => node));
    for (const pod of running) if (pod.ready && !off.has(pod)) confirmed.delete(pod.node ?? '');
    return { confirmed, failures };
  }

  awaitRemoval(): Promise<void> {
    return sleep(this.#clock, this.#removedAtMs - this.#clock.now());
  }

  /** A gateway that crashes repeatedly is ready for moments. */
  async #isStillReady({ namespace, name, ready }: Pod): Promise<boolean> {
    if (!ready) return false;
    const list = (deadline: AbortSignal) => listPodsNamed(this.#api, namespace, name, deadline);
    const pods = await withDeadline(this.#clock, PROBE_MAX_MS, list).catch(() => undefined);
    return pods?.some((pod) => pod.ready && !pod.leaving) ?? true;
  }
}
