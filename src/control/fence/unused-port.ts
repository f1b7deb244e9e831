/**
 * Detects that the app has never opened its gossip port, and keeps the fence at its ring's stage during that time.
 * Without gossip, the fence cannot check whether a stage change is safe. But it must already be at the right stage if
 * the app starts to gossip later.
 *
 * With only `admit.cidrs`, the fence knows no peers, so it cannot follow the ring until its app gossips.
 */
import type { Clock } from '../../base/process/clock.ts';
import { lowestOf, type Stage } from '../../core/policy/stage.ts';
import type { DataPath } from '../../proxy/contract.ts';
import { isWithinOneStage } from '../adoption/readiness/idle.ts';
import { answerLifeMs } from '../adoption/readiness/situation.ts';
import { nearestPossible, type StageOrigin } from '../adoption/stage-guard.ts';
import type { OwnedStageMachine } from '../adoption/stages.ts';
import { NO_RING, type RingMemory } from '../adoption/state-format.ts';
import type { Fleet } from '../probe/fleet.ts';
import type { FenceParts } from './parts.ts';

/**
 * How long an app may take to open its gossip port before the port counts as unused, unless memory.window is shorter.
 */
export const START_WITHIN_MS = 30_000;
/** The readiness checks notice within this time that the app has opened its port. */
const NOTICED_WITHIN_MS = 3_000;

/**
 * While its app's gossip port is unused, a fence copies the stage of the ring's other fences. A stage change from one
 * of these sources applies to the whole ring, but the other fences may report it a little late. So after such a change,
 * this fence waits before it copies their stage. Otherwise it would go back to the old stage.
 */
const RING_WIDE_ORIGINS: readonly StageOrigin[] = ['api', 'ring', 'config'];

interface Parts extends Pick<FenceParts, 'settings' | 'log'> {
  readonly env: { readonly clock: Pick<Clock, 'now'>; readonly podUid?: string };
  readonly path: Pick<DataPath, 'appUp' | 'isPortClosed' | 'isPortClosedNow'>;
  readonly inspection: { readonly gossip: { appLabel(): unknown } | undefined };
}

type Machine = Pick<OwnedStageMachine, 'stage' | 'starting' | 'origin' | 'sinceMs' | 'follow'>;
type Peers = Pick<Fleet, 'gossipingStages' | 'isGossipPort'>;

export class UnusedPort {
  readonly #parts: Parts;
  readonly #machine: Machine;
  readonly #fleet: Peers;
  readonly #notBeforeMs: number;
  #hasListened: boolean;
  #wasUnused = false;
  /** When this process first saw the app listen or gossip, unless the state file already said so. */
  #openedMs = Number.NEGATIVE_INFINITY;

  /**
   * `before` is the ring data from the state file. Earlier Ringfence releases did not store `appPort`. So the port also
   * counts as used if the file holds a cluster label that was learned from the app.
   */
  constructor(parts: Parts, machine: Machine, fleet: Peers, before: RingMemory) {
    this.#parts = parts;
    this.#machine = machine;
    this.#fleet = fleet;
    const isSamePod = before.podUid === undefined || before.podUid === parts.env.podUid;
    const { appPort, app } = isSamePod ? before : NO_RING;
    this.#hasListened = appPort === 'used' || (app ?? parts.settings.current.learned) !== undefined;
    const graceMs = appPort === 'unused' ? 0 : Math.min(START_WITHIN_MS, parts.settings.current.memory.windowMs);
    this.#notBeforeMs = parts.env.clock.now() + graceMs;
  }

  /**
   * The port stays `used` once the app has listened or gossiped. If such an app stops, it is a member that is down, not
   * an idle pod.
   */
  state(): RingMemory['appPort'] {
    const { path, inspection, env } = this.#parts;
    if (!this.#hasListened && (path.appUp() === true || inspection.gossip?.appLabel() !== undefined)) {
      this.#hasListened = true;
      this.#openedMs = env.clock.now();
    }
    if (this.#hasListened) return 'used';
    return path.isPortClosed() && env.clock.now() >= this.#notBeforeMs ? 'unused' : undefined;
  }

  /** Whether the app still has time to open its gossip port for the first time, or opened it moments ago. */
  isAppStarting(): boolean {
    const nowMs = this.#parts.env.clock.now();
    return nowMs < this.#notBeforeMs && (this.state() !== 'used' || nowMs - this.#openedMs < NOTICED_WITHIN_MS);
  }

  isUnused(): boolean {
    return this.state() === 'unused';
  }

  /**
   * Whether the app has never listened, and is not listening now. If so, a frame that a peer has just sent was not
   * delivered.
   */
  hasNoListener(): boolean {
    return this.state() !== 'used' && (this.#parts.path.isPortClosedNow?.() ?? this.isUnused());
  }

  /**
   * Whether the app has not opened its gossip port, but could join its ring at any time. This requires that the app's
   * fence is still starting, or that its stage is at most one step from the stage of each other fence in the ring.
   */
  isIdle(): boolean {
    if (!this.isUnused()) return false;
    return this.#machine.starting() || this.ringStages().every((one) => isWithinOneStage(one, this.#machine.stage()));
  }

  /** Returns the stages of the other fences in the ring. A fence is included only if its app gossips. */
  ringStages(): readonly Stage[] {
    return this.#fleet.gossipingStages();
  }

  /** Whether another fence in the ring shows that `port` is the ring's gossip port. */
  isRingPort(port: number): boolean {
    return this.#fleet.isGossipPort(port);
  }

  /** Call it every few seconds. */
  async tick(): Promise<void> {
    const isUnused = this.isUnused();
    if (isUnused !== this.#wasUnused) this.#logChange(isUnused);
    this.#wasUnused = isUnused;
    const stage = isUnused ? this.#stageToFollow() : undefined;
    if (stage !== undefined)
      await this.#machine.follow(stage, 'the app is idle, so the fence uses the same stage as the rest of its ring');
  }

  #stageToFollow(): Stage | undefined {
    const { settings, env } = this.#parts;
    const config = settings.current;
    const stages = this.ringStages();
    // A stage in the fence's own configuration takes precedence.
    if (stages.length === 0 || config.stage !== undefined) return undefined;
    const isRecent = env.clock.now() - this.#machine.sinceMs() < answerLifeMs(config.adoption.probeIntervalMs);
    if (isRecent && RING_WIDE_ORIGINS.includes(this.#machine.origin())) return undefined;
    // While the ring changes stage, some fences are at the old stage and some at the new one. If this fence is at one
    // of those two stages, it stays there. If it always took the lower stage, or always the higher one, it would undo a
    // change that the leader has just made to this fence.
    if (!this.#machine.starting() && stages.includes(this.#machine.stage())) return undefined;
    return nearestPossible(lowestOf([...stages, config.ownStage]) as Stage, config);
  }

  #logChange(isUnused: boolean): void {
    const message = isUnused
      ? 'the app has not opened its gossip port, so it counts as idle'
      : 'the app is no longer idle: it has opened its gossip port';
    this.#parts.log('info', message, { idle: isUnused });
  }
}
