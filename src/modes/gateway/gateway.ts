/** Keeps the right fences in front of the pods of this node, while pods, their settings and their network namespaces come and go. */

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/process/clock.ts';
import { oneLine } from '../../base/process/exit.ts';
import type { HeldStage } from '../../control/adoption/starter.ts';
import type { Fence } from '../../control/fence/fence.ts';
import type { RingLeader } from '../../control/fence/leader.ts';
import type { Rings } from '../../control/ring/rings.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { TRY_AGAIN_MS } from '../../inputs/config/reload.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { readRingSpec } from '../../inputs/config/ring-spec.ts';
import type { PodLists } from '../../inputs/discovery/pod-lists.ts';
import { objectNameOf } from '../../inputs/kubernetes/gossip-ring.ts';
import { fieldsOf, type Pod } from '../../inputs/kubernetes/pod.ts';
import { StartError } from '../../proxy/contract.ts';
import type { Family } from '../../proxy/transparent/syscalls.ts';
import { AppPorts, type Listens } from './app-ports.ts';
import type { Guard } from './guard.ts';
import { type KeptApps, membersByApp } from './kept-apps.ts';
import { appIdOf } from './known-apps.ts';
import { heldStages, startSettings, takeLiveSettings } from './live-settings.ts';
import { type FormerPods, removeLeftovers } from './node/leftovers.ts';
import type { Namespaces } from './node/namespaces.ts';
import type { NodeAddresses } from './node/node-addresses.ts';
import { fileOf, isMisplaced, type Placement } from './placement.ts';
import { type KnownPod, type Origin, type PodPlan, planPod, type SpecOf } from './plan.ts';
import type { KnownCluster } from './pod-file.ts';
import type { PodIndex } from './pod-index.ts';
import { readRingLabels, withoutLabels } from './ring-labels.ts';
import { familyOf, gossipFamilies } from './rules-watch.ts';
import { selectPods } from './selection.ts';
import { findRingServices } from './services.ts';
import { noteBirths } from './written-stage.ts';

/** How often stages are compared with the kernel rules, and pods that could not be guarded are tried again, ms. */
const TICK_MS = 1_000;
/** The longest time between two tries, ms. */
const TRY_AGAIN_MAX_MS = 30_000;
/** The network plugin writes a pod's result a moment after its namespace has the address. So the results are read again after this time, ms. */
const CHECK_AGAIN_MS = 1_000;
/** Pods that are opened at a time: each starts children that lay its rules. */
const OPENED_AT_ONCE = 4;
/** Codes of a StartError that say: the pod has somebody else's rules, or ours do not work in it. No gateway could guard it, so an update must not wait for it. */
const TAKEN = ['other_fence', 'mesh_proxy', 'routing_clash', 'rules_harm'];

export interface GatewayOptions {
  /** Another object after each reload. */
  settings(): GatewayFile;
  /** What the elected gateway says of a ring. Undefined outside of the chart. */
  readonly leaderOf?: ((ring: string) => Pick<RingLeader, 'reached'>) | undefined;
  /** The name of this node. */
  readonly node: string;
  /** Every pod of the cluster that may be a member; undefined until all are known. */
  cluster(): KnownCluster | undefined;
  readonly former?: FormerPods;
  readonly kept: Pick<KeptApps, 'get' | 'take'>;
  readonly namespaces: Pick<Namespaces, 'find' | 'has'>;
  readonly addresses: Pick<NodeAddresses, 'of' | 'find' | 'ownersOf'>;
  readonly listens: Listens;
  /** Gets the pods of all rings, on every node. */
  readonly podLists: Pick<PodLists, 'take'>;
  /** Gets the fences that run. */
  readonly rings: Pick<Rings<Fence>, 'add' | 'remove'>;
  readonly podIndex?: Pick<PodIndex, 'take'>;
  readonly clock: Clock;
  readonly log: Log;
  /** Guards the pod whose network namespace `file` stands for. */
  guard(file: string, fences: readonly FenceConfig[], past: PodPast): Promise<Guard>;
}

