/**
 * Reconciles the fences of one local pod with the gateway's plan. It opens, reconfigures and closes them, one operation
 * at a time.
 */

import { Backoff } from '../../../base/process/backoff.ts';
import type { Clock } from '../../../base/process/clock.ts';
import { oneLine } from '../../../base/process/exit.ts';
import type { FenceStart, RingAge } from '../../../control/adoption/start/first-stage.ts';
import type { Fence } from '../../../control/fence/fence.ts';
import type { Rings } from '../../../control/ring/rings.ts';
import type { OpenPodPorts } from '../../../control/telemetry/gateway-state.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import { TRY_AGAIN_MS } from '../../../inputs/config/reload.ts';
import type { FenceConfig } from '../../../inputs/config/resolve.ts';
import type { PodRecords } from '../../../inputs/discovery/pod-records.ts';
import { whyMeshTakes } from '../../../inputs/kubernetes/mesh.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { StartError } from '../../../proxy/contract.ts';
import { takenText } from '../../../proxy/transparent/kernel/port-watch.ts';
import type { Family } from '../../../proxy/transparent/syscalls.ts';
import type { AppNamings } from '../members/app-namings.ts';
import { appIdOf } from '../members/known-apps.ts';
import type { NetworkNamespaces } from '../node/network-namespaces.ts';
import type { NodeAddresses } from '../node/node-addresses.ts';
import { hasStaleAddress, netnsPathOf, type Placement } from '../placement.ts';
import type { PodFacts, PodPlan } from '../plan.ts';
import { AppPorts, type PortChecks } from '../ports/app-ports.ts';
import type { ListedPorts } from '../ports/ring-ports.ts';
import { fenceStarts } from '../stage/fence-starts.ts';
import type { FenceProgress } from '../wait/release-decision.ts';
import type { Guard } from './guard.ts';
import type { InheritedJoins } from './inherited-joins.ts';
import { applyLiveSettings, differsOnlyInStage } from './live-settings.ts';
import { familyOf, gossipFamilies } from './rules-watch.ts';

/** How often each pod is reconciled: its nftables rules are checked, and failed attempts to fence it are retried. */
export const RECONCILE_INTERVAL_MS = 1_000;
const RETRY_MAX_MS = 30_000;
/** After this many failed attempts, which take about 6 s, a waiting pod is released without a fence. */
const FAILING_AFTER_ATTEMPTS = 3;
/**
 * How long after fencing a pod the gateway checks again that it picked the right network namespace. The check relies on
 * the CNI plugin's results. The plugin writes its result shortly after the namespace gets its address, so the first
 * check may come too early.
 */
const PLACEMENT_RECHECK_MS = 1_000;
/**
 * The maximum number of pods whose fences and nftables rules are set up concurrently. Installing a pod's rules spawns
 * child processes.
 */
const OPEN_CONCURRENCY = 4;
/**
 * These StartError codes mean that the pod has another program's rules, or that the gateway's rules do not work in the
 * pod. No gateway could fence such a pod, so an upgrade must not wait for it.
 */
const UNFENCEABLE_CODES = ['other_fence', 'routing_clash', 'rules_harm'];

export interface PodReconcilerOptions extends PortChecks {
  readonly namespaces: Pick<NetworkNamespaces, 'find' | 'has'>;
  readonly addresses: Pick<NodeAddresses, 'addressesOf' | 'pollFor' | 'ownersOf' | 'readPods'>;
  readonly rings: Pick<Rings<Fence>, 'add' | 'remove'>;
  readonly clock: Clock;
  readonly log: Log;
  /** Opens a guard (the fences and nftables rules) for a pod. `file` is the path of the pod's network namespace. */
  guard(file: string, fences: readonly FenceConfig[], startContext: GuardStartContext): Promise<Guard>;
  readonly appNamings: Pick<AppNamings, 'get' | 'update'>;
  readonly podRecords: Pick<PodRecords, 'update' | 'get'>;
}

export interface SharedNodeState {
  /** The number of pods whose fences and nftables rules are currently being set up or replaced. */
  opening: number;
  isStopped: boolean;
  isRetired: boolean;
  readonly inheritedJoins: InheritedJoins;
  listedPod(uid: string): Pod | undefined;
  /**
   * Whether the network namespace at `file` is in use. It is in use while it holds a pod's fences, including while they
   * open or close. It is also in use while the gateway is removing leftover rules from it.
   */
  isInUse(file: string): boolean;
  ringAge(ring: string): RingAge;
  reconcileAll(): void;
}

