/** Builds one fence from its configuration: the rules for frames, the data path that carries them, inspection and adoption. */
import type { NotedFrame } from '../adoption/readiness/rejected-traffic.ts';
import type { SharedAnswers } from '../adoption/shared-answers.ts';
import { type FirstStage, firstStage } from '../adoption/starter.ts';
import type { StateFile } from '../adoption/state-file.ts';
import type { FenceConfig, ListenMode } from '../config/resolve.ts';
import { type FenceTls, openCertificates } from '../config/secrets/certificates.ts';
import type { Lookup } from '../discovery/lookup.ts';
import { BoundedTable } from '../gossip/bounded.ts';
import { NO_PODS_LISTED, type OtherPod, type OtherPodsEvidence, trackOtherPods } from '../gossip/merge/other-pods.ts';
import { createPeerTable, MEMORY, type PeerHandle, type PeerTable, peerTableBytes } from '../gossip/peers.ts';
import type { GossipView } from '../gossip/view.ts';
import { COUNTER_BYTES, createCounters } from '../policy/counters.ts';
import { type Clock, monotonicNow } from '../process/clock.ts';
import { parseAddress } from '../protocol/address.ts';
import type {
  Absence,
  Cut,
  DataPath,
  Fault,
  FenceContext,
  FenceRules,
  Rejection,
  UnclearPeer,
} from '../proxy/engine.ts';
import type { InspectionScheduler } from '../proxy/inspection/scheduler.ts';
import { isAboutPeer } from '../proxy/judge.ts';
import type { ListenPath } from '../proxy/listen/listen.ts';
import { type Network, OWN_NETWORK } from '../proxy/network.ts';
import { canAsk, createTimedPendingFrames, type TimedPendingFrames } from '../proxy/pending-frames.ts';
import { type FenceState, otherPortsNote } from '../telemetry/fence-state.ts';
import { createRecentRejections, type RecentRejections } from '../telemetry/recent-rejections.ts';
import { composeAdoption, type FenceAdoption } from './adoption.ts';
import type { Engines } from './engines.ts';
import { composeInspection, type FenceInspection } from './inspection.ts';
import { type ConfigKeeper, createConfigKeeper, createReconfigure, type Reconfigure } from './reconfigure.ts';
import { createRulesKeeper, type RulesChange, type RulesKeeper } from './rules.ts';

/** A fence, not started yet. */
export interface Fence<Path extends DataPath = DataPath> extends FenceState {
  readonly context: FenceContext;
  readonly path: Path;
  readonly rejections: RecentRejections;
  readonly inspection: FenceInspection;
  readonly tls: FenceTls;
  readonly adoption: FenceAdoption;
  readonly reconfigure: Reconfigure;
  /** The rules that frames are judged by now. */
  rules(): FenceRules;
  /** Changes the rules from the next frame on. Resolves once the engine's thread uses them too. The caller judges whether the change is safe. */
  setRules(change: RulesChange): Promise<void>;
  /** Stops all parts of the fence. Returns how many streams and sessions that cut. */
  stop(): Promise<Cut>;
}

/** Where a fence reports what happens: the log. Texts are one line, escaped. */
export interface FenceSink {
  rejection(fence: string, rejection: Rejection): void;
  fault(fence: string, fault: Fault): void;
  absence(fence: string, absence: Absence): void;
  /** What a fence does by itself: changes of its stage and of who is admitted. */
  say(fence: string, level: 'info' | 'warn', message: string, fields?: object): void;
  /** Called every few seconds while inspection is on. `ring` has the present merge findings. */
  findings(fence: string, gossip: GossipView, nowMs: number): void;
}

