/**
 * Finds gossip ports that are open but have no fence. A pod may list gossip ports that belong to none of its rings
 * (extra-ports.ts). Some charts list ports that the app never opens, so a port is reported only if the pod actually
 * listens on it.
 */

import type { UnfencedPort } from '../../../control/telemetry/gateway-state.ts';
import { qualifiedName } from '../members/survey.ts';
import type { PodFacts, PodPlan } from '../plan.ts';
import type { ListenerCheck } from './app-ports.ts';
import { adviceForGateway, uncoveredPorts } from './extra-ports.ts';

/** The interval between checks of a pod's open ports. A pod is checked sooner if its plan changes. */
export const OPEN_PORTS_CHECK_MS = 10_000;

export interface FencedPod extends PodFacts {
  readonly plan: PodPlan;
  /** The path of the pod's network namespace. */
  readonly file: string;
}

interface PortCheck {
  readonly atMs: number;
  readonly plan: PodPlan;
  /**
   * The ports on which the pod has been found listening. A port stays in this set while the app restarts, so that the
   * finding about an unfenced port does not flap.
   */
  readonly open: ReadonlySet<number>;
  readonly unfenced: readonly UnfencedPort[];
}

export class OpenPorts {
  readonly #listens: ListenerCheck;
  /** Keyed by pod UID. */
  #pods: ReadonlyMap<string, PortCheck> = new Map();

  constructor(listens: ListenerCheck) {
    this.#listens = listens;
  }

  /** Returns the open ports that have no fence. Ring and pod names are not escaped. */
  unfenced(): readonly UnfencedPort[] {
    return [...this.#pods.values()].flatMap(({ unfenced }) => unfenced);
  }

  /** Checks the pods for which a check is due. `pods` must contain all fenced pods of this node. */
  check(pods: readonly FencedPod[], nowMs: number): void {
    this.#pods = new Map(pods.map((one) => [one.pod.uid, this.#checkPod(one, nowMs)]));
  }

  #checkPod({ pod, namespaceAnnotations, plan, file }: FencedPod, nowMs: number): PortCheck {
    const last = this.#pods.get(pod.uid);
    if (last?.plan === plan && nowMs - last.atMs < OPEN_PORTS_CHECK_MS) return last;
    const { rings = [] } = plan;
    const open = uncoveredPorts(pod, rings).filter(({ port }) => last?.open.has(port) || this.#listens(file, port));
    const unfenced = open.map((uncovered) => ({
      ring: rings[0]?.cluster ?? '',
      pod: qualifiedName(pod),
      port: uncovered.port,
      isWan: uncovered.isWan,
      advice: adviceForGateway({ pod, namespaceAnnotations }, uncovered),
    }));
    return { atMs: nowMs, plan, open: new Set(open.map(({ port }) => port)), unfenced };
  }
}
