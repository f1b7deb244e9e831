/** Finds out whether the app of a pod on this node uses its gossip ports for gossip, and which of the planned fences the pod should have because of that. */

import type { FenceState } from '../../control/fence/state.ts';
import { START_WITHIN_MS } from '../../control/fence/unused-port.ts';
import { otherProtocolOf } from '../../control/ring/ailments.ts';
import { HTTP2_TEXT } from '../../core/protocol/not-gossip.ts';
import type { FenceConfig, TransparentMode } from '../../inputs/config/resolve.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { knownAppOf } from './known-apps.ts';
import type { KnownPod, PodPlan } from './plan.ts';

/** For this long, ms, a pod's ports are checked at every call, because apps open them at their start. */
const NEW_FOR_MS = 120_000;
/** The time between two checks after that, ms. Each costs the kernel some 4 ms. */
export const CHECK_EVERY_MS = 5_000;
/** The least time between two checks, ms. */
const CHECK_GAP_MS = 500;

/** Whether a process listens on a TCP port in the network namespace that `file` stands for. Undefined if that cannot be told. */
export type Listens = (file: string, port: number) => boolean | undefined;

type Planned = KnownPod & { readonly plan: PodPlan };

/** The ports of one pod in one network namespace. A port that was open once counts as open for good, so that a restart of the app costs no fence. */
export class AppPorts {
  readonly file: string | undefined;
  readonly #listens: Listens;
  readonly #isOpen = new Map<number, boolean>();
  readonly #http2 = new Set<number>();
  readonly #foundMs: number;
  #runningSinceMs: number | undefined;
  #notReadyAtMs = Number.NEGATIVE_INFINITY;
  /** Whether the pod is not ready, or has only just become ready. Without a readiness probe, it is ready before its app listens. */
  #isStarting = false;
  #dueMs = 0;

  constructor(file: string | undefined, listens: Listens, nowMs: number) {
    this.file = file;
    this.#listens = listens;
    this.#foundMs = nowMs;
  }

  /** Asks the kernel and the pod's running `fences`, if that is due. Returns whether anything was learnt. */
  check(planned: Planned, fences: readonly FenceState[], nowMs: number): boolean {
    const wasStarting = this.#isStarting;
    if (planned.pod.ready !== true) this.#notReadyAtMs = nowMs;
    this.#isStarting = planned.origin?.siblingOf !== undefined && nowMs - this.#notReadyAtMs < START_WITHIN_MS;
    return this.#checkPorts(planned, fences, nowMs) || this.#isStarting !== wasStarting;
  }

  #checkPorts({ pod, origin, plan }: Planned, fences: readonly FenceState[], nowMs: number): boolean {
    if (pod.running) this.#runningSinceMs ??= nowMs;
    const hasStarted = nowMs - (this.#runningSinceMs ?? nowMs) >= START_WITHIN_MS;
    if (this.file === undefined || nowMs < this.#dueMs || !(hasStarted || origin?.siblingOf)) return false;
    this.#dueMs = nowMs + (nowMs - this.#foundMs < NEW_FOR_MS ? CHECK_GAP_MS : CHECK_EVERY_MS);
    let hasLearnt = false;
    for (const { port } of plan.rings ?? []) {
      const before = this.#isOpen.get(port);
      const isOpen = before || this.#listens(this.file, port);
      if (isOpen === undefined || isOpen === before) continue;
      this.#isOpen.set(port, isOpen);
      hasLearnt = true;
    }
    for (const fence of fences) {
      const port = portOf(fence.config);
      if (this.#isOpen.get(port) !== true || this.#http2.has(port) || !carriesOnlyHttp2(fence)) continue;
      this.#http2.add(port);
      hasLearnt = true;
    }
    return hasLearnt;
  }

  /** Whether the pod is a sibling that is not known to listen on any port of its rings, and so is no member. */
  isBystander({ origin }: KnownPod): boolean {
    return origin?.siblingOf?.every(({ port }) => this.#isOpen.get(port) !== true) ?? false;
  }

  /** Says that the pod has opened none of its gossip ports, in words that follow its name. Undefined if it has, or may yet. */
  whyUnused({ rings = [] }: PodPlan): string | undefined {
    if (rings.length === 0 || rings.some(({ port }) => this.#isOpen.get(port) !== false)) return undefined;
    return `does not gossip: nothing listens on port ${rings.map(({ port }) => port).join(' or ')}`;
  }

  /**
   * The plan without the fences that would guard nothing. A sibling gets a fence only once it listens. A known app gets it at once, and loses it if the pod
   * is ready without listening, as a single Alertmanager is. A pod that people selected keeps it, and so does one of an app with
   * idle components. `isAdvanced`: the pod's ring is above `observe`.
   */
  narrow({ pod, origin, plan }: Planned, isAdvanced = false): PodPlan {
    // After a reboot, the pod file and the API server still call a pod ready whose app has yet to start.
    const mayOpen = pod.ready !== true || isAdvanced;
    const fences = plan.fences.filter((fence) => this.#needsFence(pod, origin, portOf(fence), mayOpen));
    if (fences.length === plan.fences.length) return plan;
    if (fences.length > 0) return { ...plan, fences, fixedSettings: `${plan.fixedSettings} ${fences.map(portOf)}` };
    const why =
      this.#http2.size > 0
        ? `speaks HTTP/2 on port ${[...this.#http2].join(' and ')}: gossip inside HTTP/2, such as Alloy's, cannot be fenced`
        : (this.whyUnused(plan) ?? 'does not listen on a gossip port');
    return { ...plan, fences, fixedSettings: '', alone: { why, isMistake: false } };
  }

  #needsFence(pod: Pod, origin: KnownPod['origin'], port: number, mayOpen: boolean): boolean {
    if (this.#http2.has(port)) return false;
    const isOpen = this.#isOpen.get(port);
    // The webhook cannot tell a sibling that fits a row from a known app, and lets it wait for its fence.
    if (origin?.siblingOf !== undefined) return isOpen === true || (this.#isStarting && knownAppOf(pod) !== undefined);
    return origin?.app === undefined || origin.app.hasIdlePods === true || isOpen !== false || mayOpen;
  }
}

/**
 * Only the app's own connections count, so that no peer can take a fence away. And only at `observe`: if the pod is a member after all, it loses nothing
 * there, and its missing fence keeps the ring from advancing too far.
 */
function carriesOnlyHttp2(fence: FenceState): boolean {
  const { machine } = fence.adoption;
  return !machine.starting() && machine.stage() === 'observe' && otherProtocolOf(fence) === HTTP2_TEXT;
}

function portOf({ mode }: FenceConfig): number {
  return (mode as TransparentMode).port;
}