export interface PodPast {
  /** Its app gossips already. */
  readonly foundRunning: boolean;
  /** Its last rules were removed because they blocked its gossip. */
  readonly needsTrial: boolean;
  /** Its ring has its name from the table, and is not known to be above `observe`. A higher stage in the state file is from before a rollback. */
  readonly wasNotAdvanced: boolean;
  /** The address families that its app is presumed to gossip in. */
  readonly families: readonly Family[];
  /** Its former fences that an operator had taken down, by ring. */
  readonly held: ReadonlyMap<string, HeldStage>;
}

/** A pod of this node, as the status shows it. */
export interface LocalPod {
  readonly pod: Pod;
  readonly plan: PodPlan;
  /** Why it has no fence, as words that follow its name; undefined where it has. */
  readonly why: string | undefined;
  /** Why its changed settings are not in force yet, as words that follow its name. */
  readonly waits: string | undefined;
  /** Why its fences guard nothing, as words that follow its name. */
  readonly unused?: string | undefined;
}

export interface Gateway {
  pods(): readonly LocalPod[];
  /** The selected pods of all nodes. */
  members(): readonly KnownMember[];
  /** Something that the options tell has changed. */
  refresh(): void;
  start(): void;
  /** Closes all fences. The rules stay: they say what passes until the next gateway is there. */
  stop(): Promise<void>;
  /** Closes all fences, takes their rules away, and guards nobody from then on. Resolves with the names of pods whose rules could not be removed, and why. */
  retire(): Promise<readonly string[]>;
}

/** A pod of the cluster. What the API server leaves out for a while, or a mistake hides, stays as it was. */
export interface KnownMember extends KnownPod {
  readonly plan: PodPlan;
  readonly rings: PodPlan['rings'];
}

interface Known extends KnownMember {
  /** The API's object, which is a new one after each change. `pod` is the same with the addresses that are known. */
  readonly from: Pod;
  /** The specs of its rings that it was planned with, as text to compare. */
  readonly specs: string;
  /** The gateway's settings that it was planned with. */
  readonly settings: GatewayFile;
}

/** What a pod should have. */
interface Wanted extends Pick<Known, 'pod' | 'plan'> {
  /** Whether it is a sibling that does not listen on a gossip port. The status leaves it out. */
  readonly isBystander: boolean;
  /** Stands for its network namespace; undefined while there is none. */
  readonly file: string | undefined;
  /** All settings of its fences, as text to compare. */
  readonly settings: string;
}

/** A pod of this node, and what is done about it. */
interface Local {
  /** Undefined: the pod is gone, or is no longer selected. */
  wanted: Wanted | undefined;
  ports: AppPorts | undefined;
  guard: (Guard & Placement & { readonly fixedSettings: string }) | undefined;
  /** The namespace in which its guard is opening, running or closing. No other pod's guard may open there meanwhile. */
  holds: string | undefined;
  /** When it is checked once more that the namespace is this pod's. */
  checkAgainMs: number;
  /** The settings that are in force, as in Wanted. */
  settings: string;
  /** The settings that the guard has refused, why, and when they are tried again. */
  refused: { readonly settings: string; readonly why: string; readonly againMs: number } | undefined;
  /** The fences that it had last. */
  former: readonly Fence[];
  /** Whether its deletion had begun when the API server last told of it. */
  isLeaving: boolean;
  isBusy: boolean;
  problem: string | undefined;
  /** Whether the problem is one of TAKEN. */
  isTaken: boolean;
  /** As in PodPast. */
  needsTrial: boolean;
  /** The address families that its app gossiped in when its rules were removed. A trial sees no gossip to tell them by. */
  families: readonly Family[];
  failures: number;
  notBeforeMs: number;
}