export interface GuardStartContext {
  readonly podUid: string;
  /**
   * Whether the pod was already running when the gateway began to fence it. If so, its app may already be gossiping.
   */
  readonly foundRunning: boolean;
  /**
   * Whether new nftables rules must be tested before they are installed. A test is needed if the previous rules blocked
   * the pod's gossip, or if another program intercepted the pod's gossip port.
   */
  readonly needsRuleTest: boolean;
  /**
   * Whether the last attempt to fence the pod failed because the kernel lacks something that the nftables rules need.
   */
  readonly wasRefusedByKernel: boolean;
  /** The app is assumed to gossip over these address families (IPv4, IPv6 or both). */
  readonly families: readonly Family[];
  /** The facts that each fence needs to choose its initial stage, keyed by ring name. */
  readonly starts: ReadonlyMap<string, FenceStart>;
  listedPorts(): ListedPorts;
}

/** A pod of this node, as the status shows it. */
export interface LocalPod {
  readonly pod: Pod;
  readonly plan: PodPlan;
  /** Why the pod has no fence. The text is printed after the pod's name. Undefined if the pod has a fence. */
  readonly why: string | undefined;
  /** Why the pod's changed settings have not been applied yet. The text is printed after the pod's name. */
  readonly pendingSettings: string | undefined;
  readonly isOnlyStagePending?: true;
  /** Set until the first FAILING_AFTER_ATTEMPTS attempts have failed, if the pod's network namespace is available. */
  readonly isOpening?: true;
  /** Set if the pod has no fence because nothing listens on its gossip ports. */
  readonly hasNoListener?: true;
  /** Set if the pod has a fence, but listens on other ports instead of that fence's port. */
  readonly otherPorts?: OpenPodPorts;
  /** Set if the pod has no fence because another program intercepts its gossip port. No gateway could fence it. */
  readonly isPortTaken?: true;
  /**
   * Set if the pod has no fence because the node's kernel rejects the rules. Describes what the kernel lacks and how to
   * fix it.
   */
  readonly kernelProblem?: string;
}

type PlannedPod = PodFacts & { readonly plan: PodPlan };

interface DesiredState {
  readonly pod: Pod;
  readonly plan: PodPlan;
  /**
   * Whether the pod was selected only because it is in the same Helm release as some members, and does not listen on a
   * gossip port. Such a pod is not a member, so the status omits it.
   */
  readonly isNonMemberSibling: boolean;
  /** The path of the pod's network namespace. Undefined until one is found. */
  readonly file: string | undefined;
  /** All settings of the pod's fences, serialised for comparison. */
  readonly settings: string;
}

export class PodReconciler {
  readonly #options: PodReconcilerOptions;
  readonly #node: SharedNodeState;
  readonly #onGone: () => void;
  /** Undefined if the pod is gone or no longer selected. Merely leaving the watch is not enough (departed-pods.ts). */
  #desired: DesiredState | undefined;
  #ports: AppPorts | undefined;
  #listedPorts: ListedPorts = { byRing: new Map(), appPorts: [] };
  #guard: (Guard & Placement & { readonly podUid: string; readonly fixedSettings: string }) | undefined;
  /**
   * The network namespace in which this pod's fences are opening, running or closing. No other pod's fences may open
   * there in the meantime.
   */
  #netnsInUse: string | undefined;
  /** When to check again that the fences run in this pod's network namespace, and not in another pod's. */
  #recheckPlacementMs = Number.POSITIVE_INFINITY;
  /** The settings that are currently applied, serialised like `DesiredState.settings`. */
  #settings = '';
  /** New settings that could not be applied to the running fences, with the reason and the time of the next retry. */
  #refused: { readonly settings: string; readonly why: string; readonly retryAtMs: number } | undefined;
  /**
   * The pod's fences that were closed most recently. They help determine the initial stage of the fences that replace
   * them.
   */
  #previousFences: readonly Fence[] = [];
  /** Whether the pod was terminating when the API server last reported it. */
  #isTerminating = false;
  #wasGuarded = false;
  #isBusy = false;
  #problem: string | undefined;
  /**
   * Whether the last attempt failed for a reason in UNFENCEABLE_CODES: the pod has another program's rules, or the
   * gateway's rules do not work in the pod.
   */
  #isUnfenceable = false;
  /** What the kernel lacks, if that is the cause of `#problem`. */
  #kernelProblem: string | undefined;
  /**
   * Whether new nftables rules must be tested before they are installed. Set if the previous rules blocked gossip, or
   * if another program intercepted a gossip port.
   */
  #needsRuleTest = false;
  /** Whether the pod got no fences last time because another program intercepted a gossip port. */
  #wasPortIntercepted = false;
  /**
   * The address families that the app was using when the gateway removed the pod's nftables rules for blocking gossip.
   * The gateway tests new rules with these families. The fences cannot detect the families themselves, because no
   * gossip reaches the fences during the test.
   */
  #families: readonly Family[] = [];
  readonly #backoff = new Backoff(2 * RECONCILE_INTERVAL_MS, RETRY_MAX_MS);
  #notBeforeMs = 0;
  /** The number of consecutive failed attempts in the pod's current network namespace. */
  #failures = 0;

