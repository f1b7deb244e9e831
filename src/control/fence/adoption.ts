/**
 * Assembles the rollout logic of one fence: its allowlist, the probes of other members, and the stage machine, which
 * uses the probe results to check each step.
 */

import { memoize } from '../../base/process/memoize.ts';
import { countTls } from '../../core/policy/counters.ts';
import { listingOf } from '../../core/policy/source.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import { shellWord } from '../../core/protocol/codec/text.ts';
import { type FenceConfig, ringIdOf } from '../../inputs/config/resolve.ts';
import { FenceAdmission } from '../../inputs/discovery/admission.ts';
import { lacksKeys } from '../../proxy/app.ts';
import type { UnclearPeer } from '../../proxy/contract.ts';
import type { ManualStep } from '../adoption/manual-step.ts';
import { stageSettingOf } from '../adoption/missed-command.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { autoWaitMs } from '../adoption/readiness/fully-fenced.ts';
import { listsOtherMembers } from '../adoption/readiness/single-member.ts';
import { hasOtherLabel, type MarksReport } from '../adoption/readiness/situation.ts';
import { type StageOrigin, stageAbove, whyManualStepNeeded } from '../adoption/stage-guard.ts';
import { changeText, createStageMachine, type OwnedStageMachine } from '../adoption/stages.ts';
import type { RingMemory } from '../adoption/state-format.ts';
import { IsolationWatch } from '../identity/isolated-app.ts';
import { portsByAddress } from '../identity/member-ports.ts';
import type { MissingMember } from '../identity/missing-members.ts';
import { createPeerLog, LABEL_LOST_WORDS, STALE_DESTINATION_WORDS } from '../telemetry/log/ring-log.ts';
import { composeEvidence, type FenceEvidence, watchGrowth } from './evidence.ts';
import { composeIdentity, type FenceIdentity } from './identity.ts';
import { createOwnAddresses, type OwnAddresses } from './own-addresses.ts';
import { Pace } from './pace.ts';
import type { FenceParts } from './parts.ts';
import { createProbes, type Probes } from './probes.ts';
import { createReadyWatch } from './ready-watch.ts';
import { applyRules, policyOf } from './rules.ts';
import { StageLearning } from './stage-learning.ts';
import { guardsOutbound } from './state.ts';
import { largeStateOf } from './state-size.ts';
import { interceptedPorts, listedOnUnfencedPorts } from './unfenced-ports.ts';
import { UnusedPort } from './unused-port.ts';

export interface FenceAdoption {
  readonly machine: OwnedStageMachine;
  readonly admission: FenceAdmission;
  readonly evidence: FenceEvidence;
  readonly identity: FenceIdentity;
  readonly probes: Probes;
  readonly own: OwnAddresses;
  readonly loneApp: IsolationWatch;
  readonly unusedPort: UnusedPort;
  readonly learning: Pick<StageLearning, 'isRecovering'>;
  portAt(address: string): number;
  /**
   * Identifies an unknown peer. Meanwhile the data path buffers the peer's frames. When the lookup is done, this calls
   * the data path's `answered` method to release them.
   */
  lookUpPeer(peer: UnclearPeer): void;
  /**
   * Called every few seconds. Logs the peers that have stopped sending the cluster label, and pings missing members. If
   * a member may be foreign, this method pings that member and queries its fence. Resolves once every ping and query
   * has been answered or has timed out.
   */
  watchPeers(): Promise<void>;
  /** Asks the fences of a few listed peers for their stages. Has a timeout and never rejects. */
  peerStages(): Promise<readonly Stage[]>;
  /** Queries the other members' fences again (`Fleet.recheck`), and updates the evidence with their responses. */
  recheckFences(): Promise<boolean>;
  /** Returns the addresses that DNS lists, but at which gossip has no alive member. */
  missing(): readonly MissingMember[];
  start(): void;
  stop(): void;
}

const ORIGIN_TEXT: Readonly<Record<StageOrigin, string>> = {
  config: 'the configuration',
  state_file: 'the state file',
  peers: "the peers' fences",
  default: 'the default for a new fence',
  api: 'the admin API',
  auto: 'auto',
  ring: 'the leader',
};