export function createGateway(options: GatewayOptions): Gateway {
  const { node, clock, log, rings, namespaces, kept } = options;
  const locals = new Map<string, Local>();
  let known: ReadonlyMap<string, Known> = new Map();
  let leftovers: ReturnType<typeof removeLeftovers> | undefined;
  /** The result of `advancedRings` at the last look. */
  let advanced: ReadonlyMap<string, boolean> = new Map();
  let births: ReturnType<typeof noteBirths> = new Map();
  let opening = 0;
  let isStopped = false;
  let isRetired = false;
  let isPlanned = false;
  let cancel = () => {};

  const listedPod = (uid: string): Pod | undefined => locals.get(uid)?.wanted?.pod;

  /** Says why a pod has no fence, and puts off the next try. */
  const noteFailure = (local: Local, pod: Pod, error: unknown) => {
    const name = `${pod.namespace}/${pod.name}`;
    local.failures++;
    local.notBeforeMs = clock.now() + Math.min(TRY_AGAIN_MAX_MS, TICK_MS * 2 ** local.failures);
    const why = oneLine(error instanceof Error ? error.message : String(error));
    if (why !== local.problem) log.warn({ pod: name }, `cannot guard ${name}: ${why}`);
    local.problem = why;
    local.isTaken = error instanceof StartError && TAKEN.includes(error.code);
  };

  const open = async (local: Local, { pod, plan }: Wanted, file: string) => {
    const name = `${pod.namespace}/${pod.name}`;
    const startMs = clock.now();
    opening++;
    local.holds = file;
    try {
      if (await isMisplaced(pod, options.addresses, listedPod))
        throw new Error(`is listed at ${pod.addresses.join(' and ')}, which the node has given to another pod`);
      // The ring of a pod that has run without rules may have advanced meanwhile.
      const configs = startSettings(
        configsOf(plan),
        local.needsTrial ? [] : local.former,
        plan.isStageAnnotated === true,
        ({ cluster, birthStage }) =>
          options.leaderOf?.(cluster).reached() ?? (births.get(cluster) ? birthStage : undefined),
      );
      // An app advertises its pod's first address unless it is told otherwise.
      const families = local.families.length > 0 ? local.families : pod.addresses.slice(0, 1).map(familyOf);
      const app = kept.get(appIdOf(pod));
      const past = {
        foundRunning: pod.running,
        needsTrial: local.needsTrial,
        wasNotAdvanced: app !== undefined && app.naming !== 'release' && !app.isAdvanced,
        families,
        held: heldStages(local.former),
      };
      const guard = await options.guard(file, configs, past);
      if (isStopped) return await (isRetired ? guard.remove() : guard.leave());
      local.guard = { ...guard, file, addresses: pod.addresses.join(), fixedSettings: plan.fixedSettings };
      local.checkAgainMs = clock.now() + CHECK_AGAIN_MS;
      local.settings = JSON.stringify(configs.map((config) => ({ ...config, defaultStage: undefined })));
      local.former = [];
      for (const fence of guard.fences) rings.add(fence);
      local.problem = undefined;
      local.isTaken = false;
      local.needsTrial = false;
      local.failures = 0;
      log.info({ pod: name }, `guards ${name}, ${Math.round(clock.now() - startMs)} ms after it was found`);
    } catch (error) {
      noteFailure(local, pod, error);
    } finally {
      opening--;
      local.holds = local.guard?.file;
      // Another pod may have waited for its turn.
      queueMicrotask(workAll);
    }
  };

  /** `keepsRules`: for the next fence, or because the namespace goes too. */
  const close = async (local: Local, keepsRules: boolean) => {
    const { guard } = local;
    if (guard === undefined) return;
    local.guard = undefined;
    local.refused = undefined;
    local.former = guard.fences;
    for (const fence of guard.fences) rings.remove(fence);
    await (keepsRules ? guard.leave() : guard.remove()).finally(() => {
      local.holds = undefined;
    });
    // Another pod may have waited for the namespace.
    queueMicrotask(workAll);
  };

  /** Brings the wanted settings to running fences. Whether anything was tried. */
  const changeSettings = async (local: Local, guard: Guard, { pod, plan, settings }: Wanted): Promise<boolean> => {
    const { refused } = local;
    const isDue =
      refused === undefined
        ? settings !== local.settings
        : settings !== refused.settings || clock.now() >= refused.againMs;
    // An annotated stage is judged once the fences know at which stage their ring is.
    if (!isDue || (plan.isStageAnnotated && guard.fences.some(({ adoption }) => adoption.machine.starting())))
      return false;
    const name = `${pod.namespace}/${pod.name}`;
    const why = await takeLiveSettings(guard.fences, configsOf(plan));
    local.refused = why === undefined ? undefined : { settings, why, againMs: clock.now() + TRY_AGAIN_MS };
    if (why === undefined) {
      local.settings = settings;
      log.info({ pod: name }, `the settings of ${name} are in force`);
    } else if (settings !== refused?.settings) {
      log.warn({ pod: name }, `the new settings are not in force yet, and are tried again: ${oneLine(why)}`);
    }
    return true;
  };

  /** Does the next thing that a pod needs. Whether there was one. */
  const step = async (local: Local): Promise<boolean> => {
    const { wanted, guard } = local;
    const file = wanted?.file;
    if (guard !== undefined && (wanted === undefined || file !== guard.file)) {
      // The rules would keep gossip closed in a namespace that lives on: its pod only lost its label, or it was another pod's.
      const livesOn = !local.isLeaving && wanted?.pod.finished !== true && namespaces.has(guard.file);
      await close(local, !livesOn);
      return true;
    }
    if (wanted === undefined || file === undefined) return false;
    if (guard !== undefined && clock.now() >= local.checkAgainMs) {
      local.checkAgainMs = Number.POSITIVE_INFINITY;
      if (await isMisplaced(wanted.pod, options.addresses, listedPod)) await close(local, false);
      return true;
    }
    const blockage = guard?.blockage();
    if (blockage !== undefined) {
      local.needsTrial = true;
      local.families = gossipFamilies(guard?.fences ?? [], local.families);
      noteFailure(local, wanted.pod, blockage);
      await close(local, false);
      return true;
    }
    const { fences: planned, alone } = wanted.plan;
    // A pod that has a fence keeps it while its settings are wrong: without it, it could lose its ring.
    if (alone?.isMistake === true && guard !== undefined) return false;
    if (guard !== undefined && guard.fixedSettings !== wanted.plan.fixedSettings) {
      // A pod keeps its fences until it is its turn to get new ones, because its gossip may stop in between.
      if (planned.length > 0 && opening >= OPENED_AT_ONCE) return false;
      opening++;
      // The rules stay for the next fence, which replaces them.
      await close(local, planned.length > 0).finally(() => opening--);
      return true;
    }
    if (guard !== undefined) return changeSettings(local, guard, wanted);
    if (planned.length === 0) return false;
    if (clock.now() < local.notBeforeMs || opening >= OPENED_AT_ONCE || leftovers?.has(file)) return false;
    if ([...locals.values()].some(({ holds }) => holds === file)) return false;
    await open(local, wanted, file);
    return true;
  };

  const work = async (uid: string, local: Local): Promise<void> => {
    if (local.isBusy) return;
    local.isBusy = true;
    try {
      while (!isStopped && (await step(local)));
    } catch (error) {
      log.warn({}, `cannot release a pod: ${oneLine(error instanceof Error ? error.message : String(error))}`);
    } finally {
      local.isBusy = false;
    }
    if (local.wanted === undefined && local.guard === undefined) locals.delete(uid);
  };
  const workAll = () => {
    if (!isStopped) for (const [uid, local] of locals) void work(uid, local);
  };

  /** Reads what the options tell, and begins what follows from it. */
  const look = () => {
    isPlanned = false;
    const cluster = options.cluster();
    // A fence that knows half of its ring would cut the other half.
    if (isStopped || cluster === undefined) return;
    const { pods, annotations, otherGateways } = cluster;
    const specOf = specsIn(cluster);
    // A step may have been taken since the last look.
    const before = advanced;
    advanced = advancedRings(locals.values());
    if (!isDeepStrictEqual(before, advanced))
      kept.take(membersByApp([...known.values()]), advanced, options.settings());
    const selected = selectPods(
      pods,
      options.settings(),
      (pod, origin) => know(pod, origin, annotations.get(pod.namespace) ?? NONE, specOf, options, known.get(pod.uid)),
      { kept, otherGateways },
    );
    kept.take(membersByApp(selected), advanced, options.settings());
    known = new Map(selected.map((one) => [one.pod.uid, one]));
    births = noteBirths(selected, births);
    // A join must not be taken to a sibling, which may not listen.
    const certain = selected.filter(({ origin }) => origin?.siblingOf === undefined);
    options.podLists.take(selected, findRingServices(cluster.services ?? [], certain));
    options.podIndex?.take(selected, cluster.slices);
    const here = new Map([...known].filter(([, { pod }]) => pod.node === node));
    options.addresses.find([...here.values()].flatMap(({ pod }) => (isMissingAddress(pod) ? pod.uid : [])));
    for (const [uid, local] of locals) if (!here.has(uid)) local.wanted = undefined;
    for (const [uid, one] of here) {
      const local = locals.get(uid) ?? newLocal();
      locals.set(uid, local);
      const file = fileOf(one.pod, local.guard, namespaces);
      // What failed in another namespace says nothing about this one.
      if (file !== local.wanted?.file) local.notBeforeMs = 0;
      if (local.ports === undefined || local.ports.file !== file)
        local.ports = new AppPorts(file, options.listens, clock.now());
      local.ports.check(one, local.guard?.fences ?? [], clock.now());
      const plan = local.ports.narrow(one, kept.get(appIdOf(one.pod))?.isAdvanced);
      const settings = local.wanted?.plan === plan ? local.wanted.settings : JSON.stringify(configsOf(plan));
      local.wanted = { pod: one.pod, plan, file, settings, isBystander: local.ports.isBystander(one) };
      local.isLeaving = one.pod.leaving;
    }
    if (options.former !== undefined)
      leftovers ??= removeLeftovers(options.former, [...locals.values()].map(fileToGuard), options);
    workAll();
  };

  const refresh = () => {
    if (isPlanned || isStopped) return;
    isPlanned = true;
    // Changes come in bursts.
    queueMicrotask(look);
  };

  const tick = () => {
    cancel = clock.after(TICK_MS, tick);
    if (!isDeepStrictEqual(advancedRings(locals.values()), advanced)) refresh();
    for (const [uid, { guard, ports }] of locals) {
      const one = known.get(uid);
      if (one !== undefined && ports?.check(one, guard?.fences ?? [], clock.now())) refresh();
      guard?.renewRules().catch((error: Error) => log.warn({}, `cannot renew rules: ${oneLine(error.message)}`));
    }
    workAll();
  };

  return {
    pods: () => [...locals.values()].flatMap((local) => statusOf(local) ?? []),
    members: () => [...known.values()],
    refresh,
    start: tick,
    async stop() {
      isStopped = true;
      cancel();
      await Promise.all([...locals.values()].map((local) => close(local, true)));
    },
    async retire() {
      isStopped = true;
      isRetired = true;
      // A later installation finds the rings anew.
      kept.take(new Map(), advanced, options.settings());
      cancel();
      for (const local of locals.values()) local.problem = 'has no fence any more: the gateway has retired';
      log.warn({}, 'the gateway retires: it removes its rules and stops guarding pods');
      const each = [...locals.values()].map(async (local): Promise<readonly string[]> => {
        try {
          await close(local, false);
          return [];
        } catch (error) {
          return [`${local.wanted?.pod.name}: ${oneLine((error as Error).message)}`];
        }
      });
      return (await Promise.all(each)).flat();
    },
  };
}

