/** Opens, changes and closes the fences of one pod of this node, one thing at a time, until it has what the gateway has planned for it. */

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

/** How often stages are compared with the kernel rules, and pods that could not be guarded are tried again, ms. */
export const TICK_MS = 1_000;
/** The longest time between two tries, ms. */
const TRY_AGAIN_MAX_MS = 30_000;
/** The network plugin writes a pod's result a moment after its namespace has the address. So the results are read again after this time, ms. */
const CHECK_AGAIN_MS = 1_000;
/** Pods that are opened at a time: each starts children that lay its rules. */
const OPENED_AT_ONCE = 4;
/** Codes of a StartError that say: the pod has somebody else's rules, or ours do not work in it. No gateway could guard it, so an update must not wait for it. */
const TAKEN = ['other_fence', 'routing_clash', 'rules_harm'];

export interface PodKeeperOptions {
  readonly namespaces: Pick<Namespaces, 'find' | 'has'>;
  readonly addresses: Pick<NodeAddresses, 'of' | 'find' | 'ownersOf'>;
  readonly listens: Listens;
  /** Gets the fences that run. */
  readonly rings: Pick<Rings<Fence>, 'add' | 'remove'>;
  readonly clock: Clock;
  readonly log: Log;
  /** Guards the pod whose network namespace `file` stands for. */
  guard(file: string, fences: readonly FenceConfig[], past: PodPast): Promise<Guard>;
  readonly kept: Pick<KeptApps, 'get' | 'take'>;
}

/** What the keepers of one node share. */
export interface KeepersNode {
  /** How many pods are getting their fences. */
  opening: number;
  isStopped: boolean;
  isRetired: boolean;
  listedPod(uid: string): Pod | undefined;
  /** Whether a pod holds the namespace, or leftover rules are being removed from it. */
  isInUse(file: string): boolean;
  /** Whether this gateway has seen the ring before any of its pods ran. */
  isRingNew(ring: string): boolean;
  workAll(): void;
}

export interface PodPast {
  readonly podUid: string;
  /** Its app gossips already. */
  readonly foundRunning: boolean;
  /** Its last rules were removed because they blocked its gossip, or another program took its gossip port. */
  readonly needsTrial: boolean;
  /** The last attempt failed because the kernel lacks something that the rules need. */
  readonly wasRefusedByKernel: boolean;
  /** The address families that its app is presumed to gossip in. */
  readonly families: readonly Family[];
  /** What decides the first stage of each of its fences, by ring. */
  readonly starts: ReadonlyMap<string, FenceStart>;
}

/** A pod of this node, as the status shows it. */
export interface LocalPod {
  readonly pod: Pod;
  readonly plan: PodPlan;
  /** Why it has no fence, as words that follow its name; undefined where it has. */
  readonly why: string | undefined;
  /** Why its changed settings are not in force yet, as words that follow its name. */
  readonly waits: string | undefined;
  /** Set where those settings differ only in the pod's stage. */
  readonly waitsOnlyForStage?: true;
  /** Set where it has no fence because nothing listens on its gossip ports. */
  readonly hasNoListener?: true;
  /** Set where it has no fence because another program takes its gossip port. No gateway could give it one. */
  readonly isPortTaken?: true;
  /** Set if it has no fence because the node's kernel refuses the rules: what the kernel lacks, and the remedy. */
  readonly kernelProblem?: string;
}

type PlannedPod = KnownPod & { readonly plan: PodPlan };

/** What a pod should have. */
interface Wanted {
  readonly pod: Pod;
  readonly plan: PodPlan;
  /** Whether it is a sibling that does not listen on a gossip port. The status leaves it out. */
  readonly isBystander: boolean;
  /** Stands for its network namespace; undefined while there is none. */
  readonly file: string | undefined;
  /** All settings of its fences, as text to compare. */
  readonly settings: string;
}