/** What the fences of one process share. */
export interface FenceEnv {
  readonly sink: FenceSink;
  readonly scheduler: InspectionScheduler;
  readonly clock: Clock;
  readonly engines: Engines;
  /** Where stages are kept over a restart; undefined: nowhere. */
  readonly stateFile: StateFile | undefined;
  /** The port of the admin API, here and at every other member; 0: no fence is asked. */
  readonly adminPort: number;
  /** Where the app is. */
  readonly network: Network;
  /** Looks up the names that admit peers. */
  readonly lookup: Lookup;
  /** Whether the address is that of a member of some ring, by the API server: its fence is asked whose it is, admitted or not. */
  readonly isPod?: ((address: string) => boolean) | undefined;
  /** The pods of other rings than `cluster`, by the API server. The same array until they change. */
  readonly podsOfOtherRings?: (cluster: string) => readonly OtherPod[];
  /** What fences of one ring in this process may ask once for all of them. */
  readonly sharedAnswers?: SharedAnswers;
  /** Whether the app gossiped before the fence came; without it, it is taken for a new one. */
  readonly foundRunning?: boolean;
}

/**
 * Composes the fence that `config` describes. Rejects with a FileError when its files cannot be read, and with a
 * StartError when this process cannot have its engine.
 */
export async function composeFence(config: FenceConfig, env: FenceEnv): Promise<Fence> {
  // Both at once: the engine's thread takes a while to start.
  const [core, { linux, why }] = await Promise.all([createCore(config, env), env.engines.choose(config)]);
  const { mode, floodPacketsPerSecond } = config;
  const { streams } = core.tls;
  if (mode.kind === 'listen') {
    const { ListenPath } = await import('../proxy/listen/listen.ts');
    const { listen, app } = mode;
    const flood = {
      packetsPerSecond: floodPacketsPerSecond,
      rules: core.rules.rules,
      counterBuffer: core.counterBuffer,
    };
    return assemble(config, core, new ListenPath(core.context, { listen, app, streams, flood }), why, env);
  }
  if (linux === undefined) throw new TypeError('a transparent fence needs the Linux engine');
  const { createTransparentPath } = await import('../proxy/transparent/transparent.ts');
  const { kind: _kind, whenDown, dscpMarks, ...ports } = mode;
  // Nobody has asked a gateway to come into a pod, so at `observe` it never cuts one off.
  const hold = { whenDown, dscpMarks, opensAtObserve: whenDown !== 'closed' || env.network !== OWN_NETWORK };
  const worker = {
    label: config.label,
    peersBuffer: core.peersBuffer,
    peers: config.memory,
    rules: core.rules.rules,
    ask: (peer: UnclearPeer) => core.adoption.ask(peer),
    waits: waitLimitsOf(config),
    floodPacketsPerSecond,
    payload: core.inspection.rules,
    queues: core.inspection.queues,
    inspect: core.inspection.inspect,
  };
  return assemble(
    config,
    core,
    createTransparentPath(core.context, { ...ports, hold, network: env.network, streams, worker }, linux),
    why,
    env,
  );
}

/** Composes a listen fence for an app of this process, which sends through the fence too (outboundPacket, outboundStream). */
export async function composeInsideFence(
  config: FenceConfig & { readonly mode: ListenMode },
  env: FenceEnv,
): Promise<Fence<ListenPath>> {
  const core = await createCore(config, env);
  const { ListenPath } = await import('../proxy/listen/listen.ts');
  const { listen, app } = config.mode;
  const path = new ListenPath(core.context, { listen, app, streams: core.tls.streams });
  return assemble(config, core, path, 'the app runs in this process', env);
}

