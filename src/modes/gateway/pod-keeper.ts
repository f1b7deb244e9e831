/**
 * Reconciles the fences of one local pod with the gateway's plan. It opens, reconfigures and closes them, one operation
 * at a time.
 */

import { Backoff } from '../../base/process/backoff.ts';
import type { Clock } from '../../base/process/clock.ts';
import { oneLine } from '../../base/process/exit.ts';
import type { FenceStart } from '../../control/adoption/first-stage.ts';
import type { Fence } from '../../control/fence/fence.ts';
import type { Rings } from '../../control/ring/rings.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { TRY_AGAIN_MS } from '../../inputs/config/reload.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { whyMeshTakes } from '../../inputs/kubernetes/mesh.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { StartError } from '../../proxy/contract.ts';
import { takenText } from '../../proxy/transparent/kernel/port-watch.ts';
import type { Family } from '../../proxy/transparent/syscalls.ts';
import { AppPorts, type Listens } from './app-ports.ts';
import { fenceStarts } from './fence-starts.ts';
import type { Guard } from './guard.ts';
import type { KeptApps } from './kept-apps.ts';
import { appIdOf } from './known-apps.ts';
import { lacksOnlyStage, takeLiveSettings } from './live-settings.ts';
import type { Namespaces } from './node/namespaces.ts';
import type { NodeAddresses } from './node/node-addresses.ts';
import { fileOf, isMisplaced, type Placement } from './placement.ts';
import type { KnownPod, PodPlan } from './plan.ts';
import { familyOf, gossipFamilies } from './rules-watch.ts';

/** How often each pod is reconciled: its nftables rules are checked, and failed attempts to fence it are retried. */
export const TICK_MS = 1_000;
/** The maximum backoff between two attempts to fence a pod. */
const TRY_AGAIN_MAX_MS = 30_000;
/**
 * The CNI plugin writes a pod's result shortly after its namespace gets the address. So the results are checked once
 * more, this long after the guard was opened.
 */
const CHECK_AGAIN_MS = 1_000;
/** The maximum number of guards that are opened concurrently. Each spawns child processes to install its rules. */
const OPENED_AT_ONCE = 4;
/**
 * The StartError codes which mean that the pod has another program's rules, or that our rules do not work in it. No
 * gateway could fence such a pod, so an upgrade must not wait for it.
 */
const TAKEN = ['other_fence', 'routing_clash', 'rules_harm'];

export interface PodKeeperOptions {
  readonly namespaces: Pick<Namespaces, 'find' | 'has'>;
  readonly addresses: Pick<NodeAddresses, 'of' | 'find' | 'ownersOf'>;
  readonly listens: Listens;
  /** The registry of running fences. */
  readonly rings: Pick<Rings<Fence>, 'add' | 'remove'>;
  readonly clock: Clock;
  readonly log: Log;
  /** Opens a guard for the pod whose network namespace is at the path `file`. */
  guard(file: string, fences: readonly FenceConfig[], past: PodPast): Promise<Guard>;
  readonly kept: Pick<KeptApps, 'get' | 'take'>;
}

/** The state that all PodKeepers of one node share. */
export interface KeepersNode {
  /** The number of pods whose guards are currently being opened or replaced. */
  opening: number;
  isStopped: boolean;
  isRetired: boolean;
  listedPod(uid: string): Pod | undefined;
  /** Whether a pod's guard is using the namespace, or leftover rules are being removed from it. */
  isInUse(file: string): boolean;
  /** Whether this gateway saw the ring before any of its pods was running. */
  isRingNew(ring: string): boolean;
  workAll(): void;
}

export interface PodPast {
  readonly podUid: string;
  /** Whether the pod was already running, so that its app may already be gossiping. */
  readonly foundRunning: boolean;
  /**
   * Whether new rules must be tested before they are installed. This is the case if the last rules blocked the pod's
   * gossip, or another program intercepted its gossip port.
   */
  readonly needsTrial: boolean;
  /** The last attempt failed because the kernel lacks something that the rules need. */
  readonly wasRefusedByKernel: boolean;
  /** The address families in which the app is assumed to gossip. */
  readonly families: readonly Family[];
  /** The facts that determine the initial stage of each fence, keyed by ring name. */
  readonly starts: ReadonlyMap<string, FenceStart>;
}