export class PodKeeper {
  readonly #options: PodKeeperOptions;
  readonly #node: KeepersNode;
  readonly #onGone: () => void;
  /** Undefined: the pod is gone, or is no longer selected. */
  #wanted: Wanted | undefined;
  #ports: AppPorts | undefined;
  #guard: (Guard & Placement & { readonly fixedSettings: string }) | undefined;
  /** The namespace in which its guard is opening, running or closing. No other pod's guard may open there meanwhile. */
  #holds: string | undefined;
  /** When it is checked once more that the namespace is this pod's. */
  #checkAgainMs = Number.POSITIVE_INFINITY;
  /** The settings that are in force, as in Wanted. */
  #settings = '';
  /** The settings that the guard has refused, why, and when they are tried again. */
  #refused: { readonly settings: string; readonly why: string; readonly againMs: number } | undefined;
  /** The fences that it had last. */
  #former: readonly Fence[] = [];
  /** Whether its deletion had begun when the API server last told of it. */
  #isLeaving = false;
  #wasGuarded = false;
  #isBusy = false;
  #problem: string | undefined;
  /** Whether the problem is one of TAKEN. */
  #isTaken = false;
  /** What the kernel lacks, if that is the problem. */
  #kernelProblem: string | undefined;
  /** As in PodPast. */
  #needsTrial = false;
  /** Whether its last guard had no fences, because another program took a gossip port. */
  #wasPortTaken = false;
  /** The address families that its app gossiped in when its rules were removed. A trial sees no gossip to tell them by. */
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