function assemble<Path extends DataPath>(
  { name }: FenceConfig,
  core: Core,
  path: Path,
  engineReason: string,
  { sink, clock, stateFile, adminPort, network, lookup, isPod, sharedAnswers, foundRunning = false }: FenceEnv,
): Fence<Path> {
  const { keeper, context, inspection, tls, rules, rejections } = core;
  const { gossip } = inspection;
  const counterBuffers = () => [core.counterBuffer, ...path.counterBuffers()];
  const setRules = (change: RulesChange) => {
    rules.change(change);
    return path.rulesChanged();
  };
  const adoption = composeAdoption({
    keeper,
    first: core.first,
    clock,
    stateFile,
    adminPort,
    context,
    gossip,
    streams: tls.streams,
    network,
    lookup,
    isPod,
    sharedAnswers,
    foundRunning,
    say: (level, message, fields) => sink.say(name, level, message, fields),
    counterBuffers,
    async isReady() {
      const why = await path.notReady();
      return why.path.length + why.app.length === 0;
    },
    setRules,
    answered: (address) => path.answered(address),
    unmarked: () => path.unmarked?.(),
  });
  core.adoption.ask = adoption.ask;
  core.adoption.readGossip = () => adoption.admission.readGossip();
  core.adoption.namedBy = (address) => adoption.admission.namedBy(address);
  core.adoption.noteRejection = adoption.evidence.noteRejection;
  rules.change({ admission: adoption.admission.rules() });
  const logOtherPorts = watchOtherPorts(core, (note) => sink.say(name, 'warn', note, { finding: 'port_not_fenced' }));
  const tellFindings = async () => {
    logOtherPorts();
    await adoption.watchPeers();
    if (gossip !== undefined) sink.findings(name, gossip, monotonicNow());
  };
  inspection.start(
    () => path.payloadRulesChanged(),
    () => void tellFindings(),
  );
  tls.start();
  return {
    get config() {
      return keeper.config();
    },
    context,
    path,
    engineReason,
    rejections,
    inspection,
    tls,
    adoption,
    reconfigure: createReconfigure({ keeper, ...adoption, setRules }),
    rules: rules.rules,
    setRules,
    counterBuffers,
    async stop() {
      adoption.stop();
      inspection.stop();
      tls.stop();
      const cut = await path.stop();
      core.pendingFrames.stop();
      return cut;
    },
  };
}

/** How often members on other ports are logged while there are any, ms. */
const OTHER_PORTS_EVERY_MS = 10 * 60_000;

function watchOtherPorts({ keeper, context, inspection }: Core, warn: (note: string) => void): () => void {
  let dueMs = 0;
  return () => {
    if (context.now() < dueMs) return;
    for (const note of otherPortsNote({ config: keeper.config(), context, inspection })) {
      dueMs = context.now() + OTHER_PORTS_EVERY_MS;
      warn(note);
    }
  };
}

/** The parts of a fence that are created before its data path, in both modes. */
interface Core {
  readonly context: FenceContext;
  readonly rejections: RecentRejections;
  readonly inspection: FenceInspection;
  readonly tls: FenceTls;
  readonly counterBuffer: SharedArrayBuffer;
  readonly peersBuffer: SharedArrayBuffer;
  readonly keeper: ConfigKeeper;
  readonly rules: RulesKeeper;
  readonly first: FirstStage;
  readonly pendingFrames: TimedPendingFrames;
  /** What the data path calls of adoption. Adoption is created after the data path, so these do next to nothing until `assemble` sets them. */
  readonly adoption: {
    ask(peer: UnclearPeer): void;
    readGossip(): void;
    namedBy: OtherPodsEvidence['namedBy'];
    noteRejection(rejection: NotedFrame): void;
  };
}

