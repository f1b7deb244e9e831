/** Finds the uncovered gossip ports (extra-ports.ts) on which the pods of this node really listen. Charts also list ports that their apps never open. */

import type { UnfencedPort } from '../../control/telemetry/gateway-state.ts';
import type { Listens } from './app-ports.ts';
import { adviceForGateway, uncoveredPorts } from './extra-ports.ts';
import type { KnownPod, PodPlan } from './plan.ts';
import { nameOf } from './survey.ts';

/** The time between two checks of a pod whose plan stays the same, ms. */
export const OPEN_PORTS_CHECK_MS = 10_000;

export interface FencedPod extends KnownPod {
  readonly plan: PodPlan;
  /** Stands for its network namespace. */
  readonly file: string;
}

interface Checked {
  readonly atMs: number;
  readonly plan: PodPlan;
  /** A port stays open while the app restarts, so that its finding does not come and go. */
  readonly open: ReadonlySet<number>;
  readonly unfenced: readonly UnfencedPort[];
}

export class OpenPorts {
  readonly #listens: Listens;
  /** By the pod's uid. */
  #pods: ReadonlyMap<string, Checked> = new Map();

  constructor(listens: Listens) {
    this.#listens = listens;
  }

  /** The names of rings and pods are not escaped. */
  unfenced(): readonly UnfencedPort[] {
    return [...this.#pods.values()].flatMap(({ unfenced }) => unfenced);
  }

  /** Takes all pods of this node that have a fence, and checks those that are due. */
  check(pods: readonly FencedPod[], nowMs: number): void {
    this.#pods = new Map(pods.map((one) => [one.pod.uid, this.#checkPod(one, nowMs)]));
  }

  #checkPod({ pod, ofNamespace, plan, file }: FencedPod, nowMs: number): Checked {
    const last = this.#pods.get(pod.uid);
    if (last?.plan === plan && nowMs - last.atMs < OPEN_PORTS_CHECK_MS) return last;
    const { rings = [], suspendedRings = [] } = plan;
    const open = uncoveredPorts(pod, [...rings, ...suspendedRings]).filter(
      ({ port }) => last?.open.has(port) || this.#listens(file, port),
    );
    const unfenced = open.map((uncovered) => ({
      ring: rings[0]?.cluster ?? '',
      pod: nameOf(pod),
      port: uncovered.port,
      isWan: uncovered.isWan,
      advice: adviceForGateway({ pod, ofNamespace }, uncovered),
    }));
    return { atMs: nowMs, plan, open: new Set(open.map(({ port }) => port)), unfenced };
  }
}
