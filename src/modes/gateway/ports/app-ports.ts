/**
 * Checks whether the app in a local pod really gossips on its gossip ports. Drops the planned fences that the pod does
 * not need.
 */

import type { FenceState } from '../../../control/fence/state.ts';
import { START_WITHIN_MS } from '../../../control/fence/unused-port.ts';
import { otherProtocolOf } from '../../../control/ring/health-problems.ts';
import type { OpenPodPorts } from '../../../control/telemetry/gateway-state.ts';
import { HTTP2_TEXT } from '../../../core/protocol/not-gossip.ts';
import type { FenceConfig, TransparentMode } from '../../../inputs/config/resolve.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { knownAppOf } from '../members/known-apps.ts';
import type { Membership } from '../members/membership.ts';
import type { PodFacts, PodPlan } from '../plan.ts';
import { GossipPortSearch, movedPortOf, READ_INTERVAL_MS, type SocketReader } from './moved-port.ts';

/**
 * A pod counts as new for this long. Apps open their ports at startup, so the gateway checks a new pod's ports more
 * often.
 */
const NEW_POD_PERIOD_MS = 120_000;
/** The interval between checks once the pod is no longer new. Each check takes about 4 ms of kernel time. */
export const PORT_CHECK_INTERVAL_MS = 5_000;
const NEW_POD_CHECK_INTERVAL_MS = 500;

/** Whether a process listens on a TCP port in the network namespace at `file`. Undefined if that is unknown. */
export type ListenerCheck = (file: string, port: number) => boolean | undefined;

export interface PortChecks {
  readonly listens: ListenerCheck;
  readonly readSockets: SocketReader;
  /** Whether the gateway's pods reflect the current state of the API server. */
  isClusterCurrent(): boolean;
}

type PlannedPod = PodFacts & { readonly plan: PodPlan };

/**
 * Tracks the gossip ports of one pod in one network namespace. A port that was once open counts as open from then on,
 * so that the pod keeps its fence while the app restarts.
 */
export class AppPorts {
  readonly file: string | undefined;
  readonly #checks: PortChecks;
  #search = new GossipPortSearch();
  readonly #isOpen = new Map<number, boolean>();
  readonly #http2 = new Set<number>();
  readonly #discoveredMs: number;
  #runningSinceMs: number | undefined;
  #notReadyAtMs = Number.NEGATIVE_INFINITY;
  /**
   * Whether the pod is a sibling that is still starting. It may gossip too.
   *
   * A pod without a readiness probe becomes ready before its app listens. So a sibling counts as starting until it has
   * been ready for START_WITHIN_MS.
   */
  #isStarting = false;
  /** Whether the pod's readiness may predate a reboot, because the API server has not responded yet. */
  #isReadinessStale = true;
  /** Whether the pod's gossip port is closed, although other pods of its ring gossip. */
  #isIdleMember = false;
  #nextCheckMs = 0;
  #nextSearchMs = 0;

  constructor(file: string | undefined, checks: PortChecks, nowMs: number) {
    this.file = file;
    this.#checks = checks;
    this.#discoveredMs = nowMs;
  }

