/** One fence. It combines the filtering rules, the data path, gossip inspection and the rollout of stages. */

import { isDeepStrictEqual } from 'node:util';
import { CAUSE_MAX_BYTES } from '../../core/gossip/history/kinds.ts';
import { NO_OTHER_PODS, type OtherPods, trackOtherPods } from '../../core/gossip/merge/other-pods.ts';
import { createPeerTable, type PeerTable, peerTableBytes } from '../../core/gossip/peers.ts';
import { isLabelProofAt } from '../../core/policy/admission.ts';
import { COUNTER_BYTES, createCounters } from '../../core/policy/counters.ts';
import type { AppModes } from '../../core/policy/learned-label.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { FenceConfig, ListenMode } from '../../inputs/config/resolve.ts';
import { type FenceTls, openCertificates } from '../../inputs/config/secrets/certificates.ts';
import { type GossipKeys, openGossipKeys } from '../../inputs/config/secrets/keys.ts';
import { appSeals } from '../../proxy/app.ts';
import type { Cut, DataPath, FailedDial, Fault, FenceContext, Rejection, WorkerOptions } from '../../proxy/contract.ts';
import { isAboutPeer } from '../../proxy/judge.ts';
import { createLabelProofs, type LabelProofs } from '../../proxy/label-proofs.ts';
import type { ListenPath } from '../../proxy/listen/listen.ts';
import { canAsk, createTimedPendingFrames, type TimedPendingFrames } from '../../proxy/pending-frames.ts';
import { endsCommand, stageSettingOf } from '../adoption/missed-command.ts';
import type { FirstStage } from '../adoption/start/first-stage.ts';
import { NO_RING } from '../adoption/state-format.ts';
import { localCauseOf } from '../health/local-faults.ts';
import type { CutOffWatch } from '../identity/cut-off/cut-off.ts';
import type { Neighbours } from '../identity/neighbours.ts';
import { createRecentRejections, type RecentRejections } from '../telemetry/recent-rejections.ts';
import { composeAdmission, composeAdoption, type FenceAdoption } from './adoption.ts';
import { AdvertisedPortCheck } from './advertised-port.ts';
import { FenceApp } from './app.ts';
import { AppLabelWatch } from './app-modes.ts';
import { currentGossip } from './current-gossip.ts';
import { composeCutOffWatch, reportedCutOffs } from './cut-off.ts';
import type { PathParts } from './engines.ts';
import { composeInspection, type FenceInspection } from './inspection.ts';
import { createKernelFallbackSync } from './kernel-fallback-sync.ts';
import { KernelPath } from './kernel-path.ts';
import { NO_LEADER } from './leader.ts';
import { LearnedModes } from './learned-modes.ts';
import { mergeAlarmsOf, mergeWarningsOf } from './merge-findings.ts';
import { composeNeighbours } from './neighbours.ts';
import { isAdvancing } from './pace.ts';
import type { FenceEnv, FenceParts, FenceRing } from './parts.ts';
import { PeerPods } from './peer-pods.ts';
import { admissionSettings, PendingStage } from './reconfigure.ts';
import { composeRepairs, type Repairs } from './repairs.ts';
import { applyRules, FenceRuleSet, policyOf } from './rules.ts';
import { isRingHealthy, ScanThrottle } from './scan-throttle.ts';
import { FenceSettings } from './settings.ts';
import { firstStageOf } from './stage-learning.ts';
import type { FenceState } from './state.ts';
import { SymptomWatch } from './symptoms.ts';
import { createTlsApp } from './tls-app.ts';
import { trackUnfencedStart } from './unfenced-start.ts';
import { UnstoppedPeers } from './unstopped-peers.ts';

interface Secrets {
  readonly keys: GossipKeys;
  readonly tls: FenceTls;
}

type PathInputs = Pick<FenceParts, 'env' | 'settings' | 'rules' | 'inspection'>;
type TimedContext = FenceContext & { readonly pendingFrames: TimedPendingFrames };