/** A pod of this node, as the status shows it. */
export interface LocalPod {
  readonly pod: Pod;
  readonly plan: PodPlan;
  /** Why the pod has no fence, phrased to follow its name. Undefined if it has one. */
  readonly why: string | undefined;
  /** Why the pod's changed settings have not been applied yet, phrased to follow its name. */
  readonly waits: string | undefined;
  /** Set if the only pending change is the pod's stage. */
  readonly waitsOnlyForStage?: true;
  /** Set if the pod has no fence because nothing listens on its gossip ports. */
  readonly hasNoListener?: true;
  /** Set if the pod has no fence because another program intercepts its gossip port. No gateway could fence it. */
  readonly isPortTaken?: true;
  /**
   * Set if the pod has no fence because the node's kernel rejects the rules. Describes what the kernel lacks and how to
   * fix it.
   */
  readonly kernelProblem?: string;
}

type PlannedPod = KnownPod & { readonly plan: PodPlan };

/** The desired state of a pod. */
interface Wanted {
  readonly pod: Pod;
  readonly plan: PodPlan;
  /** Whether the pod is a sibling that does not listen on a gossip port. The status omits such pods. */
  readonly isBystander: boolean;
  /** The path of the pod's network namespace. Undefined until one is found. */
  readonly file: string | undefined;
  /** All settings of the pod's fences, serialised for comparison. */
  readonly settings: string;
}

export class PodKeeper {
  readonly #options: PodKeeperOptions;
  readonly #node: KeepersNode;
  readonly #onGone: () => void;
  /** Undefined if the pod is gone or no longer selected. */
  #wanted: Wanted | undefined;
  #ports: AppPorts | undefined;
  #guard: (Guard & Placement & { readonly fixedSettings: string }) | undefined;
  /**
   * The namespace in which this pod's guard is opening, running or closing. No other pod's guard may open there in the
   * meantime.
   */
  #holds: string | undefined;
  /** When to verify once more that the namespace belongs to this pod. */
  #checkAgainMs = Number.POSITIVE_INFINITY;
  /** The settings that are currently applied, serialised like `Wanted.settings`. */
  #settings = '';
  /** The settings that the fences have refused, with the reason and the time of the next retry. */
  #refused: { readonly settings: string; readonly why: string; readonly againMs: number } | undefined;
  /** The pod's previous fences. */
  #former: readonly Fence[] = [];
  /** Whether the pod was terminating when the API server last reported it. */
  #isLeaving = false;
  #wasGuarded = false;
  #isBusy = false;
  #problem: string | undefined;
  /** Whether `#problem` has one of the codes in TAKEN. */
  #isTaken = false;
  /** What the kernel lacks, if that is the cause of `#problem`. */
  #kernelProblem: string | undefined;
  /**
   * Set if the last rules blocked gossip, or the port was intercepted. New rules are then tested before they are
   * installed.
   */
  #needsTrial = false;
  /** Whether the last guard had no fences because another program intercepted a gossip port. */
  #wasPortTaken = false;
  /**
   * The address families in which the app was gossiping when its rules were removed. They are saved because a test of
   * new rules sees no gossip from which to infer them.
   */
  #families: readonly Family[] = [];
  readonly #backoff = new Backoff(2 * TICK_MS, TRY_AGAIN_MAX_MS);
  #notBeforeMs = 0;

  /** `onGone` is called once the pod is released and its fences are closed. */
  constructor(options: PodKeeperOptions, node: KeepersNode, onGone: () => void) {
    this.#options = options;
    this.#node = node;
    this.#onGone = onGone;
  }

  get wanted(): Wanted | undefined {
    return this.#wanted;
  }

  get fences(): readonly Fence[] {
    return this.#guard?.fences ?? [];
  }

  holds(file: string): boolean {
    return this.#holds === file;
  }

