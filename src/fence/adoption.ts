/** Builds the adoption of one fence: its admission rules, the questions to other members, and the stage machine, which judges steps by their answers. */

import { isDeepStrictEqual } from 'node:util';
import { createAdminAsker, createFleet, type Fleet } from '../adoption/fleet.ts';
import { createPinger } from '../adoption/ping.ts';
import { createProber } from '../adoption/prober.ts';
import { namesOthers } from '../adoption/readiness/alone.ts';
import type { MarksReport } from '../adoption/readiness/marks.ts';
import { askAlone, type SharedAnswers } from '../adoption/shared-answers.ts';
import { impossible, type StageBounds, type StageOrigin, stageAbove } from '../adoption/stage-guard.ts';
import { changeText, createStageMachine, type OwnedStageMachine } from '../adoption/stages.ts';
import { createStarter, type FirstStage, type Starter } from '../adoption/starter.ts';
import { NO_RING, type RingMemory, type StateFile } from '../adoption/state-file.ts';
import type { FenceConfig } from '../config/resolve.ts';
import { FenceAdmission } from '../discovery/admission.ts';
import type { Lookup } from '../discovery/lookup.ts';
import type { GossipView } from '../gossip/view.ts';
import { listingOf } from '../policy/ring-pods.ts';
import type { Stage } from '../policy/stage.ts';
import type { Clock } from '../process/clock.ts';
import { parseAddress } from '../protocol/address.ts';
import { appSeals } from '../proxy/app.ts';
import type { FenceContext, KnownAddresses, StreamSettings, UnclearPeer } from '../proxy/engine.ts';
import type { Network } from '../proxy/network.ts';
import { createPeerLog, FELL_BACK, LEFT } from '../telemetry/log/ring-log.ts';
import { composeEvidence, type FenceEvidence } from './evidence.ts';
import { composeIdentity } from './identity.ts';
import { createOwnAddresses, type OwnAddresses } from './own-addresses.ts';
import { createReadyWatch } from './ready-watch.ts';
import type { ConfigKeeper } from './reconfigure.ts';
import { policyOf, type RulesChange } from './rules.ts';

/** Writes to the log what a fence does by itself; `message` is one line, escaped. */
type Say = (level: 'info' | 'warn', message: string, fields?: object) => void;

export interface AdoptionOptions {
  readonly keeper: ConfigKeeper;
  readonly first: FirstStage;
  readonly clock: Clock;
  readonly stateFile: StateFile | undefined;
  /** The port of the admin API, here and at every other member; 0: no fence is asked. */
  readonly adminPort: number;
  readonly context: FenceContext;
  readonly gossip: GossipView | undefined;
  readonly streams: StreamSettings;
  readonly network: Network;
  readonly lookup: Lookup;
  /** As in FenceEnv. */
  readonly isPod?: ((address: string) => boolean) | undefined;
  /** What the process's other fences of the ring learn; undefined: there are none. */
  readonly sharedAnswers: SharedAnswers | undefined;
  /** The app gossiped before the fence came. */
  readonly foundRunning: boolean;
  readonly say: Say;
  counterBuffers(): readonly ArrayBufferLike[];
  /** Whether the app listens and the data path works. */
  isReady(): Promise<boolean>;
  /** Resolves when every thread uses the changed rules. */
  setRules(change: RulesChange): Promise<void>;
  /** Called when every question about the peer at `address` is answered, so that its waiting frames can be judged. */
  answered(address: string): void;
  /** As in DataPath. */
  unmarked(): readonly string[] | undefined;
}

export interface FenceAdoption {
  readonly machine: OwnedStageMachine;
  readonly admission: FenceAdmission;
  readonly evidence: FenceEvidence;
  /** Finds out who an unknown peer is, while its frames wait. Calls `answered` at the end. */
  ask(peer: UnclearPeer): void;
  /**
   * Called every few seconds: logs peers that fell back, tells the hold its members, and checks members that may belong to another cluster, by pings and
   * through their fences. All use the same evidence, so they come together. Resolves when all have answered or time is over.
   */
  watchPeers(): Promise<void>;
  /** Asks the fences of a few listed peers for their stages. Ends within a bound and never rejects. */
  peerStages(): Promise<readonly Stage[]>;
  /** Addresses of members whose failed join cannot be made up without the gossip keys. */
  joinsWithoutKeys(): readonly string[];
  start(): void;
  stop(): void;
}