  /** Takes the pod's latest plan, which `work` carries out. */
  want(one: PlannedPod): void {
    const { clock, namespaces, kept, listens } = this.#options;
    const file = fileOf(one.pod, this.#guard, namespaces);
    // What failed in another namespace says nothing about this one.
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

  /** Looks on which ports the app listens. Returns whether the pod must be planned anew. */
  checkPorts(one: PlannedPod): boolean {
    return this.#ports?.check(one, this.fences, this.#options.clock.now()) ?? false;
  }

  renewRules(): void {
    const { log } = this.#options;
    this.#guard?.renewRules().catch((error: Error) => log.warn({}, `cannot renew rules: ${oneLine(error.message)}`));
  }

  status(): LocalPod | undefined {
    // A pod that has finished gossips no more, so it lacks no fence.
    if (this.#wanted === undefined || this.#wanted.pod.finished || this.#wanted.isBystander) return undefined;
    const { pod, plan, file } = this.#wanted;
    const waits = this.#refused && `has new settings that are not in force yet: ${this.#refused.why}`;
    const taken = this.#guard?.takenPorts;
    if (taken !== undefined) return { pod, plan, why: whyTaken(pod, taken), waits, isPortTaken: true };
    if (this.#guard !== undefined) {
      const waitsOnlyForStage = waits !== undefined && lacksOnlyStage(this.#guard.fences, configsOf(plan));
      return { pod, plan, why: undefined, waits, ...(waitsOnlyForStage && { waitsOnlyForStage }) };
    }
    const noFile = file === undefined ? 'has no network namespace here yet' : 'gets its fence now';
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

  /** Closes the fences and removes their rules. If that fails, it resolves with the pod's name and why. */
  retire(): Promise<readonly string[]> {
    this.#problem = 'has no fence any more: the gateway has retired';
    return this.close(false).then(
      () => [],
      (error: Error) => [`${this.#wanted?.pod.name}: ${oneLine(error.message)}`],
    );
  }

  /** `keepsRules`: for the next fence, or because the namespace goes too. */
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
    // Another pod may have waited for the namespace.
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

  /** Does the next thing that a pod needs. Whether there was one. */
  async #step(): Promise<boolean> {
    const { clock, namespaces, addresses } = this.#options;
    const [wanted, guard] = [this.#wanted, this.#guard];
    const file = wanted?.file;
    if (guard !== undefined && (wanted === undefined || file !== guard.file)) {
      // The rules would keep gossip closed in a namespace that lives on: its pod only lost its label, or it was another pod's.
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
    // It waits for its turn, so that no pod is left with rules and without a guard.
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
    // A pod that has a fence keeps it while its settings are wrong: without it, it could lose its ring.
    if (alone?.isMistake === true && guard !== undefined) return false;
    if (guard !== undefined && guard.fixedSettings !== wanted.plan.fixedSettings) {
      // A pod keeps its fences until it is its turn to get new ones, because its gossip may stop in between.
      if (planned.length > 0 && this.#node.opening >= OPENED_AT_ONCE) return false;
      this.#node.opening++;
      // The rules stay for the next fence, which replaces them.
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
        throw new Error(`is listed at ${pod.addresses.join(' and ')}, which the node has given to another pod`);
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
      // An app advertises its pod's first address unless it is told otherwise.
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
      if (guard.takenPorts) log.warn({ pod: name }, `cannot guard ${name}: ${whyTaken(pod, guard.takenPorts)}`);
      else log.info({ pod: name }, `guards ${name}, ${Math.round(clock.now() - startMs)} ms after it was found`);
    } catch (error) {
      this.#noteFailure(pod, error);
    } finally {
      this.#node.opening--;
      this.#holds = this.#guard?.file;
      // Another pod may have waited for its turn.
      queueMicrotask(this.#node.workAll);
    }
  }

  /** Brings the wanted settings to running fences. Whether anything was tried. */
  async #changeSettings(guard: Guard, { pod, plan, settings }: Wanted): Promise<boolean> {
    const { clock, log } = this.#options;
    const refused = this.#refused;
    const isDue =
      refused === undefined
        ? settings !== this.#settings
        : settings !== refused.settings || clock.now() >= refused.againMs;
    // An annotated stage is judged once the fences know at which stage their ring is.
    if (!isDue || (plan.isStageAnnotated && guard.fences.some(({ adoption }) => adoption.machine.starting())))
      return false;
    const name = `${pod.namespace}/${pod.name}`;
    const why = await takeLiveSettings(guard.fences, configsOf(plan));
    this.#refused = why === undefined ? undefined : { settings, why, againMs: clock.now() + TRY_AGAIN_MS };
    if (why === undefined) {
      this.#settings = settings;
      log.info({ pod: name }, `the settings of ${name} are in force`);
    } else if (settings !== refused?.settings) {
      log.warn({ pod: name }, `the new settings are not in force yet, and are tried again: ${oneLine(why)}`);
    }
    return true;
  }

  /** Says why a pod has no fence, and puts off the next try. */
  #noteFailure(pod: Pod, error: unknown): void {
    const { clock, log } = this.#options;
    const name = `${pod.namespace}/${pod.name}`;
    this.#notBeforeMs = clock.now() + this.#backoff.next();
    const message = oneLine(error instanceof Error ? error.message : String(error));
    this.#kernelProblem = error instanceof StartError && error.code === 'kernel_lacks' ? message : undefined;
    const why = this.#kernelProblem === undefined ? message : `has no fence, because ${message}`;
    if (why !== this.#problem) log.warn({ pod: name }, `cannot guard ${name}: ${message}`);
    this.#problem = why;
    this.#isTaken = error instanceof StartError && TAKEN.includes(error.code);
  }
}

function whyTaken({ mesh }: Pod, ports: readonly number[]): string {
  const ofMesh = whyMeshTakes(ports, mesh);
  return `has no fence, because ${ofMesh === undefined ? takenText(ports) : `it ${ofMesh}`}`;
}

/** A pod's fences admit the pods of their rings. */
function configsOf({ fences }: PodPlan): readonly FenceConfig[] {
  return fences.map((fence) => ({ ...fence, sources: [...fence.sources, { kind: 'pods', name: fence.cluster }] }));
}