  /**
   * If a check is due, checks which gossip ports the pod listens on. Also checks whether the pod's running `fences`
   * have seen only HTTP/2 on those ports. Returns whether anything has changed.
   */
  check(planned: PlannedPod, fences: readonly FenceState[], nowMs: number): boolean {
    const wasStarting = this.#isStarting;
    if (this.#checks.isClusterCurrent()) this.#isReadinessStale = false;
    if (planned.pod.ready !== true || this.#isReadinessStale) this.#notReadyAtMs = nowMs;
    this.#isStarting = planned.origin?.siblingOf !== undefined && nowMs - this.#notReadyAtMs < START_WITHIN_MS;
    const havePortsChanged = this.#checkPorts(planned, fences, nowMs);
    const hasFoundPort = this.#searchGossipPort(planned, fences, nowMs);
    const wasIdleMember = this.#isIdleMember;
    this.#isIdleMember = this.#closedRing(planned.plan) !== undefined && fences.some(isInGossipingRing);
    return havePortsChanged || hasFoundPort || this.#isStarting !== wasStarting || this.#isIdleMember !== wasIdleMember;
  }

  /** If a member's gossip port is closed, looks for gossip on its other ports. Returns true when it finds some. */
  #searchGossipPort({ pod, origin, plan }: PlannedPod, fences: readonly FenceState[], nowMs: number): boolean {
    // Most siblings, such as caches, are not members. A hostNetwork pod shares its sockets with the whole node.
    if (this.file === undefined || origin?.siblingOf !== undefined || pod.hostNetwork) return false;
    if (nowMs < this.#nextSearchMs || this.#closedRing(plan) === undefined) return false;
    this.#nextSearchMs = nowMs + READ_INTERVAL_MS;
    if (fences.length > 0 && fences.every(isIdleInGossipingRing)) {
      this.#search = new GossipPortSearch();
      return false;
    }
    if (this.#search.found() !== undefined) return false;
    const sockets = this.#checks.readSockets(this.file);
    if (sockets !== undefined) this.#search.record(pod, plan.rings ?? [], sockets);
    return this.#search.found() !== undefined;
  }

  #closedRing({ rings = [] }: PodPlan): Membership | undefined {
    return rings.find(({ port, isExtra }) => !isExtra && this.#isOpen.get(port) === false);
  }

  /** Returns the ports that the pod listens on instead of its gossip port, if there are any. */
  otherPorts(plan: PodPlan): OpenPodPorts | undefined {
    const ring = this.#closedRing(plan);
    const { rings = [] } = plan;
    const actual = this.#search.found();
    const undeclared = this.#search.undeclared();
    if (ring === undefined || (actual === undefined && undeclared.length === 0)) return undefined;
    // The annotation `extra-ports` may have given that port a fence in the meantime.
    const isUnfenced = actual !== undefined && rings.every(({ port }) => port !== actual);
    return { ring: ring.cluster, undeclared, moved: isUnfenced ? movedPortOf(ring.port, actual, rings) : undefined };
  }

  #checkPorts({ pod, origin, plan }: PlannedPod, fences: readonly FenceState[], nowMs: number): boolean {
    if (pod.running) this.#runningSinceMs ??= nowMs;
    const hasStarted = nowMs - (this.#runningSinceMs ?? nowMs) >= START_WITHIN_MS;
    if (this.file === undefined || nowMs < this.#nextCheckMs || !(hasStarted || origin?.siblingOf)) return false;
    this.#nextCheckMs =
      nowMs + (nowMs - this.#discoveredMs < NEW_POD_PERIOD_MS ? NEW_POD_CHECK_INTERVAL_MS : PORT_CHECK_INTERVAL_MS);
    let hasChanged = false;
    for (const { port } of plan.rings ?? []) {
      const before = this.#isOpen.get(port);
      const isOpen = before || this.#checks.listens(this.file, port);
      if (isOpen === undefined || isOpen === before) continue;
      this.#isOpen.set(port, isOpen);
      hasChanged = true;
    }
    for (const fence of fences) {
      const port = portOf(fence.config);
      if (this.#isOpen.get(port) !== true || this.#http2.has(port) || !carriesOnlyHttp2(fence)) continue;
      this.#http2.add(port);
      hasChanged = true;
    }
    return hasChanged;
  }

  /** A sibling is not a member until it has been seen listening on a gossip port of its rings. */
  isNonMemberSibling({ origin }: PodFacts): boolean {
    return origin?.siblingOf?.every(({ port }) => this.#isOpen.get(port) !== true) ?? false;
  }

  /** The text is printed after the pod's name. Undefined if the pod has opened a gossip port, or is still starting. */
  whyUnused({ rings = [] }: PodPlan): string | undefined {
    if (rings.length === 0 || rings.some(({ port }) => this.#isOpen.get(port) !== false)) return undefined;
    return `does not gossip: nothing listens on port ${rings.map(({ port }) => port).join(' or ')}`;
  }

  /**
   * Returns the plan without the fences that the pod does not need:
   * - A sibling that does not listen on the gossip port has a fence at most while it is starting.
   * - A pod of an app that Ringfence recognises gets its fence immediately. It loses the fence if it becomes ready
   *   without listening. For example, Alertmanager does not listen if it has only one replica. If it gossips on
   *   another port, or if the rest of its ring gossips, it keeps the fence, which tells the ring why it is absent.
   * - Some recognised apps have components that never gossip (`hasIdlePods`). The pods of those apps keep their fences.
   * - An explicitly selected pod keeps its fence.
   *
   * `isAdvanced` is true if the pod's ring is above `observe`.
   */
  dropUnneededFences({ pod, origin, plan }: PlannedPod, isAdvanced = false): PodPlan {
    // Whether the app may still open its gossip port. Normally that is so only until the pod is ready. But after a node
    // reboots, the pod file and the API server still report a pod as ready before its app has started. So if the ring
    // is above `observe`, readiness is ignored and the pod keeps its fence.
    const mayOpen = pod.ready !== true || isAdvanced || this.#isIdleMember || this.#search.found() !== undefined;
    const fences = plan.fences.filter((fence) => this.#needsFence(pod, origin, portOf(fence), mayOpen));
    if (fences.length === plan.fences.length) return plan;
    if (fences.length > 0) return { ...plan, fences, fixedSettings: `${plan.fixedSettings} ${fences.map(portOf)}` };
    const why =
      this.#http2.size > 0
        ? `uses HTTP/2 on port ${[...this.#http2].join(' and ')}: gossip inside HTTP/2, such as Alloy's, cannot be fenced`
        : (this.whyUnused(plan) ?? 'does not listen on a gossip port');
    return { ...plan, fences, fixedSettings: '', skipped: { why, isMisconfigured: false } };
  }

  #needsFence(pod: Pod, origin: PodFacts['origin'], port: number, mayOpen: boolean): boolean {
    if (this.#http2.has(port)) return false;
    const isOpen = this.#isOpen.get(port);
    // A sibling normally gets a fence only once it listens on the port. But if its app waits for the fence, or is known
    // to gossip, the sibling needs a fence while it is starting.
    if (origin?.siblingOf !== undefined)
      return isOpen === true || (this.#isStarting && (pod.awaitsFence === true || knownAppOf(pod) !== undefined));
    return origin?.app === undefined || origin.app.hasIdlePods === true || isOpen !== false || mayOpen;
  }
}

/**
 * Whether the gateway may remove the fence because it has seen only HTTP/2 on the gossip port. Only connections that
 * the app opened count, so that a peer cannot cause the removal. The result is true only at `observe`, where removing a
 * fence is harmless. Even if the pod turns out to be a member, its ring will not advance to a stage that would cut the
 * pod off.
 */
function carriesOnlyHttp2(fence: FenceState): boolean {
  const { machine } = fence.adoption;
  return !machine.starting() && machine.stage() === 'observe' && otherProtocolOf(fence) === HTTP2_TEXT;
}

/**
 * A member on another port would still dial the ring's gossiping members, and its fence would see that. So this pod
 * really is idle, even if a container such as a log shipper listens on a port that looks like a gossip port.
 */
function isIdleInGossipingRing(fence: FenceState): boolean {
  return fence.adoption.unusedPort.isUnused() && isInGossipingRing(fence);
}

function isInGossipingRing({ adoption }: FenceState): boolean {
  return adoption.unusedPort.ringStages().length > 0;
}

function portOf({ mode }: FenceConfig): number {
  return (mode as TransparentMode).port;
}