const ORIGIN_TEXT: Readonly<Record<StageOrigin, string>> = {
  config: 'the configuration',
  state_file: 'the state file',
  peers: 'the fences of the first peers',
  default: 'nowhere else, the lowest',
  api: 'the admin API',
  auto: 'auto',
};

export function composeAdoption(options: AdoptionOptions): FenceAdoption {
  const { clock, context, gossip } = options;
  const { config } = options.keeper;
  const { memory, adoption, name, label } = config();
  const before = options.stateFile?.ringOf(name, label) ?? NO_RING;
  const own = createOwnAddresses(config().mode, options.network, clock.now);
  const admission = admissionOf(options);
  const intervalMs = () =>
    askIntervalMs(adoption.probeIntervalMs, machine.stage(), options.keeper.incoming(), gossip?.size());
  const probes = createProbes(
    { ...options, spoke: before.transport },
    {
      intervalMs,
      targets: () => evidence.targets(),
      pingTargets: () => evidence.pingTargets(),
    },
  );
  const ready = createReadyWatch(options.isReady, clock.now);
  const evidence = composeEvidence({
    memory,
    probeIntervalMs: intervalMs,
    stage: () => machine.stage(),
    // A reload may change the stage and the dialects together. The new stage is judged by the new dialects.
    dialects: () => options.keeper.incoming().dialects,
    settings: () => ({ ...policyOf(options.keeper.incoming()), quarantine: options.keeper.incoming().quarantine }),
    readySinceMs: ready.sinceMs,
    admission: context.admission,
    now: clock.now,
    gossip,
    peers: context.peers,
    dns: admission,
    probe: probes.prober.report,
    fence: ({ address, name }) => probes.fleet.report(address, name),
    fenceAsked: (address) => options.adminPort === 0 || probes.fleet.asked(address),
    local: own,
    marks: () => marksReport(config().mode, options.unmarked(), own),
    sealedWithoutKeys: () => appSeals(context) === true && context.payload.keyring() === undefined,
  });
  const identity = composeIdentity(options, {
    before,
    admission,
    evidence,
    probes,
    own,
    stage: () => machine.stage(),
  });
  const logFallbacks = watchFallbacks(config().name, evidence, options);
  const tellHold = keepHoldCurrent(evidence, options);
  const machine = createMachine(options, evidence, probes.fleet);
  const starter = options.first.starting ? startFromPeers(options, machine, admission, probes.fleet, own) : undefined;
  /** Open questions about each address. `answered` ends the wait of all its frames, so it is called after the last answer. */
  const asking = new Map<string, number>();
  return {
    machine,
    admission,
    evidence,
    ask(peer) {
      starter?.seen(peer);
      const { address } = peer;
      asking.set(address, (asking.get(address) ?? 0) + 1);
      void Promise.all([identity.ask(peer), starter?.ended()]).then(() => {
        starter?.look();
        const others = (asking.get(address) ?? 1) - 1;
        if (others > 0) asking.set(address, others);
        else {
          asking.delete(address);
          options.answered(address);
        }
      });
    },
    peerStages: () => probes.fleet.first(admission.listed().filter((address) => !own.has(address))),
    joinsWithoutKeys: identity.joinsWithoutKeys,
    watchPeers() {
      logFallbacks();
      tellHold();
      void ready.look(stageAbove(machine.stage()) !== undefined && !namesOthers(evidence.evidence()));
      if (machine.climbedAlone()) {
        // The app may only have been slow to join a ring that is at another stage. So the fences of its first peers are still asked.
        const dialled = context.peers
          .records(clock.now())
          .filter(({ lastSentMs, address }) => lastSentMs > 0 && !own.has(address));
        for (const { address } of dialled) starter?.seen({ address, reached: true });
      }
      return identity.findStrangers();
    },
    start() {
      logStart(options, machine);
      if (!machine.starting()) void options.stateFile?.save(name, label, machine.stage());
      admission.start((rules) => {
        void options.setRules({ admission: rules });
        starter?.look();
      });
      identity.start();
      probes.prober.start();
      probes.fleet.start();
      machine.start();
    },
    stop() {
      identity.stop();
      machine.stop();
      starter?.stop();
      probes.prober.stop();
      probes.fleet.stop();
      admission.stop();
    },
  };
}