export class Fence<Path extends DataPath = DataPath> implements FenceState {
  readonly ring: FenceRing;
  readonly env: FenceEnv;
  readonly settings: FenceSettings;
  readonly log: FenceParts['log'];
  readonly firstStage: FirstStage;
  readonly labels: LearnedModes;
  readonly appLabel: AppLabelWatch;
  readonly app: FenceApp;
  readonly rules: FenceRuleSet;
  readonly rejections: RecentRejections;
  readonly proofs: LabelProofs;
  readonly tls: FenceTls;
  readonly inspection: FenceInspection;
  readonly context: TimedContext;
  readonly adoption: FenceAdoption & FenceState['adoption'];
  readonly symptoms: SymptomWatch;
  readonly unstoppedPeers: UnstoppedPeers;
  readonly rest: ScanThrottle;
  readonly peerPods: PeerPods;
  readonly path: Path;
  readonly engineReason: string;
  readonly counterBuffers: FenceParts['counterBuffers'];
  readonly #advertisedPort: AdvertisedPortCheck;
  readonly #pendingStage = new PendingStage();
  readonly #repairs: Repairs;
  readonly #cutOffs: CutOffWatch;
  readonly #neighbours: Neighbours | undefined;
  readonly #kernelPath: KernelPath;
  readonly #syncKernelFallback: () => void;

  /**
   * Creates the fence that `config` describes. Its sockets stay closed until `start`. Rejects with a FileError if its
   * files cannot be read, and with a StartError if this process cannot run its engine.
   */
  static async create(config: FenceConfig, ring: FenceRing, env: FenceEnv): Promise<Fence> {
    // The engine thread takes a while to start, so read the secret files in the meantime.
    const [secrets, engine] = await Promise.all([openSecrets(config, env), env.engines.choose(config, env.network)]);
    return new Fence(config, ring, env, secrets, engine.why, (parts) => engine.createPath(parts));
  }

  /**
   * Creates a fence for an app that runs in this process. The fence listens on its own port and forwards to the app.
   * The app also sends its traffic through the fence (`outboundPacket`, `outboundStream`).
   */
  static async createInside(
    config: FenceConfig & { readonly mode: ListenMode },
    ring: FenceRing,
    env: FenceEnv,
  ): Promise<Fence<ListenPath>> {
    const secrets = await openSecrets(config, env);
    const { ListenPath } = await import('../../proxy/listen/listen.ts');
    const options = { listen: config.mode.listen, app: config.mode.app, streams: secrets.tls.streams };
    const createPath = ({ context }: PathParts) => new ListenPath(context, options);
    return new Fence(config, ring, env, secrets, 'the app runs in this process', createPath);
  }