  /** Stores the pod's latest plan, which `work` then applies. */
  want(one: PlannedPod): void {
    const { clock, namespaces, kept, listens } = this.#options;
    const file = fileOf(one.pod, this.#guard, namespaces);
    // A failure in the previous namespace is irrelevant to the new one, so retry immediately.
    if (file !== this.#wanted?.file) this.#notBeforeMs = 0;
    if (this.#ports === undefined || this.#ports.file !== file) this.#ports = new AppPorts(file, listens, clock.now());
    this.#ports.check(one, this.fences, clock.now());
    const plan = this.#ports.narrow(one, kept.get(appIdOf(one.pod))?.isAdvanced);
    const settings = this.#wanted?.plan === plan ? this.#wanted.settings : JSON.stringify(configsOf(plan));
    this.#wanted = { pod: one.pod, plan, file, settings, isBystander: this.#ports.isBystander(one) };
    this.#isLeaving = one.pod.leaving;
  }

  release(): void {
    this.#wanted = undefined;
  }

  /** Checks which ports the app listens on. Returns whether the pod must be planned again. */
  checkPorts(one: PlannedPod): boolean {
    return this.#ports?.check(one, this.fences, this.#options.clock.now()) ?? false;
  }

  renewRules(): void {
    const { log } = this.#options;
    this.#guard
      ?.renewRules()
      .catch((error: Error) => log.warn({}, `cannot update the nftables rules: ${oneLine(error.message)}`));
  }

  status(): LocalPod | undefined {
    // A finished pod no longer gossips, so it is not reported as lacking a fence.
    if (this.#wanted === undefined || this.#wanted.pod.finished || this.#wanted.isBystander) return undefined;
    const { pod, plan, file } = this.#wanted;
    const waits = this.#refused && `has new settings that are not applied yet: ${this.#refused.why}`;
    const taken = this.#guard?.takenPorts;
    if (taken !== undefined) return { pod, plan, why: whyTaken(pod, taken), waits, isPortTaken: true };
    if (this.#guard !== undefined) {
      const waitsOnlyForStage = waits !== undefined && lacksOnlyStage(this.#guard.fences, configsOf(plan));
      return { pod, plan, why: undefined, waits, ...(waitsOnlyForStage && { waitsOnlyForStage }) };
    }
    const noFile = file === undefined ? 'has no network namespace here yet' : 'is getting its fence';
    const why = plan.alone?.why ?? this.#problem ?? noFile;
    const hasNoListener = plan.fences.length === 0 && this.#ports?.whyUnused(plan) !== undefined;
    const kernelProblem = this.#kernelProblem;
    return {
      pod,
      plan: this.#isTaken ? { ...plan, fences: [] } : plan,
      why,
      waits,
      ...(hasNoListener && { hasNoListener }),
      ...(kernelProblem !== undefined && { kernelProblem }),
    };
  }

  /** Closes the fences and removes their rules. If that fails, it resolves with the pod's name and the reason. */
  retire(): Promise<readonly string[]> {
    this.#problem = 'no longer has a fence, because the gateway has retired';
    return this.close(false).then(
      () => [],
      (error: Error) => [`${this.#wanted?.pod.name}: ${oneLine(error.message)}`],
    );
  }

  /**
   * Closes the guard. Pass `keepsRules` if a new fence will replace the rules, or if the namespace is about to be
   * deleted.
   */
  async close(keepsRules: boolean): Promise<void> {
    const guard = this.#guard;
    if (guard === undefined) return;
    this.#guard = undefined;
    this.#refused = undefined;
    this.#former = guard.fences;
    for (const fence of guard.fences) this.#options.rings.remove(fence);
    await (keepsRules ? guard.leave() : guard.remove()).finally(() => {
      this.#holds = undefined;
    });
    // Another pod may be waiting for this namespace.
    queueMicrotask(this.#node.workAll);
  }

  async work(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;
    try {
      while (!this.#node.isStopped && (await this.#step()));
    } catch (error) {
      this.#options.log.warn(
        {},
        `cannot release a pod: ${oneLine(error instanceof Error ? error.message : String(error))}`,
      );
    } finally {
      this.#isBusy = false;
    }
    if (this.#wanted === undefined && this.#guard === undefined) this.#onGone();
  }

  /** Performs the next operation that the pod needs. Returns false if there is nothing to do. */
  async #step(): Promise<boolean> {
    const { clock, namespaces, addresses } = this.#options;
    const [wanted, guard] = [this.#wanted, this.#guard];
    const file = wanted?.file;
    if (guard !== undefined && (wanted === undefined || file !== guard.file)) {
      // The namespace outlives the guard if the pod was merely deselected, or if the namespace turned out to be another
      // pod's. The rules must then be removed, or they would keep blocking gossip.
      const livesOn = !this.#isLeaving && wanted?.pod.finished !== true && namespaces.has(guard.file);
      await this.close(!livesOn);
      return true;
    }
    if (wanted === undefined || file === undefined) return false;
    if (guard !== undefined && clock.now() >= this.#checkAgainMs) {
      this.#checkAgainMs = Number.POSITIVE_INFINITY;
      if (await isMisplaced(wanted.pod, addresses, this.#node.listedPod)) await this.close(false);
      return true;
    }
    // Close an outdated guard only when a new one can be opened, so that the pod is not left with rules but no guard.
    if (this.#node.opening < OPENED_AT_ONCE && guard?.isOutdated()) {
      this.#node.opening++;
      await this.close(wanted.plan.fences.length > 0).finally(() => this.#node.opening--);
      return true;
    }
    const blockage = guard?.blockage();
    if (blockage !== undefined) {
      this.#needsTrial = true;
      this.#families = gossipFamilies(guard?.fences ?? [], this.#families);
      this.#noteFailure(wanted.pod, blockage);
      await this.close(false);
      return true;
    }
    const { fences: planned, alone } = wanted.plan;
    // A misconfigured pod keeps its existing fence, because removing the fence could cut it off from its ring.
    if (alone?.isMistake === true && guard !== undefined) return false;
    if (guard !== undefined && guard.fixedSettings !== wanted.plan.fixedSettings) {
      // Keep the old fences until new ones can be opened, because the pod's gossip may stop in between.
      if (planned.length > 0 && this.#node.opening >= OPENED_AT_ONCE) return false;
      this.#node.opening++;
      // If there will be new fences, leave the rules in place for them to replace.
      await this.close(planned.length > 0).finally(() => this.#node.opening--);
      return true;
    }
    if (guard !== undefined) return this.#changeSettings(guard, wanted);
    if (planned.length === 0) return false;
    if (clock.now() < this.#notBeforeMs || this.#node.opening >= OPENED_AT_ONCE || this.#node.isInUse(file))
      return false;
    await this.#open(wanted, file);
    return true;
  }

  async #open({ pod, plan }: Wanted, file: string): Promise<void> {
    const { clock, log, rings, kept, addresses } = this.#options;
    const name = `${pod.namespace}/${pod.name}`;
    const startMs = clock.now();
    this.#node.opening++;
    this.#holds = file;
    try {
      if (await isMisplaced(pod, addresses, this.#node.listedPod))
        throw new Error(
          `is listed at ${pod.addresses.join(' and ')}, but the node has reassigned that address to another pod`,
        );
      const app = kept.get(appIdOf(pod));
      const { configs, starts } = fenceStarts(configsOf(plan), {
        uid: pod.uid,
        foundRunning: pod.running,
        wasGuarded: this.#wasGuarded,
        ranWithoutRules: this.#needsTrial,
        wasPortTaken: this.#wasPortTaken,
        wasNotAdvanced: app !== undefined && app.naming !== 'release' && !app.isAdvanced,
        former: this.#former,
        isStageAnnotated: plan.isStageAnnotated === true,
        isRingNew: this.#node.isRingNew,
      });
      // By default, an app advertises its pod's first address.
      const families = this.#families.length > 0 ? this.#families : pod.addresses.slice(0, 1).map(familyOf);
      const past: PodPast = {
        podUid: pod.uid,
        foundRunning: pod.running,
        needsTrial: this.#needsTrial,
        wasRefusedByKernel: this.#kernelProblem !== undefined,
        families,
        starts,
      };
      const guard = await this.#options.guard(file, configs, past);
      if (this.#node.isStopped) return await (this.#node.isRetired ? guard.remove() : guard.leave());
      this.#guard = { ...guard, file, addresses: pod.addresses.join(), fixedSettings: plan.fixedSettings };
      this.#checkAgainMs = clock.now() + CHECK_AGAIN_MS;
      this.#settings = JSON.stringify(configs);
      this.#former = [];
      this.#wasGuarded = true;
      for (const fence of guard.fences) rings.add(fence);
      this.#problem = undefined;
      this.#isTaken = false;
      this.#kernelProblem = undefined;
      this.#wasPortTaken = guard.takenPorts !== undefined;
      this.#needsTrial = this.#wasPortTaken;
      this.#backoff.reset();
      if (guard.takenPorts) log.warn({ pod: name }, `cannot fence ${name}: ${whyTaken(pod, guard.takenPorts)}`);
      else log.info({ pod: name }, `guards ${name}, ${Math.round(clock.now() - startMs)} ms after it was found`);
    } catch (error) {
      this.#noteFailure(pod, error);
    } finally {
      this.#node.opening--;
      this.#holds = this.#guard?.file;
      // Another pod may be waiting to open its guard.
      queueMicrotask(this.#node.workAll);
    }
  }

  /** Applies the desired settings to the running fences. Returns whether it made an attempt. */
  async #changeSettings(guard: Guard, { pod, plan, settings }: Wanted): Promise<boolean> {
    const { clock, log } = this.#options;
    const refused = this.#refused;
    const isDue =
      refused === undefined
        ? settings !== this.#settings
        : settings !== refused.settings || clock.now() >= refused.againMs;
    // An annotated stage can only be checked for safety once the fences know their ring's stage.
    if (!isDue || (plan.isStageAnnotated && guard.fences.some(({ adoption }) => adoption.machine.starting())))
      return false;
    const name = `${pod.namespace}/${pod.name}`;
    const why = await takeLiveSettings(guard.fences, configsOf(plan));
    this.#refused = why === undefined ? undefined : { settings, why, againMs: clock.now() + TRY_AGAIN_MS };
    if (why === undefined) {
      this.#settings = settings;
      log.info({ pod: name }, `applied the new settings of ${name}`);
    } else if (settings !== refused?.settings) {
      log.warn({ pod: name }, `the new settings are not applied yet, and will be retried: ${oneLine(why)}`);
    }
    return true;
  }

  /** Records and logs why the pod has no fence, and delays the next attempt. */
  #noteFailure(pod: Pod, error: unknown): void {
    const { clock, log } = this.#options;
    const name = `${pod.namespace}/${pod.name}`;
    this.#notBeforeMs = clock.now() + this.#backoff.next();
    const message = oneLine(error instanceof Error ? error.message : String(error));
    this.#kernelProblem = error instanceof StartError && error.code === 'kernel_lacks' ? message : undefined;
    const why = this.#kernelProblem === undefined ? message : `has no fence, because ${message}`;
    if (why !== this.#problem) log.warn({ pod: name }, `cannot fence ${name}: ${message}`);
    this.#problem = why;
    this.#isTaken = error instanceof StartError && TAKEN.includes(error.code);
  }
}

function whyTaken({ mesh }: Pod, ports: readonly number[]): string {
  const ofMesh = whyMeshTakes(ports, mesh);
  return `has no fence, because ${ofMesh === undefined ? takenText(ports) : `it ${ofMesh}`}`;
}

/** Returns the planned fence configurations, with the ring's pods added to each allowlist. */
function configsOf({ fences }: PodPlan): readonly FenceConfig[] {
  return fences.map((fence) => ({ ...fence, sources: [...fence.sources, { kind: 'pods', name: fence.cluster }] }));
}