/** `before` is the ring data from the state file. */
export function composeAdoption(parts: FenceParts, admission: FenceAdmission, before: RingMemory): FenceAdoption {
  const { context, env, settings, path } = parts;
  const { clock } = env;
  const { gossip } = parts.inspection;
  const { memory, adoption, mode } = settings.current;
  const own = createOwnAddresses(mode, env.network, clock.now);
  const pace: Pace = new Pace({
    ...adoption,
    now: clock.now,
    stage: () => machine.stage(),
    members: () => Math.max(gossip?.size() ?? 0, admission.listed().length),
    isResting: parts.rest.isResting,
    isStepAwaited() {
      const next = stageAbove(machine.stage());
      const goal = parts.ring.leader.targetStage();
      return (
        next !== undefined && goal !== undefined && !isBelow(goal, next) && evidence.step(next).readiness === 'safe'
      );
    },
  });
  const probes = createProbes(parts, {
    transportBefore: before.transport,
    pace,
    own,
    stage: () => machine.stage(),
    stageSinceMs: () => machine.sinceMs(),
    targets: () => evidence.targets(),
    firstBlocker: () => evidence.firstBlocker(),
    pingTargets: () => evidence.pingTargets(),
    onAnswer: (answer) => learning.noteAnswer(answer),
  });
  const ready = createReadyWatch(path, clock.now);
  const listedPortAt = (address: string) =>
    admission.listedPortAt(address, [own.port, ...interceptedPorts({ config: settings.current, env })]);
  // Anyone can send TLS, so inbound connections count only if the fence does not see the app's own.
  const tlsDirection = guardsOutbound(settings.current) ? 'outbound' : 'inbound';
  const lastTlsMs = watchGrowth(() => countTls(parts.counterBuffers(), tlsDirection), clock.now, 0);
  const whyTlsUnread = (): string | undefined => parts.tls.whyUnread(machine.stage());
  const evidence = composeEvidence({
    memory,
    probeIntervalMs: pace.intervalMs,
    answersKeptMs: pace.responseTtlMs,
    isResting: parts.rest.isResting,
    stage: () => machine.stage(),
    // A reload may change the stage and the label modes (which frames carry the label) together, so the new stage is
    // checked against the new modes.
    labelModes: () => parts.labels.of(settings.incoming),
    settings: () => ({ ...incomingPolicy(parts), quarantine: settings.incoming.quarantine }),
    readySinceMs: ready.sinceMs,
    admission: context.admission,
    now: clock.now,
    gossip,
    peers: context.peers,
    dns: admission,
    listedPortAt,
    probe: probes.prober.report,
    fence: ({ address, name }) => probes.fleet.report(address, name),
    wasFenceQueried: (address) => env.adminPort === 0 || probes.fleet.asked(address),
    local: own,
    marks: () => marksReport(mode, path.unmarked?.(), own),
    followedStages: () => (unusedPort.isUnused() ? unusedPort.ringStages() : undefined),
    sealedWithoutKeys: () => lacksKeys(context),
    hasWrongKeys: parts.inspection.keysMismatch,
    oversizeState: () => largeStateOf(1, gossip, settings.incoming, clock.now()),
    whyBypassed: () => path.whyBypassed?.(),
    whyTlsUnread,
    tlsWithoutCertificates: () =>
      (settings.current.tls === undefined || whyTlsUnread() !== undefined) && lastTlsMs() > (gossip?.tableMs() ?? 0),
  });
  const memberPorts = memoize((rows: readonly Evidence[]) => portsByAddress(rows, own.port));
  const portAt = (address: string): number =>
    memberPorts(evidence.evidence()).get(address) ?? listedPortAt(address) ?? own.port;
  const machine = createMachine(parts, evidence, probes, () => unusedPort.isUnused());
  const unusedPort: UnusedPort = new UnusedPort(parts, machine, probes.fleet, before);
  const identity = composeIdentity(parts, {
    before,
    admission,
    evidence,
    probes,
    own,
    unusedPort,
    portAt,
    stage: () => machine.stage(),
  });
  const expected = () => admission.expected().filter((address) => !own.has(address));
  const loneApp = new IsolationWatch({
    now: clock.now,
    lastGossipMs: () => (guardsOutbound(settings.current) ? gossip?.heardMs() : undefined),
    expected: () => expected().filter((address) => !evidence.isIdle(address)),
    readySinceMs() {
      // The fence cannot recognise gossip if the gossip has another label, or uses TLS that the fence does not
      // terminate. In those cases, seeing no gossip proves nothing.
      const situation = evidence.situation();
      return hasOtherLabel(situation) || situation.tlsWithoutCertificates?.() === true ? 0 : ready.sinceMs();
    },
    isIsolatedAt: probes.fleet.isIsolatedAt,
  });
  const logPeerChanges = createPeerChangeLogger(parts, evidence);
  const remembered = before.addresses.map(({ address }) => address);
  const learning: StageLearning = new StageLearning(parts, {
    machine,
    admission,
    evidence,
    fleet: probes.fleet,
    own,
    remembered,
  });
  /**
   * The number of pending lookups for each address. The fence buffers an address's frames during a lookup, and calling
   * `answered` releases all of them. So the fence waits for the address's last lookup before it makes that call.
   */
  const pendingLookups = new Map<string, number>();
  return {
    machine,
    admission,
    evidence,
    identity,
    probes,
    own,
    loneApp,
    unusedPort,
    learning,
    portAt,
    lookUpPeer(peer) {
      const { address } = peer;
      pendingLookups.set(address, (pendingLookups.get(address) ?? 0) + 1);
      void Promise.all([learning.noteWaitingFrame(peer), identity.lookUp(peer)]).then(([mayRelease]) => {
        learning.querySources();
        const others = (pendingLookups.get(address) ?? 1) - 1;
        if (others > 0) pendingLookups.set(address, others);
        else {
          pendingLookups.delete(address);
          if (mayRelease || !machine.starting()) path.answered(address);
        }
      });
    },
    async peerStages() {
      const answers = await probes.fleet.queryStages(expected());
      return answers.filter(({ status }) => status !== 'starting').map(({ stage }) => stage);
    },
    async recheckFences() {
      const hasNewAnswers = await probes.fleet.recheck();
      if (hasNewAnswers) evidence.invalidate();
      return hasNewAnswers;
    },
    missing: identity.missing.all,
    watchPeers() {
      logPeerChanges();
      void unusedPort.tick();
      void identity.missing.poll();
      const leavers = evidence.leaversNeedingLabelProof();
      if (leavers.size > 0) void probes.prober.refresh(leavers);
      const mayAdvanceAlone = stageAbove(machine.stage()) !== undefined && !listsOtherMembers(evidence.evidence());
      void ready.poll(mayAdvanceAlone || loneApp.isQuiet());
      loneApp.tick();
      if (machine.starting() && path.appUp() === true) {
        // The app's connections to these peers bypass the fence, so no frame would make it ask for their stage.
        for (const { address } of listedOnUnfencedPorts({ config: settings.current, env }, evidence.evidence()))
          void learning.noteWaitingFrame({ address, reached: true });
      }
      return identity.findForeignMembers();
    },
    start() {
      logStart(parts, machine);
      if (!machine.starting()) void saveStage(parts, machine.stage(), machine.manualStep(), machine.isProvisional());
      admission.start((rules) => {
        void applyRules(parts, { admission: rules });
        learning.querySources();
      });
      identity.start();
      probes.prober.start();
      probes.fleet.start();
      machine.start();
      learning.start();
    },
    stop() {
      identity.stop();
      machine.stop();
      learning.stop();
      probes.prober.stop();
      probes.pinger.stop();
      probes.fleet.stop();
      admission.stop();
    },
  };
}