  /**
   * Creates the parts in dependency order. Three of them must call parts that are created later: the data path reports
   * frames, inspection reads the allowlist, and the scan throttle watches for changes. Those calls are the callbacks in
   * the `#create` methods below. None of them calls a later part before `inspection.start`.
   */
  private constructor(
    config: FenceConfig,
    ring: FenceRing,
    env: FenceEnv,
    { keys, tls }: Secrets,
    engineReason: string,
    createPath: (parts: PathParts) => Path,
  ) {
    const settings = new FenceSettings(config);
    this.settings = settings;
    this.ring = ring;
    this.env = env;
    this.tls = tls;
    this.engineReason = engineReason;
    this.log = (level, message, fields) => env.sink.log(settings.current.name, level, message, fields);
    this.firstStage = firstStageOf({ ring, env, settings });
    const before = env.stateFile?.ringOf(config.name, config.label) ?? NO_RING;
    // A new pod may have a different label than the previous pod of the same name.
    this.labels = new LearnedModes(settings, this.firstStage.isStoredStateCurrent ? before.app : undefined);
    const rules = new FenceRuleSet(config, this.labels.current, this.firstStage);
    this.rules = rules;
    this.rejections = createRecentRejections({ windowMs: config.memory.windowMs });

    const counterBuffer = new SharedArrayBuffer(COUNTER_BYTES);
    const peersBuffer = new SharedArrayBuffer(peerTableBytes(config.memory.peers));
    const peers = createPeerTable(peersBuffer, config.memory);
    const proofs = createLabelProofs(peers, (address) => !isLabelProofAt(settings.current, rules.admission, address));
    const inspection = this.#createInspection({ env, settings, rules, proofs }, keys);
    const context = this.#createContext({ env, settings, rules, inspection }, peers, counterBuffer);
    const worker = this.#createWorkerOptions({ env, settings, rules, inspection }, peersBuffer);
    const path = createPath({ context, streams: tls.streams, worker, counterBuffer });
    this.proofs = proofs;
    this.inspection = inspection;
    this.context = context;
    this.path = path;
    this.counterBuffers = () => [counterBuffer, ...path.counterBuffers()];

    const { log, firstStage, labels, rejections, counterBuffers } = this;
    const base = { ring, env, tls, settings, log, labels, rules, inspection, context, path, counterBuffers };
    const admission = composeAdmission(base);
    this.appLabel = new AppLabelWatch(base, firstStage.isStoredStateCurrent ? before.labelVerification : undefined);
    this.app = new FenceApp(base);
    this.rest = this.#createRest(base);

    const parts = { ...base, firstStage, rejections, proofs, appLabel: this.appLabel, app: this.app, rest: this.rest };
    const adoption = composeAdoption(parts, admission, before);
    // Repairs retry the joins of cut-off members, and a vetoed retry is a sign that a member is cut off.
    this.#repairs = composeRepairs(parts, adoption, () => this.#cutOffs);
    this.#cutOffs = composeCutOffWatch(parts, adoption, this.#repairs.vetoed);
    this.#neighbours = composeNeighbours(parts, adoption);
    this.#syncKernelFallback = createKernelFallbackSync(parts, adoption.evidence, before);
    this.peerPods = new PeerPods(parts, adoption);
    this.#kernelPath = new KernelPath(parts, adoption);
    this.#advertisedPort = new AdvertisedPortCheck(parts);
    this.symptoms = new SymptomWatch(parts, adoption);
    this.unstoppedPeers = new UnstoppedPeers(parts, admission);
    const { rejoin, withoutKeys, vetoed } = this.#repairs;
    this.adoption = {
      ...adoption,
      rejoin,
      cutOffs: () => reportedCutOffs(parts, adoption, this.#cutOffs, this.symptoms.certificatesChangedMs()),
      lastCutOffMs: () => this.#cutOffs.lastCutOffMs(),
      joinsWithoutKeys: withoutKeys,
      vetoedJoins: vetoed,
      kernelPath: this.#kernelPath,
    };
    rules.change({ admission: admission.rules() });
    inspection.start(
      () => path.payloadRulesChanged(),
      () => void this.#tick(),
    );
    tls.streams.tls?.mirror.watch(createTlsApp(base), env.clock.now);
    tls.start(env.clock);
  }

  get config(): FenceConfig {
    return this.settings.current;
  }

  get labelModes(): AppModes {
    return this.labels.current;
  }

  /** Opens the sockets. Rejects with a StartError, in which case the caller must stop the fence. */
  async start(): Promise<void> {
    // `adoption` starts the DNS lookups. Start it first, so that DNS has been queried by the time the first frame
    // arrives.
    this.adoption.start();
    this.#repairs.start();
    // New rules have no members, and the next tick is seconds away.
    this.app.start(() => {
      this.adoption.evidence.invalidate();
      this.#syncKernelFallback();
    });
    await this.path.start();
  }

  /** Stops all parts of the fence. Returns how many TCP streams and UDP sessions were interrupted. */
  async stop(): Promise<Cut> {
    this.#repairs.stop();
    this.app.stop();
    this.adoption.stop();
    this.inspection.stop();
    this.tls.stop();
    const cut = await this.path.stop();
    this.context.pendingFrames.stop();
    return cut;
  }

  /**
   * Applies the configuration `next`, or returns why the fence cannot enter the stage that `next` asks for. The safety
   * check of a stage change depends on the allowlist. So the allowlist settings are applied first, even if the stage is
   * then refused. With `onlyCheck`, this method stops after the safety check, and applies no other settings.
   */
  async reconfigure(next: FenceConfig, { onlyCheck = false } = {}): Promise<string | undefined> {
    const { admission, machine } = this.adoption;
    const admitted = admissionSettings(next);
    if (!isDeepStrictEqual(admitted, admissionSettings(this.config))) {
      this.settings.current = { ...this.config, ...admitted, installation: next.installation };
      admission.change(admitted);
      await applyRules(this, { admission: admission.rules() });
    }
    const { secondLabel, isLabelShared } = next;
    if (!isDeepStrictEqual(secondLabel, this.config.secondLabel) || isLabelShared !== this.config.isLabelShared) {
      this.settings.current = { ...this.config, secondLabel, isLabelShared };
      await this.#applyPolicy();
    }
    const request = this.#pendingStage.requestFor(next, this.config, machine);
    const [settingBefore, setting] = [stageSettingOf(this.config), stageSettingOf(next)];
    this.settings.pending = next;
    try {
      if (onlyCheck) return request && machine.refusal(request)?.why;
      const answer = request && (await machine.request(request));
      if (answer?.ok === false) return answer.why;
      this.settings.current = next;
    } finally {
      this.settings.pending = undefined;
    }
    // If a user has lowered the stage, turning `auto` on normally lets the fence advance again. A gateway's fence is an
    // exception, because its `auto` setting comes from the Helm chart's values, which apply to many rings. Someone may
    // have lowered one ring's stage to turn off filtering. A change to the shared values must not undo that.
    machine.setAuto(next.auto, this.ring.leader !== NO_LEADER);
    if (setting !== settingBefore) {
      // If the new stage was not requested, a command has overridden it while it was waiting (PendingStage).
      const isChosen = this.env.podUid === undefined && request !== undefined;
      await machine.noteNewSetting(isChosen && endsCommand(settingBefore, setting));
    }
    await this.#applyPolicy();
    return undefined;
  }

  #applyPolicy(): Promise<void> {
    return applyRules(this, { policy: policyOf(this.config, this.labelModes) });
  }