/** Members at the app's own address are reached over lo, where nothing is marked or held. */
function marksReport(
  mode: FenceConfig['mode'],
  unmarked: readonly string[] | undefined,
  own: OwnAddresses,
): MarksReport | undefined {
  if (mode.kind !== 'transparent' || unmarked === undefined) return undefined;
  return { whenDown: mode.whenDown, unmarked: new Set(unmarked.filter((address) => !own.has(address))) };
}

/** Makes a function that puts the known addresses into the rules whenever they have changed, if the kernel passes members while the fence is away. */
function keepHoldCurrent(evidence: FenceEvidence, { keeper, setRules }: AdoptionOptions): () => void {
  let told: KnownAddresses | undefined;
  return () => {
    const { mode } = keeper.config();
    if (mode.kind !== 'transparent' || mode.whenDown === 'closed') return;
    const addresses = evidence.knownAddresses();
    if (!isDeepStrictEqual(addresses, told)) void setRules({ addresses });
    told = addresses;
  };
}

function admissionOf({ keeper, clock, gossip, context, lookup }: AdoptionOptions): FenceAdmission {
  const config = keeper.config();
  return new FenceAdmission({
    config,
    refreshMs: config.adoption.dnsRefreshMs,
    // Members are asked before the app's frames leave for them, which only a transparent fence sees, and by the names that only inspection knows.
    asksMembers: config.mode.kind === 'transparent' && gossip !== undefined,
    gossip,
    lookup,
    clock,
    absolve(address) {
      const bytes = parseAddress(address);
      if (bytes !== undefined) context.peers.clearForeign(bytes, context.now());
    },
    onFault: context.onFault,
  });
}

function createMachine(options: AdoptionOptions, evidence: FenceEvidence, fleet: Fleet): OwnedStageMachine {
  const { keeper, first, say, stateFile, context } = options;
  const { name, label, auto, adoption } = keeper.config();
  return createStageMachine({
    clock: options.clock,
    start: first,
    starting: first.starting,
    auto,
    settleMs: adoption.settleMs,
    random: Math.random,
    bounds: keeper.incoming,
    step: evidence.step,
    isAlone: () => evidence.situation().alone,
    async refresh() {
      await fleet.refresh();
      evidence.renew();
    },
    // Stage and policy change together, so that no frame is decided by a new stage and old dialects.
    apply: (stage) => options.setRules({ stage, starting: false, policy: policyOf(keeper.incoming()) }),
    keep: (stage) => stateFile?.save(name, label, stage) ?? Promise.resolve(),
    onChange(change) {
      const { from, to, origin, force, by } = change;
      say('warn', changeText(change), { from, to, origin, force, by, readiness: change.step?.readiness });
      warnWithoutRules(to, context, say);
    },
    onWaits: (text) => say('info', text === undefined ? 'auto waits for nothing any more' : `auto waits: ${text}`),
  });
}

function warnWithoutRules(stage: Stage, context: FenceContext, say: Say): void {
  if (stage === 'observe' || context.admission().hasRules) return;
  say('warn', `NO ADMISSION RULES at stage ${stage}: everyone is admitted`);
}

function logStart({ say, first, context }: AdoptionOptions, machine: OwnedStageMachine): void {
  const stage = machine.stage();
  if (machine.starting()) {
    say('info', 'stage not known yet: once the app speaks, the fences of the first peers are asked', {
      starting: true,
    });
    return;
  }
  const replaced = first.wanted === stage ? '' : `, which says ${first.wanted}: that cannot be here`;
  say('info', `stage ${stage} from ${ORIGIN_TEXT[machine.origin()]}${replaced}`, { stage, origin: machine.origin() });
  warnWithoutRules(stage, context, say);
}

function startFromPeers(
  { clock, keeper, context, foundRunning }: AdoptionOptions,
  machine: OwnedStageMachine,
  admission: FenceAdmission,
  fleet: Fleet,
  own: OwnAddresses,
): Starter {
  return createStarter({
    clock,
    waitMs: keeper.config().adoption.strangerWaitMs,
    foundRunning,
    bounds: keeper.incoming,
    listed: () => admission.listed(),
    mayAsk: (address) => !own.has(address) && context.admission().admits(address),
    first: fleet.first,
    begin: machine.begin,
  });
}