/**
 * Returns the addresses from which no DSCP marks arrive, or undefined if that is unknown. The app's own addresses are
 * left out, because members at those addresses are reached over loopback. Loopback traffic has no DSCP marks, and
 * bypasses the kernel fallback.
 */
function marksReport(
  mode: FenceConfig['mode'],
  unmarked: readonly string[] | undefined,
  own: OwnAddresses,
): MarksReport | undefined {
  if (mode.kind !== 'transparent' || unmarked === undefined) return undefined;
  return { whenDown: mode.whenDown, unmarked: new Set(unmarked.filter((address) => !own.has(address))) };
}

export function composeAdmission(
  parts: Pick<FenceParts, 'ring' | 'env' | 'settings' | 'inspection' | 'context'>,
): FenceAdmission {
  const { ring, env, context } = parts;
  const { gossip } = parts.inspection;
  const config = parts.settings.current;
  const { clock, podRecords } = env;
  return new FenceAdmission({
    config,
    refreshMs: config.adoption.dnsRefreshMs,
    // Whether the fence can confirm that a member is still at its address before forwarding the app's frames there. To
    // confirm this, the fence pings the member by name. That requires transparent mode, to see the app's outbound
    // frames, and inspection, to learn the names.
    asksMembers: config.mode.kind === 'transparent' && gossip !== undefined,
    gossip,
    discovery: ring.discovery,
    gateway: podRecords && { pods: podRecords, ring: config.cluster },
    clock,
    absolve(address) {
      const bytes = parseAddress(address);
      if (bytes !== undefined) context.peers.clearForeign(bytes, context.now());
    },
    onFault: context.onFault,
  });
}