  #createInspection(
    { env, settings, rules, proofs }: Pick<FenceParts, 'env' | 'settings' | 'rules' | 'proofs'>,
    keys: GossipKeys,
  ): FenceInspection {
    const config = settings.current;
    const isObserving = () => rules.current.policy.stage === 'observe';
    const podsIn = env.pods && trackOtherPods(env.pods, proofs.ownLabelMs);
    // Below `enforce`, the peers' fences accept unlabelled gossip, so an unfenced app has already told them everything.
    const mayEnforce = () => rules.current.policy.stage === 'enforce' || rules.current.starting;
    const unfencedApp = trackUnfencedStart(env, () => this.inspection.gossip?.appAddress());
    const otherPods = (): OtherPods => {
      const { stripsOtherRings, cluster: ring, cidrs } = this.config;
      if (podsIn === undefined || !stripsOtherRings) return NO_OTHER_PODS;
      return podsIn({
        ring,
        cidrs,
        isObserving: isObserving(),
        dns: this.adoption.admission.listedByDns(),
        places: isObserving() ? undefined : this.#neighbours?.places(),
        unfencedApp: mayEnforce() ? unfencedApp() : undefined,
      });
    };
    return composeInspection({
      config,
      keys,
      scheduler: env.scheduler,
      network: env.network,
      foundRunning: env.foundRunning,
      clock: env.clock,
      sentOwnLabelRecently: proofs.sentOwnLabelRecently,
      // A configuration reload may turn on quarantine and set the stage to `accept` at the same time. The safety check
      // for that stage change must run with quarantine on. So at `observe`, read the setting from the configuration
      // that is being loaded. This is harmless, because quarantine has no effect on traffic at `observe`.
      quarantine: () => (isObserving() ? settings.incoming : settings.current).quarantine,
      otherPods,
      pods: env.pods,
      graceMs: () => this.config.graceMs,
      mayChange: () => !isObserving(),
      replacedLabel: () => rules.snapshot.app?.label,
      appDemands: () => ({
        label: this.labelModes.takes === 'own',
        noLabel: this.labelModes.takes === 'none' && isObserving(),
        encryption: appSeals(this.context) === true,
      }),
      isAdmitted: (address) => this.context.admission().admits(address),
      hasNoListener: () => this.adoption.unusedPort.hasNoListener(),
      ringPorts: () => env.ringPorts?.().intercepted ?? [],
      onExcerpt: (source, text) => {
        this.appLabel.noteFrame(source);
        this.rejections.excerpt(source, text);
      },
      onFault: (fault) => env.sink.fault(config.name, fault),
    });
  }

  #createContext(
    { env, settings, rules, inspection }: PathInputs,
    peers: PeerTable,
    counters: SharedArrayBuffer,
  ): TimedContext {
    const { name, label } = settings.current;
    const pendingFrames = createTimedPendingFrames({
      canAsk: () => canAsk(rules.current.admission),
      starting: () => rules.current.starting,
      ask: (peer) => this.adoption.lookUpPeer(peer),
      now: env.clock.now,
      ...waitLimitsOf(settings.current),
    });
    return {
      name,
      label,
      snapshot: () => rules.snapshot,
      admission: () => rules.admission,
      starting: () => rules.current.starting,
      pendingFrames,
      peers,
      counters: createCounters(counters),
      payload: inspection.payload,
      now: env.clock.now,
      onRejection: (rejection) => this.#noteRejection(rejection),
      onLabelOverMtu: (datagram) =>
        this.adoption.evidence.noteRejection({
          ...datagram,
          direction: 'outbound',
          labelState: 'none',
          reason: 'label_over_mtu',
        }),
      onFailedDial: (dial) => this.#noteFailedDial(dial),
      onExchange: (exchange) => this.symptoms.noteExchange(exchange),
      onAbsence: (absence) => env.sink.absence(name, absence),
      onFault: (fault) => this.#noteFault(fault),
    };
  }

  #createRest({
    env,
    settings,
    inspection: { gossip },
  }: Pick<FenceParts, 'env' | 'settings' | 'inspection'>): ScanThrottle {
    const { now } = env.clock;
    return new ScanThrottle({
      now,
      windowMs: settings.current.memory.windowMs,
      watchedValues: () => [
        this.config,
        this.rules.current,
        this.ring.leader.stages().join(),
        this.adoption.admission.listed(),
        this.adoption.admission.optional().size,
        this.#repairs.vetoed().length,
        gossip?.changes(),
        gossip?.appLabel(),
        this.path.appUp(),
        this.path.unmarked?.(),
      ],
      isBusy: () =>
        isAdvancing(this, this.adoption.machine) ||
        this.#cutOffs.isTrackingAny() ||
        this.adoption.loneApp.isQuiet() ||
        this.path.isBlocked?.() === true,
      // A healthy fence scans its tables less often. But only a scan notices that a pending warning's grace period has
      // ended, and activates the warning. So a fence with a pending warning counts as unhealthy too.
      isHealthy: () =>
        isRingHealthy(this.adoption.evidence.situation()) &&
        gossip?.warnings(now(), { includePending: true }).length === 0 &&
        gossip.foreignMembers.suspects(now()).length === 0,
    });
  }

  #createWorkerOptions(
    { env, settings, rules, inspection }: PathInputs,
    peersBuffer: SharedArrayBuffer,
  ): WorkerOptions {
    const config = settings.current;
    return {
      label: config.label,
      peersBuffer,
      peers: config.memory,
      rules: () => rules.current,
      ask: (peer) => this.adoption.lookUpPeer(peer),
      waits: waitLimitsOf(config),
      floodPacketsPerSecond: config.floodPacketsPerSecond,
      payload: inspection.rules,
      pods: env.pods,
      podRequests: env.podRecords,
      queues: inspection.queues,
      inspect: inspection.inspect,
    };
  }

  #noteFault(fault: Fault): void {
    this.env.sink.fault(this.config.name, fault);
    const cause = localCauseOf(fault);
    if (cause !== undefined) this.symptoms.noteLocalFault(cause);
  }

  #noteRejection(rejection: Rejection): void {
    // Recent gossip may show that several members share the rejected address. So update the allowlist from gossip
    // first.
    if (isAboutPeer(rejection.reason)) this.adoption.admission.readGossip();
    const unlisted = rejection.reason === 'peer_not_admitted' && this.rules.admission.awaitsDns(rejection.peer.address);
    const noted = unlisted ? { ...rejection, unlisted } : rejection;
    this.rejections.note(noted);
    this.symptoms.noteRejection(noted);
    this.rest.noteChange();
    if (noted.wouldRejectAt === undefined) this.#kernelPath.noteRejection(noted.atMs);
    this.adoption.evidence.noteRejection(noted);
    this.env.sink.rejection(this.config.name, noted);
  }

  /**
   * Logs a failed outbound connection. By this time the fence has already accepted the connection from the app, so the
   * app itself sees only a reset or a read timeout.
   */
  #noteFailedDial(dial: FailedDial): void {
    const message = `cannot connect to ${formatEndpoint(dial.peer)} for the app: ${escapeText(dial.cause, CAUSE_MAX_BYTES)}`;
    this.context.onFault({ code: 'dial_failed', message });
    this.symptoms.noteFailedDial(dial);
  }

  /**
   * Runs the periodic checks every few seconds. They run together because they read the same cached data about the
   * members.
   */
  async #tick(): Promise<void> {
    void this.#advertisedPort.tick();
    const { gossip } = this.inspection;
    const unanswered = gossip?.openJoins.takeUnanswered();
    if (unanswered !== undefined) this.appLabel.noteUnansweredJoin(unanswered);
    this.appLabel.tick();
    void this.unstoppedPeers.tick();
    const isScanning = this.rest.beginScan();
    this.#kernelPath.reconcile(!isScanning);
    this.symptoms.tick(isScanning);
    if (!isScanning) return;
    this.#syncKernelFallback();
    this.peerPods.publishChanges();
    this.app.recheck();
    void this.#cutOffs.tick();
    if (this.config.stripsOtherRings && this.rules.current.policy.stage !== 'observe') void this.#neighbours?.poll();
    const findings = gossip && {
      alarms: (nowMs: number) => mergeAlarmsOf(this, nowMs),
      warnings: (nowMs: number) => mergeWarningsOf(this, nowMs),
    };
    const logFindings = (): void => {
      // An outdated view has no findings, but that does not mean that a merge has ended.
      if (findings && currentGossip(this)) this.env.sink.findings(this.config.name, findings, this.env.clock.now());
    };
    // `watchPeers` may wait for unresponsive peers. So if a merge is already confirmed, log it first.
    if (gossip?.alarmsRaised()) logFindings();
    await this.adoption.watchPeers();
    logFindings();
  }
}

/** Rejects with a FileError when a file cannot be read. */
async function openSecrets(config: FenceConfig, { sink, clock, lastGoodFiles }: FenceEnv): Promise<Secrets> {
  const onFault = (fault: Fault) => sink.fault(config.name, fault);
  const keys = await openGossipKeys(config.encryption.keyFiles, onFault, lastGoodFiles);
  return { keys, tls: await openCertificates(config, clock.wallNow, onFault, lastGoodFiles) };
}

function waitLimitsOf({ adoption }: FenceConfig): WorkerOptions['waits'] {
  return { waitMs: adoption.strangerWaitMs, bytesMax: adoption.strangerWaitBytes };
}