  /** `onGone` is called once the pod's plan has been cleared and its fences are closed. */
  constructor(options: PodReconcilerOptions, node: SharedNodeState, onGone: () => void) {
    this.#options = options;
    this.#node = node;
    this.#onGone = onGone;
  }

  get desired(): DesiredState | undefined {
    return this.#desired;
  }

  get fences(): readonly Fence[] {
    return this.#guard?.fences ?? [];
  }

  get failures(): number {
    return this.#failures;
  }

  usesNetns(file: string): boolean {
    return this.#netnsInUse === file;
  }

  /** Stores the pod's latest plan, which `reconcile` then applies. */
  setPlan(one: PlannedPod, listedPorts: ListedPorts): void {
    const { clock, namespaces, appNamings } = this.#options;
    const file = netnsPathOf(one.pod, this.#guard, namespaces);
    // A failure in the previous namespace is irrelevant to the new one, so retry immediately.
    if (file !== this.#desired?.file) {
      this.#notBeforeMs = 0;
      this.#failures = 0;
      this.#backoff.reset();
    }
    if (this.#ports === undefined || this.#ports.file !== file)
      this.#ports = new AppPorts(file, this.#options, clock.now());
    this.#ports.check(one, this.fences, clock.now());
    const plan = this.#ports.dropUnneededFences(one, appNamings.get(appIdOf(one.pod))?.isAdvanced);
    const settings = this.#desired?.plan === plan ? this.#desired.settings : JSON.stringify(configsOf(plan));
    this.#desired = { pod: one.pod, plan, file, settings, isNonMemberSibling: this.#ports.isNonMemberSibling(one) };
    this.#isTerminating = one.pod.leaving;
    this.#listedPorts = listedPorts;
  }

  clearPlan(): void {
    this.#desired = undefined;
  }

  /** Checks which ports the app listens on. Returns whether the pod must be planned again. */
  checkPorts(one: PlannedPod): boolean {
    return this.#ports?.check(one, this.fences, this.#options.clock.now()) ?? false;
  }

  updateRules(): void {
    const { log } = this.#options;
    this.#guard
      ?.updateRules()
      .catch((error: Error) => log.warn({}, `cannot update the nftables rules: ${oneLine(error.message)}`));
  }

  status(): LocalPod | undefined {
    // A finished pod no longer gossips, so it is not reported as lacking a fence.
    if (this.#desired === undefined || this.#desired.pod.finished || this.#desired.isNonMemberSibling) return undefined;
    const { pod, plan, file } = this.#desired;
    const pendingSettings = this.#refused && `has new settings that are not applied yet: ${this.#refused.why}`;
    const interceptedPorts = this.#guard?.interceptedPorts;
    if (interceptedPorts !== undefined)
      return { pod, plan, why: whyIntercepted(pod, interceptedPorts), pendingSettings, isPortTaken: true };
    if (this.#guard !== undefined) {
      const isOnlyStagePending =
        pendingSettings !== undefined && differsOnlyInStage(this.#guard.fences, configsOf(plan));
      const otherPorts = this.#ports?.otherPorts(plan);
      return {
        pod,
        plan,
        why: undefined,
        pendingSettings,
        ...(isOnlyStagePending && { isOnlyStagePending }),
        ...(otherPorts && { otherPorts }),
      };
    }
    const noFile = file === undefined ? 'has no network namespace on this node yet' : 'is getting its fence';
    const why = plan.skipped?.why ?? this.#problem ?? noFile;
    const hasNoListener = plan.fences.length === 0 && this.#ports?.whyUnused(plan) !== undefined;
    const kernelProblem = this.#kernelProblem;
    return {
      pod,
      plan: this.#isUnfenceable ? { ...plan, fences: [] } : plan,
      why,
      pendingSettings,
      ...(this.#isOpening(file) && { isOpening: true }),
      ...(hasNoListener && { hasNoListener }),
      ...(kernelProblem !== undefined && { kernelProblem }),
    };
  }

  #isOpening(file: string | undefined): boolean {
    if (this.#node.isRetired || file === undefined) return false;
    const isNetnsAvailable = this.usesNetns(file) || !this.#node.isInUse(file);
    return isNetnsAvailable && this.#failures < FAILING_AFTER_ATTEMPTS;
  }

  progress(): FenceProgress | undefined {
    if (this.#desired === undefined) return undefined;
    const { pod, plan, file } = this.#desired;
    const interceptedPorts = this.#guard?.interceptedPorts;
    if (interceptedPorts !== undefined) return { pod, file, state: 'none', why: whyIntercepted(pod, interceptedPorts) };
    if (this.#guard !== undefined) return { pod, file, state: 'fenced', why: '' };
    if (plan.skipped !== undefined) return { pod, file, state: 'none', why: plan.skipped.why };
    const state = this.#failures < FAILING_AFTER_ATTEMPTS ? 'opening' : 'failing';
    return { pod, file, state, why: this.#problem ?? '' };
  }

  /** Closes the fences. The rules stay for the next gateway, unless that gateway would not know the pod. */
  stop(): Promise<void> {
    return this.close(this.#desired !== undefined || this.#isTerminating);
  }

  /** Closes the fences and removes their rules. If that fails, it resolves with the pod's name and the reason. */
  retire(): Promise<readonly string[]> {
    this.#problem = 'no longer has a fence, because the gateway has retired';
    return this.close(false).then(
      () => [],
      (error: Error) => [`${this.#desired?.pod.name}: ${oneLine(error.message)}`],
    );
  }

  /**
   * Closes the pod's fences, and removes its nftables rules unless `keepsRules` is set. Keep the rules if a new fence
   * will replace them, or if the network namespace is about to be deleted.
   */
  async close(keepsRules: boolean): Promise<void> {
    const guard = this.#guard;
    if (guard === undefined) return;
    this.#guard = undefined;
    this.#refused = undefined;
    this.#previousFences = guard.fences;
    this.#node.inheritedJoins.store(guard.file, guard.fences);
    for (const fence of guard.fences) this.#options.rings.remove(fence);
    await (keepsRules ? guard.stop() : guard.removeRulesAndStop()).finally(() => {
      this.#netnsInUse = undefined;
    });
    // Another pod may be waiting to open its fences in this network namespace.
    queueMicrotask(this.#node.reconcileAll);
  }

  async reconcile(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;
    try {
      while (!this.#node.isStopped && (await this.#reconcileOnce()));
    } catch (error) {
      this.#options.log.warn(
        {},
        `cannot release a pod: ${oneLine(error instanceof Error ? error.message : String(error))}`,
      );
    } finally {
      this.#isBusy = false;
    }
    if (this.#desired === undefined && this.#guard === undefined) this.#onGone();
  }

  /** Performs the next operation that the pod needs. Returns false if there is nothing to do. */
  async #reconcileOnce(): Promise<boolean> {
    const { clock, namespaces, addresses } = this.#options;
    const desired = this.#desired;
    const guard = this.#guard;
    const file = desired?.file;
    if (guard !== undefined && (desired === undefined || file !== guard.file)) {
      // The pod is no longer selected, or its fences are not in its current network namespace. If the old namespace is
      // being deleted, the nftables rules disappear with it. But the namespace lives on if the pod was merely
      // deselected, or if it turned out to belong to another pod. Then the rules must be removed, or they would keep
      // blocking gossip.
      const isNetnsAlive = !this.#isTerminating && desired?.pod.finished !== true && namespaces.has(guard.file);
      await this.close(!isNetnsAlive || this.#wasDeleted(guard.podUid));
      return true;
    }
    if (desired === undefined || file === undefined) return false;
    if (guard !== undefined && clock.now() >= this.#recheckPlacementMs) {
      this.#recheckPlacementMs = Number.POSITIVE_INFINITY;
      if (await hasStaleAddress(desired.pod, addresses, this.#node.listedPod)) await this.close(false);
      return true;
    }
    // If another program has started or stopped intercepting a gossip port, the pod's fences and nftables rules must be
    // set up again. Close the old fences only when OPEN_CONCURRENCY allows new ones to open, so that the pod is not
    // left with rules but no fences.
    if (this.#node.opening < OPEN_CONCURRENCY && guard?.isOutdated()) {
      this.#node.opening++;
      await this.close(desired.plan.fences.length > 0).finally(() => this.#node.opening--);
      return true;
    }
    const blockingError = guard?.blockingError();
    if (blockingError !== undefined) {
      this.#needsRuleTest = true;
      this.#families = gossipFamilies(guard?.fences ?? [], this.#families);
      this.#recordFailure(desired.pod, blockingError);
      await this.close(false);
      return true;
    }
    const { fences: planned, skipped } = desired.plan;
    // A misconfigured pod keeps its existing fence, because removing the fence could cut it off from its ring.
    if (skipped?.isMisconfigured === true && guard !== undefined) return false;
    if (guard !== undefined && guard.fixedSettings !== desired.plan.fixedSettings) {
      // Keep the old fences until the new ones can be opened, because the pod's gossip may stop while it has no fences.
      if (planned.length > 0 && this.#node.opening >= OPEN_CONCURRENCY) return false;
      this.#node.opening++;
      // If there will be new fences, leave the rules in place for them to replace.
      await this.close(planned.length > 0).finally(() => this.#node.opening--);
      return true;
    }
    if (guard !== undefined) return this.#applySettings(guard, desired);
    if (planned.length === 0) return false;
    if (clock.now() < this.#notBeforeMs || this.#node.opening >= OPEN_CONCURRENCY || this.#node.isInUse(file))
      return false;
    await this.#open(desired, file);
    return true;
  }

  /**
   * A force-deleted pod can leave the watch without appearing as terminating, and its app runs on for some seconds.
   * Like any terminating pod, it keeps its rules. Without them, its app could join another ring, or be rejected by its
   * own and accuse all members. False if the namespace may be another pod's.
   */
  #wasDeleted(uid: string): boolean {
    const isPlacementChecked = this.#recheckPlacementMs === Number.POSITIVE_INFINITY;
    return isPlacementChecked && this.#options.podRecords.get(uid)?.state === 'gone';
  }

  async #open({ pod, plan }: DesiredState, file: string): Promise<void> {
    const { clock, log, rings, appNamings, addresses } = this.#options;
    const name = `${pod.namespace}/${pod.name}`;
    const startMs = clock.now();
    this.#node.opening++;
    this.#netnsInUse = file;
    try {
      if (await hasStaleAddress(pod, addresses, this.#node.listedPod))
        throw new Error(
          `is listed at ${pod.addresses.join(' and ')}, but the node has reassigned that address to another pod`,
        );
      const app = appNamings.get(appIdOf(pod));
      const { configs, starts } = fenceStarts(configsOf(plan), {
        uid: pod.uid,
        foundRunning: pod.running,
        wasGuarded: this.#wasGuarded,
        ranWithoutRules: this.#needsRuleTest,
        wasPortTaken: this.#wasPortIntercepted,
        wasNotAdvanced: app !== undefined && app.naming !== 'release' && !app.isAdvanced,
        previousFences: this.#previousFences,
        openJoins: this.#node.inheritedJoins.of(file),
        isStageAnnotated: plan.isStageAnnotated === true,
        // If the kernel has rejected the rules, the app may have been running without a fence for any length of time.
        ringAge: (ring) => (pod.running && this.#kernelProblem !== undefined ? 'old' : this.#node.ringAge(ring)),
      });
      // By default, an app advertises its pod's first address.
      const families = this.#families.length > 0 ? this.#families : pod.addresses.slice(0, 1).map(familyOf);
      const startContext: GuardStartContext = {
        podUid: pod.uid,
        foundRunning: pod.running,
        needsRuleTest: this.#needsRuleTest,
        wasRefusedByKernel: this.#kernelProblem !== undefined,
        families,
        starts,
        listedPorts: () => this.#listedPorts,
      };
      const guard = await this.#options.guard(file, configs, startContext);
      if (this.#node.isStopped) return await (this.#node.isRetired ? guard.removeRulesAndStop() : guard.stop());
      this.#guard = {
        ...guard,
        file,
        podUid: pod.uid,
        addresses: pod.addresses.join(),
        fixedSettings: plan.fixedSettings,
      };
      this.#recheckPlacementMs = clock.now() + PLACEMENT_RECHECK_MS;
      this.#settings = JSON.stringify(configs);
      this.#previousFences = [];
      this.#wasGuarded = true;
      for (const fence of guard.fences) rings.add(fence);
      this.#problem = undefined;
      this.#isUnfenceable = false;
      this.#kernelProblem = undefined;
      this.#wasPortIntercepted = guard.interceptedPorts !== undefined;
      this.#needsRuleTest = this.#wasPortIntercepted;
      this.#backoff.reset();
      this.#failures = 0;
      if (guard.interceptedPorts)
        log.warn({ pod: name }, `cannot fence ${name}: ${whyIntercepted(pod, guard.interceptedPorts)}`);
      else log.info({ pod: name }, `guards ${name}, ${Math.round(clock.now() - startMs)} ms after it was found`);
    } catch (error) {
      this.#recordFailure(pod, error);
    } finally {
      this.#node.opening--;
      this.#netnsInUse = this.#guard?.file;
      // Another pod may be waiting to open its fences.
      queueMicrotask(this.#node.reconcileAll);
    }
  }

  /** Applies the desired settings to the running fences. Returns whether it made an attempt. */
  async #applySettings(guard: Guard, { pod, plan, settings }: DesiredState): Promise<boolean> {
    const { clock, log } = this.#options;
    const refused = this.#refused;
    const isDue =
      refused === undefined
        ? settings !== this.#settings
        : settings !== refused.settings || clock.now() >= refused.retryAtMs;
    // If a pod annotation sets the stage, the fences must check that this stage is safe. They need their ring's stage
    // for that check, so wait until they know it.
    if (!isDue || (plan.isStageAnnotated && guard.fences.some(({ adoption }) => adoption.machine.starting())))
      return false;
    const name = `${pod.namespace}/${pod.name}`;
    const why = await applyLiveSettings(guard.fences, configsOf(plan));
    this.#refused = why === undefined ? undefined : { settings, why, retryAtMs: clock.now() + TRY_AGAIN_MS };
    if (why === undefined) {
      this.#settings = settings;
      log.info({ pod: name }, `applied the new settings of ${name}`);
    } else if (settings !== refused?.settings) {
      log.warn({ pod: name }, `the new settings are not applied yet, and will be retried: ${oneLine(why)}`);
    }
    return true;
  }

  /** Records and logs why the pod has no fence, and delays the next attempt. */
  #recordFailure(pod: Pod, error: unknown): void {
    const { clock, log } = this.#options;
    const name = `${pod.namespace}/${pod.name}`;
    this.#notBeforeMs = clock.now() + this.#backoff.next();
    this.#failures++;
    const message = oneLine(error instanceof Error ? error.message : String(error));
    this.#kernelProblem = error instanceof StartError && error.code === 'kernel_lacks' ? message : undefined;
    const why = this.#kernelProblem === undefined ? message : `has no fence, because ${message}`;
    if (why !== this.#problem) log.warn({ pod: name }, `cannot fence ${name}: ${message}`);
    this.#problem = why;
    this.#isUnfenceable = error instanceof StartError && UNFENCEABLE_CODES.includes(error.code);
  }
}

function whyIntercepted({ mesh }: Pod, ports: readonly number[]): string {
  const ofMesh = whyMeshTakes(ports, mesh);
  return `has no fence, because ${ofMesh === undefined ? takenText(ports) : `it ${ofMesh}`}`;
}

/** Returns the planned fence configurations, with the ring's pods added to each allowlist. */
function configsOf({ fences }: PodPlan): readonly FenceConfig[] {
  return fences.map((fence) => ({ ...fence, sources: [...fence.sources, { kind: 'pods', name: fence.cluster }] }));
}