function createMachine(
  parts: Pick<FenceParts, 'ring' | 'env' | 'settings' | 'log' | 'firstStage' | 'labels' | 'rules' | 'context' | 'path'>,
  evidence: FenceEvidence,
  probes: Probes,
  isUnused: () => boolean,
): OwnedStageMachine {
  const { firstStage: first, settings } = parts;
  const { clock, podUid } = parts.env;
  const { auto, adoption } = settings.current;
  return createStageMachine({
    clock,
    start: first,
    starting: first.starting,
    auto,
    goal: () => settings.current.goal,
    configuredStage: () => (podUid === undefined ? settings.current.stage : undefined),
    settleMs: () => autoWaitMs(evidence.situation(), adoption.settleMs),
    random: Math.random,
    bounds: () => settings.incoming,
    step: (to) => evidence.step(to),
    needsFreshAnswers: evidence.needsFreshAnswers,
    isSingleMember: () => evidence.situation().isSingleMember,
    isUnused,
    hasLeader: () => parts.ring.leader.controlsStage(settings.current.ownStage),
    whyManualStepNeeded: (to) =>
      whyManualStepNeeded(to, evidence.situation(), {
        quarantine: settings.current.quarantine,
        command: `ringfence stage ${to} --fleet --ring ${shellWord(ringIdOf(settings.current))}`,
      }),
    async refresh() {
      await probes.refresh();
      evidence.invalidate();
    },
    // Change the stage and the policy together. Otherwise a frame could be evaluated with the new stage, but with the
    // old rules about which frames carry the cluster label.
    apply(stage) {
      parts.labels.enter(stage);
      return applyRules(parts, { stage, starting: false, policy: incomingPolicy(parts) });
    },
    lastOrder: () => parts.ring.lastOrder(),
    persist: (stage, manualStep, isProvisional) => saveStage(parts, stage, manualStep, isProvisional),
    onChange(change) {
      const { from, to, origin, force, by } = change;
      parts.log('warn', changeText(change), { from, to, origin, force, by, readiness: change.step?.readiness });
      warnWithoutRules(parts, to);
    },
    onWaitReason: (text) =>
      parts.log('info', text === undefined ? 'auto is no longer waiting' : `auto is waiting to enter ${text}`),
  });
}

async function saveStage(
  { env, settings }: Pick<FenceParts, 'env' | 'settings'>,
  stage: Stage,
  manualStep: ManualStep | undefined,
  isProvisional: boolean,
): Promise<void> {
  const { name, label, cluster } = settings.current;
  const setting = stageSettingOf(settings.current);
  await env.stateFile?.save(name, label, stage, manualStep, cluster, { setting, isProvisional });
}

function incomingPolicy({ settings, labels }: Pick<FenceParts, 'settings' | 'labels'>): ReturnType<typeof policyOf> {
  return policyOf(settings.incoming, labels.of(settings.incoming));
}

function warnWithoutRules(parts: Pick<FenceParts, 'log' | 'context'>, stage: Stage): void {
  if (stage === 'observe' || parts.context.admission().hasRules) return;
  parts.log('warn', `NO ALLOWLIST at stage ${stage}: every address is allowed, because admit is not configured`);
}

function logStart(
  parts: Pick<FenceParts, 'log' | 'settings' | 'firstStage' | 'context'>,
  machine: OwnedStageMachine,
): void {
  const first = parts.firstStage;
  const stage = machine.stage();
  if (machine.starting()) {
    parts.log(
      'info',
      "stage not known yet: when the app starts to gossip, the fence will query its peers' fences for their stage",
      {
        starting: true,
      },
    );
    return;
  }
  const replaced =
    first.wanted === stage
      ? ''
      : `; the requested stage was ${first.wanted}, but this fence cannot run at ${first.wanted}`;
  const configured = parts.settings.current.stage;
  const overridden =
    configured === undefined || first.wanted === configured || (machine.manualStep()?.kind ?? 'ended') === 'ended'
      ? ''
      : `; the last ringfence stage command overrides the configured stage ${configured}`;
  const source = first.isInherited ? 'the previous fence' : ORIGIN_TEXT[machine.origin()];
  parts.log('info', `stage ${stage} from ${source}${replaced}${overridden}`, {
    stage,
    origin: machine.origin(),
  });
  warnWithoutRules(parts, stage);
}

/**
 * Returns a function that the caller must run periodically. The function logs addresses that DNS no longer lists, if
 * the app still sends to them. It also logs addresses that have stopped sending our cluster label. Such an address
 * stays on record until it sends the label again, so the function cannot miss it between two runs.
 */
function createPeerChangeLogger(
  { env, settings, log }: Pick<FenceParts, 'env' | 'settings' | 'log'>,
  evidence: FenceEvidence,
): () => void {
  const { name } = settings.current;
  const { clock } = env;
  const words = () => STALE_DESTINATION_WORDS[listingOf(settings.current.sources)];
  const fallen = createPeerLog(
    name,
    () => LABEL_LOST_WORDS,
    (fields, message) => log('warn', message, fields),
  );
  // After every pod restart, the app keeps sending for a while to an address that was removed from DNS. So log this as
  // info, not as a warning.
  const left = createPeerLog(name, words, (fields, message) => log('info', message, fields));
  return () => {
    fallen.logChanges(evidence.labelRegressions(), clock.now());
    left.logChanges(evidence.staleDestinations(), clock.now());
  };
}