/** Rejects with a FileError when a file of the fence cannot be read. */
export async function createCore(
  config: FenceConfig,
  { sink, scheduler, stateFile, network, podsOfOtherRings }: FenceEnv,
): Promise<Core> {
  const peersBuffer = new SharedArrayBuffer(peerTableBytes(config.memory.peers));
  const counterBuffer = new SharedArrayBuffer(COUNTER_BYTES);
  const rejections = createRecentRejections({ windowMs: config.memory.windowMs });
  const keeper = createConfigKeeper(config);
  const first = firstStage(config, stateFile);
  const rules = createRulesKeeper(config, first);
  const peers = createPeerTable(peersBuffer, config.memory);
  const onFault = (fault: Fault) => sink.fault(config.name, fault);
  const adoption: Core['adoption'] = {
    ask: (_peer: UnclearPeer) => {},
    readGossip: () => {},
    // The first admission rules have the configured CIDRs alone.
    namedBy: (address) => (rules.admission().hasRules && rules.admission().admits(address) ? 'cidr' : undefined),
    noteRejection: (_rejection: NotedFrame) => {},
  };
  const isObserving = () => rules.rules().policy.stage === 'observe';
  const otherPods = trackOtherPods({
    listed: () => (keeper.config().stripsOtherRings && podsOfOtherRings?.(config.cluster)) || NO_PODS_LISTED,
    isObserving,
    revision: () => rules.admission().revision,
    namedBy: (address) => adoption.namedBy(address),
    ownLabelMs(address) {
      const bytes = parseAddress(address);
      return bytes === undefined ? 0 : peers.ownLabelMs(bytes);
    },
  });
  const inspection = await composeInspection({
    config,
    scheduler,
    network,
    now: monotonicNow,
    proven: provenBy(peers),
    // At observe quarantine changes nothing, and a reload that turns it on together with accept must be judged with it.
    quarantine: () => (isObserving() ? keeper.incoming() : keeper.config()).quarantine,
    otherPods: () => otherPods(monotonicNow()),
    graceMs: () => keeper.config().graceMs,
    mayChange: () => !isObserving(),
    onExcerpt: (source, text) => rejections.excerpt(source, text),
    onFault,
  });
  const tls = await openCertificates(config, monotonicNow, onFault);
  const pendingFrames = createTimedPendingFrames({
    canAsk: () => canAsk(rules.rules().admission),
    starting: () => rules.rules().starting,
    ask: (peer) => adoption.ask(peer),
    now: monotonicNow,
    ...waitLimitsOf(config),
  });
  const context: FenceContext = {
    name: config.name,
    label: config.label,
    snapshot: rules.snapshot,
    admission: rules.admission,
    starting: () => rules.rules().starting,
    pendingFrames,
    peers,
    counters: createCounters(counterBuffer),
    payload: inspection.payload,
    now: monotonicNow,
    onRejection(rejection) {
      // Gossip may have said meanwhile that several members share the address.
      if (isAboutPeer(rejection.reason)) adoption.readGossip();
      const unlisted = rejection.reason === 'peer_not_admitted' && rules.admission().awaitsDns(rejection.peer.address);
      const told = unlisted ? { ...rejection, unlisted } : rejection;
      rejections.note(told);
      adoption.noteRejection(told);
      sink.rejection(config.name, told);
    },
    onLabelOverMtu: (datagram) =>
      adoption.noteRejection({ ...datagram, direction: 'outbound', labelState: 'none', reason: 'label_over_mtu' }),
    onAbsence: (absence) => sink.absence(config.name, absence),
    onFault,
  };
  return {
    context,
    rejections,
    inspection,
    tls,
    counterBuffer,
    peersBuffer,
    keeper,
    rules,
    first,
    pendingFrames,
    adoption,
  };
}

/** How long frames of unknown peers may wait, and how many bytes of them. */
function waitLimitsOf({ adoption }: FenceConfig): { readonly waitMs: number; readonly bytesMax: number } {
  return { waitMs: adoption.strangerWaitMs, bytesMax: adoption.strangerWaitBytes };
}

/** Addresses whose place in the table of peers is remembered. */
const PROVEN_KEPT = 256;

/** Returns a function that tells whether an address (text) lately showed the own label. Inspection calls it twice for each alive message, so places in the table are remembered. */
function provenBy(peers: PeerTable): (address: string, nowMs: number) => boolean {
  const found = new BoundedTable<PeerHandle>(PROVEN_KEPT);
  const find = (address: string): PeerHandle | undefined => {
    const bytes = parseAddress(address);
    if (bytes === undefined) return undefined;
    const peer = peers.handle(bytes, 0);
    found.put(address, peer, false);
    return peer;
  };
  return (address, nowMs) => {
    const peer = found.get(address) ?? find(address);
    return peer !== undefined && (peer.memory(nowMs) & MEMORY.proven) !== 0;
  };
}