/** While no higher stage is possible, no step waits for the members' answers, and they are asked this many times less often. */
const NO_STEP_FACTOR = 6;

/** Members that are asked within one `probeInterval`. Every fence asks every member, so a larger ring takes longer instead of more CPU. */
const MEMBERS_PER_INTERVAL = 1_000;

/** How often a fence at `stage` asks each of `members`, ms. `bounds`: the stages that it can be at. */
export function askIntervalMs(probeIntervalMs: number, stage: Stage, bounds: StageBounds, members = 0): number {
  const next = stageAbove(stage);
  const hasStep = next !== undefined && impossible(next, bounds) === undefined;
  return probeIntervalMs * Math.max(hasStep ? 1 : NO_STEP_FACTOR, members / MEMBERS_PER_INTERVAL);
}

/** How old an answer may be that fences share, as a part of the time between two questions. */
const SHARED_PART = 0.8;

interface ProbesOptions
  extends Pick<
    AdoptionOptions,
    'keeper' | 'clock' | 'context' | 'streams' | 'network' | 'gossip' | 'isPod' | 'adminPort' | 'counterBuffers'
  > {
  readonly sharedAnswers?: SharedAnswers | undefined;
  /** As in PingerOptions. */
  readonly spoke?: RingMemory['transport'];
}

export type Probes = ReturnType<typeof createProbes>;

/** Creates what asks all members periodically: `prober` sends labelled pings, `fleet` asks the admin APIs of their fences. Neither is started. */
export function createProbes(
  options: ProbesOptions,
  { intervalMs, targets, pingTargets }: Pick<FenceEvidence, 'targets' | 'pingTargets'> & { intervalMs(): number },
) {
  const { keeper, clock, context, gossip, streams, network, counterBuffers, adminPort } = options;
  const { mode, encryption } = keeper.config();
  const admits = (address: string) => context.admission().admits(address);
  const pinger = createPinger({
    config: {
      mode,
      encryption,
      get dialects() {
        return keeper.config().dialects;
      },
    },
    context,
    streams,
    clock,
    network,
    counterBuffers,
    transportBefore: options.spoke,
  });
  const askAdmin = createAdminAsker({ network, port: adminPort });
  const scope = Buffer.from(context.label).toString('hex');
  // A little less than the time to the next question, so that the fence that asks next asks anew.
  const share = options.sharedAnswers?.of(scope, () => SHARED_PART * intervalMs()) ?? askAlone;
  const prober = createProber({
    clock,
    intervalMs,
    targets: pingTargets,
    isGone({ name }) {
      const state = name === undefined ? undefined : gossip?.stateOf(name);
      return state === 'dead' || state === 'left';
    },
    pinger,
    share,
    onOwn(address) {
      const bytes = parseAddress(address);
      if (bytes !== undefined) context.peers.learn(bytes, 'own', context.now());
    },
  });
  const fleet = createFleet({
    clock,
    intervalMs,
    ask: askAdmin,
    share,
    label: context.label,
    targets: () => (adminPort === 0 ? [] : targets()),
    admits: (address) => adminPort !== 0 && (admits(address) || options.isPod?.(address) === true),
  });
  return { prober, fleet, pinger, askAdmin };
}

/**
 * Makes a function that logs peers that fell back from the own label to none, and those that left DNS while the app goes on sending to them. Each can be
 * seen until the peer sends the label again, so none is missed.
 */
function watchFallbacks(
  fence: string,
  evidence: Pick<FenceEvidence, 'fallbacks' | 'leftDns'>,
  { clock, keeper, say }: AdoptionOptions,
): () => void {
  const words = () => LEFT[listingOf(keeper.config().dns)];
  const fallen = createPeerLog(
    fence,
    () => FELL_BACK,
    (fields, message) => say('warn', message, fields),
  );
  // No warning, because every restart of a pod looks like this for a while.
  const left = createPeerLog(fence, words, (fields, message) => say('info', message, fields));
  return () => {
    fallen.look(evidence.fallbacks(), clock.now());
    left.look(evidence.leftDns(), clock.now());
  };
}