/** The annotations of a namespace that has none. */
const NONE = {};

/** A pod's fences admit the pods of their rings. */
function configsOf({ fences }: PodPlan): readonly FenceConfig[] {
  return fences.map((fence) => ({ ...fence, sources: [...fence.sources, { kind: 'pods', name: fence.cluster }] }));
}

/** Whether each ring is above `observe`, by its fences on this node that know their stage. */
function advancedRings(locals: Iterable<Local>): ReadonlyMap<string, boolean> {
  const advanced = new Map<string, boolean>();
  for (const { config, adoption } of [...locals].flatMap(({ guard }) => guard?.fences ?? [])) {
    if (adoption.machine.starting() || advanced.get(config.cluster)) continue;
    advanced.set(config.cluster, adoption.machine.stage() !== 'observe');
  }
  return advanced;
}

function fileToGuard({ wanted }: Local): string | undefined {
  return wanted?.plan.fences.length === 0 ? undefined : wanted?.file;
}

function newLocal(): Local {
  return {
    wanted: undefined,
    ports: undefined,
    guard: undefined,
    holds: undefined,
    checkAgainMs: Number.POSITIVE_INFINITY,
    settings: '',
    refused: undefined,
    former: [],
    isLeaving: false,
    isBusy: false,
    problem: undefined,
    isTaken: false,
    needsTrial: false,
    families: [],
    failures: 0,
    notBeforeMs: 0,
  };
}

function statusOf({ wanted, guard, problem, isTaken, refused, ports }: Local): LocalPod | undefined {
  // A pod that has finished gossips no more, so it lacks no fence.
  if (wanted === undefined || wanted.pod.finished || wanted.isBystander) return undefined;
  const { pod, plan, file } = wanted;
  const waits = refused && `has new settings that are not in force yet: ${refused.why}`;
  if (guard !== undefined) return { pod, plan, why: undefined, waits, unused: ports?.whyUnused(plan) };
  const noFile = file === undefined ? 'has no network namespace here yet' : 'gets its fence now';
  return { pod, plan: isTaken ? { ...plan, fences: [] } : plan, why: plan.alone?.why ?? problem ?? noFile, waits };
}

/** Plans anew only what has changed: each change of one pod would cost as much as all of them. */
function know(
  from: Pod,
  origin: Origin,
  ofNamespace: Pod['annotations'],
  specOf: SpecOf,
  options: GatewayOptions,
  before?: Known,
): Known {
  const late = before?.pod.addresses.length ? before.pod.addresses : options.addresses.of(from.uid);
  const addresses = isMissingAddress(from) ? late : from.addresses;
  const specsOf = ({ rings = [] }: PodPlan) => JSON.stringify(rings.map(({ cluster }) => specOf(cluster)));
  const settings = options.settings();
  const isSame =
    before?.from === from &&
    before.settings === settings &&
    before.ofNamespace === ofNamespace &&
    before.specs === specsOf(before.plan);
  if (isSame && before.pod.addresses.join() === addresses.join() && isDeepStrictEqual(before.origin, origin))
    return before;
  const pod = { ...from, addresses };
  const plan = planPod({ pod, ofNamespace, origin }, settings, specOf, options.leaderOf !== undefined);
  return { from, origin, ofNamespace, pod, plan, settings, specs: specsOf(plan), rings: plan.rings ?? before?.rings };
}

/** Reads each ring's spec once. One that this release cannot read counts as none. */
function specsIn({ specs = {} }: KnownCluster): SpecOf {
  const read = new Map<string, ReturnType<SpecOf>>();
  return (ring) => {
    if (!read.has(ring)) {
      const name = objectNameOf(ring);
      const fields = fieldsOf(Object.hasOwn(specs, name) ? specs[name] : undefined);
      const spec = readRingSpec(withoutLabels(fields));
      read.set(ring, { ...('settings' in spec && spec.settings), ...readRingLabels(fields) });
    }
    return read.get(ring);
  };
}

function isMissingAddress({ addresses, finished, hostNetwork }: Pod): boolean {
  return addresses.length === 0 && !finished && !hostNetwork;
}
